"""Blocks of code in a document, and what a reader does with them.

| language | what a reader does |
|---|---|
| `sh` | types in each line; what comes is not shown |
| `console` | types in what follows `$` or `HOST$`; the lines under it come |
| `python` | runs it; `print(...)  # TEXT` prints TEXT; or saves it, if it begins `# NAME.py` |
| `javascript` | likewise in node, with `console.log(...)  // TEXT` and `// NAME.mjs` |
| `ini` | makes a unit of systemd of it, which `systemctl` starts then |
| `text`, `yaml`, `mermaid`, or none | reads it: a picture, or a file for another program |

In what is shown, `...` stands for anything, and the width of gaps does not count. A command ends
with status 0, or with the one that a following `echo $?` shows. The output of a command that ends
with `&` is not shown.
"""

import os
import re
import textwrap
from typing import NamedTuple

from tools.processes import ROOT

SHELL, CONSOLE, PYTHON, UNIT, SCRIPT = "sh", "console", "python", "ini", "javascript"
PICTURES = ("", "text", "yaml", "mermaid")
END = "END"  # of every here-document


class Block(NamedTuple):
    """A block, and where it stands."""

    page: str
    heading: str
    language: str
    text: str
    line: int = 0  # of the first line of the text, from 1

    def __str__(self) -> str:
        return f"{self.page}, {self.heading}: {self.text.partition(chr(10))[0]}"


class Step(NamedTuple):
    """One command."""

    command: str
    shown: str | None  # None: the page does not say
    status: int = 0
    host: str = ""  # the name in its prompt


def read(page: str, root: str = ROOT) -> list[Block]:
    """The blocks of a document, by its path below the root."""
    with open(os.path.join(root, page), encoding="utf-8") as file:
        return blocks(page, file.read())


def blocks(page: str, text: str) -> list[Block]:
    """In their order."""
    found, heading, line = [], "", 1
    parts = re.split(r"^( *)```(.*)\n((?:.*\n)*?)\1```$", text, flags=re.MULTILINE)
    for prose, language, block in zip(parts[::4], parts[2::4], parts[3::4]):
        headings = re.findall(r"^#+ (.+)$", prose, re.MULTILINE)
        heading = headings[-1] if headings else heading
        line += prose.count("\n") + 1
        found.append(Block(page, heading, language.strip(), textwrap.dedent(block), line))
        line += block.count("\n")
    return found


def steps(block: Block) -> list[Step]:
    """Of a terminal."""
    if block.language == SHELL:
        whole = block.text.replace("\\\n", " ")
        return [Step(line, None) for line in whole.splitlines() if re.match(" *[^ #]", line)]
    found = []
    parts = re.split(r"^(\w*)[$] ", block.text, flags=re.MULTILINE)
    for host, part in zip(parts[1::2], parts[2::2]):
        command, _, shown = part.partition("\n")
        if command == "echo $?":
            found[-1] = found[-1]._replace(status=int(shown))
            continue
        while command.endswith("\\"):
            more, _, shown = shown.partition("\n")
            command = command[:-1] + more
        if f"<<{END}" in command:
            document, end, shown = shown.partition(f"{END}\n")
            command += "\n" + document + end
        found.append(Step(command, None if re.search(r" &( +#|$)", command) else shown, host=host))
    return found


def file_name(block: Block) -> str:
    """Return the name under which a reader saves the block, or "" if it is not a file."""
    if block.language not in (PYTHON, SCRIPT):
        return ""
    found = re.match(r"(?:#|//) (\w+\.(?:py|mjs))\n", block.text)
    return found[1] if found else ""


def printed(block: Block) -> str | None:
    """What a block of Python or JavaScript prints; None where it does not say."""
    lines = re.findall(
        r"^ *(?:print|console\.log)\(.*\);? +(?:#|//) (.*)$", block.text, re.MULTILINE
    )
    return "".join(f"{line}\n" for line in lines) if lines else None


def program(block: Block) -> str:
    """What a machine needs for it, and may lack; "": nothing."""
    if block.language == SCRIPT:
        return "node"
    if "raftnet secret new " in block.text:
        return "openssl"
    return "curl" if block.language in (SHELL, CONSOLE) and "curl " in block.text else ""


def comes(text: str, shown: str) -> bool:
    """Whether that is what was shown."""
    text, shown = (re.sub(" +", " ", each) for each in (text, shown))
    pattern = ".+".join(map(re.escape, shown.split("...")))
    return re.fullmatch(pattern, text, flags=re.DOTALL) is not None
