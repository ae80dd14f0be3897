"""Check the Python examples of README.md and the manual with mypy, which `.ci/run` installs.

    python3 -m tests.project.documents.long_types [CHECKER...]      # default: mypy of this Python

Each example becomes a module in which its lines keep their numbers, so errors name the page and the
line. An example inherits `client`, and the imports of the examples before it on its page.
One that begins with a file name inherits nothing, and can be imported by the others.
`# NAME.py, continued` is appended to that file. `typed_*.py` are checked too.

The check is that of `mypy --strict`. Only the pages in STRICT must also annotate their functions.
"""

import ast
import re
import subprocess
import sys
import tempfile
from pathlib import Path

from tests.support import blocks, checkout
from tools.processes import ROOT

# The only packages that may be missing. `project` and `shop` are the reader's Django project.
THIRD_PARTY = (
    "boto3",
    "celery",
    "django",
    "fastapi",
    "flask",
    "httpx",
    "PIL",
    "project",
    "pydantic",
    "pytest",
    "shop",
    "sqlalchemy",
)
STRICT = (
    "raftnet/docs/queues/keys.md",
    "raftnet/docs/queues/locks.md",
    "tests/project/documents/typed_keys.py",
)
_CONFIG = f"""\
[mypy]
mypy_path = {ROOT}
follow_imports = silent
no_site_packages = True
strict = True
[mypy-{",".join(f"{name}.*" for name in THIRD_PARTY)}]
ignore_missing_imports = True
"""
_LENIENT = """\
disallow_any_generics = False
disallow_incomplete_defs = False
disallow_subclassing_any = False
disallow_untyped_calls = False
disallow_untyped_decorators = False
disallow_untyped_defs = False
warn_return_any = False
"""


def modules_of(page: str) -> list[str]:
    """Return the source of a module for each Python example of a page."""
    found, imports = [], ["from raftnet.client import Client"]
    for block in blocks.read(page):
        if block.language != blocks.PYTHON:
            continue
        if name := re.match(r"(# \w+\.py), continued", block.text):
            (place,) = (place for place, source in enumerate(found) if f"\n{name[1]}\n" in source)
            found[place] += "\n" * (block.line - 1 - found[place].count("\n")) + block.text
            continue
        statements = ast.parse(block.text, page).body
        names = {
            node.id
            for each in statements
            for node in ast.walk(each)
            if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Store)
        }
        inherited = [*imports, *([] if "client" in names else ["client = Client()"])]
        if re.match(r"# \w+(/|\.py)", block.text):  # a file has all its imports
            inherited = []
        found.append("; ".join(inherited) + "\n" * (block.line - 1) + block.text)
        imports += [
            ast.unparse(each)
            for each in statements
            if isinstance(each, ast.Import | ast.ImportFrom)
        ]
    return found


def main(checker: list[str]) -> int:
    """Print the errors, and return the checker's exit status."""
    pages = ["README.md", *checkout.paths("raftnet/docs/**/*.md")]
    modules = [(page, source) for page in pages for source in modules_of(page)]
    modules += [
        (path, Path(ROOT, path).read_text("utf-8"))
        for path in checkout.paths("tests/project/documents/typed_*.py")
    ]
    assert {page for page, _ in modules} >= set(STRICT), "a page in STRICT has no examples"
    with tempfile.TemporaryDirectory() as folder:
        lenient_modules = set()
        for number, (page, source) in enumerate(modules):
            names = [f"example{number}", *re.findall(r"(?m)^# (\w+)\.py", source)[:1]]
            for name in names:
                Path(folder, f"{name}.py").write_text(source, "utf-8")
            if page not in STRICT:
                lenient_modules.update(names)
        lenient_section = f"[mypy-{','.join(sorted(lenient_modules))}]\n{_LENIENT}"
        Path(folder, "mypy.ini").write_text(_CONFIG + lenient_section)
        done = subprocess.run(
            [*checker, "."], cwd=folder, check=False, text=True, stdout=subprocess.PIPE
        )
    print(re.sub(r"\S*example(\d+)\.py", lambda name: modules[int(name[1])][0], done.stdout))
    return done.returncode


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:] or [sys.executable, "-m", "mypy"]))
