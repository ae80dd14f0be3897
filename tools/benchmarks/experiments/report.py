"""The report in Markdown with its plots, and the same results as JSON and CSV.

Everything comes out of one dict, `results`, as results.json has it: so a report can be written
again from that file, and one that was cut short has whatever was measured until then.
"""

import csv
import json
import os
import re
import statistics
from collections.abc import Sequence

from tools.benchmarks.experiments import changes, nodecounts, plots, recovery
from tools.benchmarks.experiments.plan import Row, size_text
from tools.benchmarks.experiments.plots import having, median, names

_BUSY_PERCENT = 15
_COMPARED = (
    "Clients write keys, and delete some of them, while nodes fail. After all writes are "
    "acknowledged, each node's local copy of the data is read. The last three columns "
    "count the differences from the acknowledged writes."
)
REPORT, RESULTS = "report.md", "results.json"
_FILE_NAMES = re.compile(  # of every file that `write` may create
    r"report\.md|results\.json|(consistency|faults|nodes|events|timeline|amounts|recovery)\.csv"
    r"|(nodes|recovery|(adding|removing|amounts)-\w+)\.svg",
    re.IGNORECASE,
)
TITLES = {
    "consistency": "1. Data consistency across nodes",
    "adding": "2. Speed when nodes are added",
    "removing": "3. Speed when nodes are killed and removed",
    "amounts": "4. Write time by amount of data",
    "recovery": "5. Election and recovery",
}


def files_at_risk(directory: str) -> list[str]:
    """Return the names of the non-empty files in `directory` that `write` could overwrite."""
    return sorted(
        name
        for name in os.listdir(directory)
        if _FILE_NAMES.fullmatch(name) and os.path.getsize(os.path.join(directory, name))
    )


def write(results: Row, directory: str) -> str:
    """All files into that folder; gives the path of the report."""
    files = {RESULTS: json.dumps(results, indent=1) + "\n"}
    parts = [_head(results)]
    for name, title in TITLES.items():
        measured = results["measurements"].get(name)
        if measured is not None:
            text, drawn = _SECTIONS[name](results)
            files |= drawn
            pictures = [f"![{_alt(svg)}]({file})" for file, svg in drawn.items()]
            parts += [f"## {title}", _context(results, name, measured), text, *pictures]
    if results["left_out"]:
        parts += ["## Skipped measurements", "\n".join(f"- {text}" for text in results["left_out"])]
    files[REPORT] = "\n\n".join(part for part in parts if part) + "\n"
    for name, text in files.items():
        with open(os.path.join(directory, name), "w", encoding="utf-8") as file:
            file.write(text)
    for name, rows in results["rows"].items():
        with open(
            os.path.join(directory, f"{name}.csv"), "w", encoding="utf-8", newline=""
        ) as file:
            writer = csv.DictWriter(file, list(rows[0]))
            writer.writeheader()
            writer.writerows(rows)
    return os.path.join(directory, REPORT)


def _alt(svg: str) -> str:
    return svg.partition("<title>")[2].partition("</title>")[0]


def table(heads: Sequence[str], rows: Sequence[Sequence[str]]) -> str:
    """In Markdown."""
    lines = [heads, ["---"] * len(heads), *rows]
    return "\n".join(f"| {' | '.join(line)} |" for line in lines)


def figure(value: float | None) -> str:
    """With three digits that count."""
    if value is None:
        return "-"
    return f"{value:,.0f}" if value >= 100 else f"{value:.3g}"


# --- around the measurements


def _head(results: Row) -> str:
    systems = " and ".join(f"{name} {version}" for name, version in results["systems"].items())
    parts = [f"# Measurements of {systems}"]
    if results["cut_short"]:
        parts.append(
            f"**This report is incomplete:** {results['cut_short']}. It contains all "
            "results up to that point."
        )
    parts.append(
        "The nodes, the clients and this program shared one machine. The run started on "
        f"{results['date']}, took {results['took_s']:.0f} s and used seed "
        f"{results['seed']}. To repeat it, run this in a raftnet checkout:"
    )
    measured = list(results["measurements"])
    some = (
        ""
        if results["cut_short"] or len(measured) == len(TITLES)
        else (f" --only {','.join(measured)}")
    )
    parts.append(f"```sh\n{results['command']}{some}\n```")
    parts.append(table(["machine", ""], list(results["machine"].items())))
    busy = max((each["others_percent"] for each in results["measurements"].values()), default=0)
    if busy >= _BUSY_PERCENT:
        parts.append(
            f"**The machine was busy with other programs,** which used up to {busy} % of "
            "its CPU. An idle machine would be faster, so compare these figures only with "
            "each other."
        )
    parts += results["notes"]
    parts.append(
        f"The figures of each run are in the `.csv` files in this directory. `{RESULTS}` "
        "contains all of them."
    )
    return "\n\n".join(parts)


def _context(results: Row, name: str, measured: Row) -> str:
    text = (
        f"This measurement started at {measured['began']} and took {measured['took_s']:.0f} s. "
        f"The load average was {measured['load_before']:.1f} before and "
        f"{measured['load_after']:.1f} after, and other programs used "
        f"{measured['others_percent']} % of the CPU. To repeat it: `{results['command']} "
        f"--only {name}`"
    )
    if measured["failed"]:
        text += f"\n\n**The measurement stopped early:** {measured['failed']}"
    return "\n\n".join([text, *measured["notes"]])


# --- each measurement: its text, and its plots by file name


def _consistency(results: Row) -> tuple[str, dict[str, str]]:
    rows = results["rows"].get("consistency", [])
    parts = [_COMPARED]
    for system in names(rows, "system"):
        its = having(rows, system=system)
        wrong = [
            row
            for row in its
            if row["missing"] or row["unexpected"] or row["different"] or row["queue_differs"]
        ]
        faults = [row["fault"] for row in having(results["rows"].get("faults", []), system=system)]
        happened = ", ".join(f"{faults.count(fault)} x {fault}" for fault in dict.fromkeys(faults))
        same = len({row["digest"] for row in its}) == 1 and not wrong
        verdict = (
            f"All {len(its)} nodes hold the same data, which matches the acknowledged "
            "writes exactly."
            if same
            else f"**{len(wrong)} of {len(its)} nodes do not match the acknowledged "
            "writes, or the digests differ.**"
        )
        parts.append(
            f"**{system}:** {its[0]['acknowledged']:,} writes were acknowledged during "
            f"these faults: {happened}. {verdict}"
        )
    heads = [
        "node",
        "log position",
        "digest",
        "keys",
        "messages",
        "missing",
        "unexpected",
        "different",
    ]
    parts.append(
        table(
            heads,
            [
                [
                    f"{row['system']} {row['node']}",
                    f"{row['position']:,}",
                    f"`{row['digest']}`",
                    f"{row['keys']:,}",
                    f"{row['messages']:,}",
                    str(row["missing"]),
                    str(row["unexpected"]),
                    str(row["different"] + row["queue_differs"]),
                ]
                for row in rows
            ],
        )
        if rows
        else ""
    )
    return "\n\n".join(parts), {}


def _adding(results: Row) -> tuple[str, dict[str, str]]:
    rows = results["rows"].get("nodes", [])
    drawn, parts = {}, []
    if rows:
        drawn["nodes.svg"] = plots.by_nodes(rows)
        heads = [
            "system",
            "nodes",
            "1 client: median",
            "p99",
            "32 clients: writes/s",
            "median",
            "p99",
            "CPU per write, all nodes",
        ]
        lines = []
        for system in names(rows, "system"):
            for count in sorted(names(rows, "nodes")):
                alone = having(rows, system=system, nodes=count, load="alone")
                many = having(rows, system=system, nodes=count, load="together")
                lines.append(
                    [
                        system,
                        str(count),
                        f"{figure(median(alone, 'p50_ms'))} ms",
                        f"{figure(median(alone, 'p99_ms'))} ms",
                        f"{median(many, 'per_s'):,.0f}",
                        f"{figure(median(many, 'p50_ms'))} ms",
                        f"{figure(median(many, 'p99_ms'))} ms",
                        f"{figure(median(many, 'cpu_us'))} us",
                    ]
                )
        rounds = max(row["round"] for row in rows)
        parts.append(
            f"Clients write values of {nodecounts.PAYLOAD} bytes, and each client waits "
            "for the reply before its next write. The figures are medians over all rounds "
            f"({rounds}). Each round uses a new cluster."
        )
        parts.append(table(heads, lines))
    text, lines_drawn = _changes(results, "adding", "Nodes are added under load")
    return "\n\n".join([*parts, text]), drawn | lines_drawn


def _removing(results: Row) -> tuple[str, dict[str, str]]:
    return _changes(results, "removing", "Nodes are killed and removed under load")


def _changes(results: Row, kind: str, title: str) -> tuple[str, dict[str, str]]:
    rows = having(results["rows"].get("timeline", []), kind=kind)
    events = having(results["rows"].get("events", []), kind=kind)
    drawn = {
        f"{kind}-{system}.svg": plots.time_line(rows, events, system, title)
        for system in names(rows, "system")
    }
    lines = [
        [
            event["system"],
            f"{event['at_s']:.1f} s",
            event["event"],
            f"{event['took_s']:.2f} s" if event["took_s"] else "-",
        ]
        for event in events
    ]
    text = (
        f"{changes.CLIENTS} clients write continuously. A new node counts as added once it has "
        "caught up."
    )
    heads = ["system", "at", "event", "took"]
    return f"{text}\n\n{table(heads, lines)}" if lines else "", drawn


def _amounts(results: Row) -> tuple[str, dict[str, str]]:
    rows = results["rows"].get("amounts", [])
    parts = []
    parts.append(
        "Each cell shows two times in ms: until all writes are acknowledged / until all "
        "three nodes have the data. The times are medians, except that slow cases were "
        "run only once."
    )
    for system in names(rows, "system"):
        its = having(rows, system=system)
        sizes = names(its, "size")
        lines = []
        for items in sorted(names(its, "items")):
            cells = [having(its, items=items, size=size) for size in sizes]
            lines.append(
                [
                    f"{items:,}",
                    *(
                        f"{figure(median(cell, 'acknowledged_ms'))} / "
                        f"{figure(median(cell, 'everywhere_ms'))}"
                        if cell
                        else "-"
                        for cell in cells
                    ),
                ]
            )
        parts.append(
            table([f"{system}: items", *(f"{size_text(size)} each" for size in sizes)], lines)
        )
    return "\n\n".join(parts), {
        f"amounts-{system}.svg": plots.by_amount(rows, system) for system in names(rows, "system")
    }


def _recovery(results: Row) -> tuple[str, dict[str, str]]:
    rows = results["rows"].get("recovery", [])
    lines = []
    for system in names(rows, "system"):
        its = having(rows, system=system)
        for column, text in plots.MOMENTS.items():
            values = sorted(row[column] for row in its if row[column] is not None)
            if values:
                ninth = values[min(len(values) - 1, round(0.9 * (len(values) - 1)))]
                lines.append(
                    [
                        system,
                        text,
                        *(
                            f"{figure(value)} ms"
                            for value in (values[0], statistics.median(values), ninth, values[-1])
                        ),
                        str(len(values)),
                    ]
                )
    heads = [
        "system",
        "after kill -9 of the leader",
        "minimum",
        "median",
        "p90",
        "maximum",
        "kills",
    ]
    text = (
        (
            f"The cluster has {recovery.NODES} nodes, and {recovery.CLIENTS} clients write "
            f"continuously.\n\n{table(heads, lines)}"
        )
        if lines
        else ""
    )
    return text, {"recovery.svg": plots.after_kills(rows)} if rows else {}


_SECTIONS = {
    "consistency": _consistency,
    "adding": _adding,
    "removing": _removing,
    "amounts": _amounts,
    "recovery": _recovery,
}
