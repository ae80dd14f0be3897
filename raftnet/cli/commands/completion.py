"""`completion bash` and `completion zsh`: shell scripts for Tab completion.

A script contains no command names, so a saved copy never goes out of date. On each Tab it runs the
typed program with `--complete`, which consults its parsers. Errors silently offer nothing.
"""

import argparse
import os
from collections.abc import Callable, Iterable

from raftnet import CLIENT_COMMAND, IS_CHECKOUT
from raftnet.cli.commands import PROGRAMS, Commands, Section, argument, helptopics
from raftnet.cli.editing import completion, typedline
from raftnet.cli.exitstatus import DONE
from raftnet.cli.nextcommand import PROGRAM
from raftnet.cli.output import Output
from raftnet.client.client import Client
from raftnet.client.core.endpoint import endpoint_of
from raftnet.errors import MalformedError

COMMANDS = Commands()

_BASH = """\
# Tab completion for raftnet in bash. Add to ~/.bashrc: source <(PROGRAM completion bash)

_raftnet_ask() {        # $1: the number of words that start the program
    local word words program=()
    IFS=$' \\t' read -a words <<< "$COMP_LINE"      # COMP_WORDS splits a path at @ : and =
    for word in "${words[@]:0:$1}"; do program+=("${word/#\\~\\//$HOME/}"); done
    COMPREPLY=()
    while IFS= read -r word; do COMPREPLY+=("$word"); done < <(
        "${program[@]}" completion bash --complete "$1" "$COMP_WORDBREAKS" \\
            "${COMP_LINE:0:COMP_POINT}" 2>/dev/null)
    type compopt &>/dev/null && compopt -o nospace 2>/dev/null
}
_raftnet() { _raftnet_ask 1; }
complete -o nospace -F _raftnet NAMES
"""
# A checkout is run through python3, which keeps its own completion for other scripts.
_BASH_PYTHON = """
_raftnet_python() {
    local words
    IFS=$' \\t' read -a words <<< "${COMP_LINE:0:COMP_POINT}x"
    if [[ ${words[1]} == *mqclient.py && ${#words[@]} -gt 2 ]]; then _raftnet_ask 2
    elif [[ $_raftnet_python_before ]]; then "$_raftnet_python_before" "$@"
    fi
}
if type compopt &>/dev/null; then
    if declare -F _comp_load; then _comp_load python3
    elif declare -F _completion_loader; then _completion_loader python3
    fi &>/dev/null
    _raftnet_python_before=$(complete -p python3 2>/dev/null |
        sed -n 's/.* -F \\([^ ]*\\) .*/\\1/p')
    [[ $_raftnet_python_before == _raftnet_python ]] && _raftnet_python_before=
    complete -o default -F _raftnet_python python3
fi
"""
_ZSH = """\
#compdef AUTOLOADED
# Tab completion for raftnet in zsh. Add to ~/.zshrc: source <(PROGRAM completion zsh)
# Or save this script as _raftnet in a directory on $fpath.

_raftnet_ask() {        # $1: the number of words that start the program
    local -a found program
    program=("${(@Q)words[1,$1]}")
    program=("${(@)program/#\\~\\//$HOME/}")
    found=("${(@f)$("${(@)program}" completion zsh --complete $1 '' \\
        "${(j: :)words[1,CURRENT-1]} $QIPREFIX$PREFIX" 2>/dev/null)}")
    found=("${(@)found#$QIPREFIX}")         # a quote that is open
    [[ -n $found ]] && compadd -Q -U -S '' -- "${(@)found}"
}
_raftnet() { _raftnet_ask 1 }
(( $+functions[compdef] )) || { autoload -Uz compinit && compinit }
compdef _raftnet NAMES
"""
_ZSH_PYTHON = """
_raftnet_python() {
    if [[ $words[2] == *mqclient.py && $CURRENT -gt 2 ]]; then _raftnet_ask 2
    elif (( $+functions[_python] )); then _python "$@"
    else _files
    fi
}
compdef _raftnet_python python3
"""
_ZSH_END = """
# From $fpath, the first Tab runs this script, which must then complete the word too.
if [[ $zsh_eval_context[-1] == loadautofunc ]]; then "${_comps[$service]:-_raftnet}" "$@"; fi
"""
# For each shell: the script, the part that a checkout adds for python3, and the last lines.
_SCRIPTS = {"bash": (_BASH, _BASH_PYTHON, ""), "zsh": (_ZSH, _ZSH_PYTHON, _ZSH_END)}


@COMMANDS.add(
    "completion",
    (Section.SHELL, 1, "print a tab completion script for bash or zsh"),
    "Print a tab completion script for bash or zsh. The script completes commands, options, "
    "time zones, and the names of the cluster's queues, topics, schedules, keys and nodes.\n\nTo "
    f"enable it, add this line to ~/.bashrc:\n  source <({PROGRAM} completion bash)",
    argument("shell", metavar="SHELL", choices=tuple(_SCRIPTS), help="bash or zsh"),
    # The scripts pass the number of words that start the program, the shell's word-break
    # characters other than spaces, and the line up to the cursor.
    argument("--complete", nargs=3, help=argparse.SUPPRESS),
    at_prompt=False,
    needs_cluster=False,
)
def print_script_or_completions(
    client: Client, arguments: argparse.Namespace, output: Output
) -> int:
    """Print the shell's script. With --complete, which the script passes, print completions.

    The scripts are templates with three placeholders. PROGRAM is how raftnet is started. NAMES are
    the commands to complete, and AUTOLOADED those for which zsh loads the script.
    """
    if arguments.complete is not None:
        program_word_count, word_breaks, line = arguments.complete
        completions = answer(int(program_word_count), word_breaks, line, arguments.build_parser)
        output.lines([*completions])
        return DONE
    script, completion_after_python3, last_lines = _SCRIPTS[arguments.shell]
    program = names = autoloaded = "raftnet"
    if IS_CHECKOUT:  # raftnet is not installed, so it runs as `python3 mqclient.py`
        script += completion_after_python3
        program = f"python3 {CLIENT_COMMAND}"
        names = f"raftnet {CLIENT_COMMAND}"
        autoloaded = f"{names} python3"
    script = script.replace("PROGRAM", program).replace("NAMES", names)
    script = script.replace("AUTOLOADED", autoloaded)
    output.write((script + last_lines).encode())
    return DONE


def answer(
    count: int, breaks: str, line: str, build_parser: Callable[..., argparse.ArgumentParser]
) -> list[str]:
    """Return the completions of the last word of `line`, the command line up to the cursor.

    The first `count` words start the program, as `python3 mqclient.py` does, and are skipped.

    `breaks` has bash's word-break characters, such as ":", and is empty for zsh. If the user has
    typed `host:50`, bash replaces only `50`. So the result is then `5001`, not `host:5001`.
    """
    # `typed.words` are the finished words, and `typed.written` is the word at the cursor.
    typed = typedline.read(line)
    typed = typed._replace(words=typed.words[count:])
    unparsed_names: Iterable[str] = PROGRAMS  # valid first words that no parser knows
    if typed.words == ["help"]:
        unparsed_names = helptopics.TOPICS
    if typed.words[:1] == ["help"]:  # complete `help kv g` like `kv g`
        typed = typed._replace(words=typed.words[1:])

    parser = build_parser(typed.words, listed=True)  # `listed`: with each command's help line
    cluster_names = _cluster_names(completion.find_place(parser, typed.words))
    completions = completion.complete(parser, typed, cluster_names)
    if cluster_names is not None:
        cluster_names.close()
    if not typed.words:
        completions += [f"{name} " for name in unparsed_names if name.startswith(typed.written)]
    if not breaks:
        return completions

    replacements = []
    for text in completions:
        # Bash adds a closing quote unless the text ends with one.
        if typed.quote and text.endswith(f"{typed.quote} "):
            text = text.removesuffix(" ")
        replacements.append(text[typed.kept_by_bash(breaks) :])
    return replacements


def _cluster_names(place: completion.Place | None) -> completion.Names | None:
    """Return an object that reads the names of queues, keys and so on from the cluster.

    `place` is the partly parsed command line, or None if its command is unknown. Its values of -s
    and --secret select the cluster, or else the environment does. Return None if `place` is None,
    or if these settings are invalid.
    """
    if place is None:
        return None
    try:
        # The shell has not expanded ~ and $VARIABLE in a line that is still being typed.
        servers = os.path.expandvars(place.servers) or None
        secret_paths = [os.path.expanduser(os.path.expandvars(path)) for path in place.secrets]
        return completion.Names(endpoint_of(servers, secret=secret_paths))
    except MalformedError:
        return None
