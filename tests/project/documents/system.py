"""The parts of a system that a page needs: systemd's units, and the variables of a shell."""

import os
import re
import shlex
import sys
from pathlib import Path

_ASSIGNMENT = re.compile(r"(export )?[A-Z_]+=")


def install_programs(folder: str) -> str:
    """Put `python3` and `raftnet` into a new folder below this one, and return its path."""
    programs = Path(folder, "bin")
    programs.mkdir()
    for name, words in (("python3", ""), ("raftnet", "-m raftnet")):
        script = programs / name
        script.write_text(f'#!/bin/sh\nexec {shlex.quote(sys.executable)} {words} "$@"\n')
        script.chmod(0o700)
    return str(programs)


def unit_name(unit: str) -> str:
    """Return the name of a unit, from the path in its first line."""
    return os.path.basename(unit.split()[1])


def _settings(units: dict[str, str], name: str) -> dict[str, str]:
    template, at, _ = name.partition("@")
    return dict(
        re.findall(r"(?m)^(\w+)=(.*)$", units[f"{template}{at}.service"].replace("\\\n", ""))
    )


def make_state_directory(units: dict[str, str], name: str, var_lib: str) -> None:
    """Create the StateDirectory of a service with a DynamicUser, and the link to it."""
    settings = _settings(units, name)
    if settings.get("DynamicUser") != "yes" or "StateDirectory" not in settings:
        return
    link = Path(var_lib, settings["StateDirectory"])
    directory = Path(var_lib, "private", link.name)
    directory.mkdir(parents=True, exist_ok=True)
    if not link.is_symlink():
        link.symlink_to(directory)


def service(units: dict[str, str], name: str, etc: str) -> tuple[str, dict[str, str]]:
    """Return the command and the variables with which systemd starts the service of this name.
    `etc` is the folder that stands for /etc; a credential is read where its source is."""
    _, _, instance = name.partition("@")
    settings = _settings(units, name)
    command = settings["ExecStart"].removeprefix("/opt/raftnet/bin/").replace("%i", instance)
    if "LoadCredential" in settings:
        credential, _, source = settings["LoadCredential"].partition(":")
        command = command.replace(f"%d/{credential}", source)
    lines = []
    if "EnvironmentFile" in settings:
        lines = Path(etc, settings["EnvironmentFile"].removeprefix("/etc/")).read_text().split()
    return command, dict(line.split("=", 1) for line in lines)


def sets_variables(command: str) -> bool:
    """Return whether this line of the shell begins with an assignment."""
    return _ASSIGNMENT.match(command) is not None


def saving_variables(command: str, path: str) -> str:
    """Return the line, changed to write all variables to this file if it succeeds."""
    # `export` would hide the exit status of a $(command).
    return f"set -ae; {command.removeprefix('export ')}; env -0 > {shlex.quote(path)}"


def saved_variables(path: str) -> dict[str, str]:
    """Return the variables in a file of `saving_variables`."""
    return dict(each.split("=", 1) for each in Path(path).read_text().split("\0") if each)
