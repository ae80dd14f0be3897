"""What this machine is, as far as it tells, and how busy others keep it meanwhile."""

import contextlib
import os
import platform
import re
import subprocess
import tempfile
import time

from raftnet import VERSION
from tools.bench import reference
from tools.benchmarks.experiments.plan import GIB, Row
from tools.processes import ROOT

_IN_MEMORY = ("tmpfs", "ramfs")


def _read(path: str) -> str:
    try:
        with open(path, encoding="utf-8", errors="replace") as file:
            return file.read().strip()
    except OSError:
        return ""


def describe() -> Row:
    """Names and texts, in the order in which the report shows them."""
    processor = re.search(r"^model name\s*: (.*)$", _read("/proc/cpuinfo"), re.MULTILINE)
    memory = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
    with contextlib.chdir(tempfile.gettempdir()):
        times = reference()
    found = {
        "cores": str(os.cpu_count()),
        "processor": processor[1] if processor else platform.machine(),
        "memory": f"{memory / GIB:.1f} GiB",
        "disk": disk(tempfile.gettempdir()),
        "fdatasync of 256 bytes": f"{times['fdatasync_ms']:g} ms",
        "round trip on loopback": f"{times['loopback_round_trip_ms']:g} ms",
        "kernel": f"{platform.system()} {platform.release()}",
        "Python": platform.python_version(),
        "raftnet": VERSION + _commit(),
    }
    return {name: text for name, text in found.items() if text}


def disk(directory: str) -> str:
    """Where the nodes' files are: its file system, and what kind of disk the kernel calls it."""
    device = os.stat(directory).st_dev
    number = f"{os.major(device)}:{os.minor(device)}"
    mounted = next(
        (
            line.split()
            for line in _read("/proc/self/mountinfo").splitlines()
            if line.split()[2] == number
        ),
        None,
    )
    if mounted is None:
        return ""
    system = mounted[mounted.index("-") + 1]
    if system in _IN_MEMORY:
        return f"{system}: in memory, so a sync costs nothing here (set TMPDIR to use a disk)"
    place = os.path.realpath(f"/sys/dev/block/{number}")
    if not os.path.exists(os.path.join(place, "queue")):
        place = os.path.dirname(place)  # a partition's disk
    turns = _read(os.path.join(place, "queue", "rotational"))
    kind = {"0": " (non-rotational)", "1": " (rotational or unknown)"}.get(turns, "")
    return f"{os.path.basename(place)}{kind}, {system}"


def _commit() -> str:
    """Of the checkout, if it is one."""
    with contextlib.suppress(OSError):
        done = subprocess.run(
            ["git", "-C", ROOT, "rev-parse", "--short", "HEAD"],
            capture_output=True,
            text=True,
            check=False,
        )
        if done.returncode == 0:
            return f", commit {done.stdout.strip()}"
    return ""


class Busy:
    """What share of the machine other programs take, from its making on. Processes that this one
    started count as its own once they have ended."""

    def __init__(self) -> None:
        self._began = self._times()

    def others_percent(self) -> int:
        """Of all cores."""
        now = self._times()
        wall_s, busy_s, own_s = (
            after - before for before, after in zip(self._began, now, strict=True)
        )
        return round(100 * max(0.0, busy_s - own_s) / max(wall_s * (os.cpu_count() or 1), 1e-9))

    @staticmethod
    def _times() -> tuple[float, float, float]:
        """Seconds: now, of all cores busy, of these our own."""
        words = _read("/proc/stat").partition("\n")[0].split()[1:]
        # user, nice, system, idle, iowait, irq, softirq, steal
        busy = [int(word) for place, word in enumerate(words[:8]) if place not in (3, 4)]
        return (time.monotonic(), sum(busy) / os.sysconf("SC_CLK_TCK"), sum(os.times()[:4]))
