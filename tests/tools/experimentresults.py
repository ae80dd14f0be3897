"""What an experiment found, small and made up, for tests of the report and its plots."""

from tools.benchmarks.experiments.plan import Row

MOMENT = {
    "began": "10:00:00",
    "took_s": 2.0,
    "load_before": 0.5,
    "load_after": 1.5,
    "others_percent": 3,
    "failed": "",
    "notes": [],
}
SYSTEMS = {"raftnet": "0.1.0", "etcd": "3.4.23"}


def rows(systems: list[str]) -> dict[str, list[Row]]:
    """Every table, with all of these systems."""
    found: dict[str, list[Row]] = {
        name: []
        for name in ("consistency", "faults", "nodes", "timeline", "events", "amounts", "recovery")
    }
    for factor, system in enumerate(systems, 1):
        found["faults"] += [{"system": system, "fault": "kill -9 of the leader"}] * 2
        found["consistency"] += [
            {
                "system": system,
                "node": f"127.0.0.1:500{node}",
                "position": 700,
                "digest": "0badcafe",
                "acknowledged": 900,
                "keys": 600,
                "messages": 10,
                "missing": 0,
                "unexpected": 0,
                "different": 0,
                "queue_differs": False,
            }
            for node in (1, 2, 3)
        ]
        found["nodes"] += [
            {
                "system": system,
                "nodes": nodes,
                "load": load,
                "clients": clients,
                "round": number,
                "per_s": 9000 // nodes + number,
                "p50_ms": 0.4 * nodes * factor,
                "p99_ms": 3.0 * nodes * factor,
                "cpu_us": 80 * nodes,
            }
            for nodes in (1, 3, 7)
            for load, clients in (("alone", 1), ("together", 32))
            for number in (1, 2, 3)
        ]
        for kind in ("adding", "removing"):
            found["timeline"] += [
                {
                    "system": system,
                    "kind": kind,
                    "at_s": 0.5 * place,
                    "per_s": 0 if place == 4 else 5000 - 300 * place,
                    "p50_ms": 2.0,
                    "p99_ms": 9.5,
                }
                for place in range(9)
            ]
            found["events"] += [
                {
                    "system": system,
                    "kind": kind,
                    "event": f"{nodes} nodes",
                    "at_s": 1.1 * nodes,
                    "took_s": 0.4,
                }
                for nodes in (2, 3)
            ]
        found["amounts"] += [
            {
                "system": system,
                "items": items,
                "size": size,
                "round": 1,
                "load_cpu_ms": 1.0,
                "acknowledged_ms": items * size / 1000 + 2,
                "everywhere_ms": items * size / 1000 + 90,
            }
            for size in (10, 1024, 1 << 20)
            for items in (10, 1000)
            if items * size < 1 << 24
        ]
        found["recovery"] += [
            {
                "system": system,
                "elected_ms": 20.0 * factor + number,
                "answered_ms": 25.0 * factor + number,
                "back_ms": 800.0 + number,
            }
            for number in range(5)
        ]
    return found


def results(systems: int = 1) -> Row:
    """Of a whole run."""
    its = dict(list(SYSTEMS.items())[:systems])
    return {
        "date": "2026-01-01 10:00",
        "seed": 7,
        "plan": "quick",
        "cut_short": "",
        "took_s": 99.0,
        "command": "python3 tools/experiment.py --seed 7 --quick",
        "systems": its,
        "machine": {"cores": "2"},
        "notes": [],
        "left_out": ["Amounts of more than 64 MiB."],
        "measurements": {
            name: dict(MOMENT)
            for name in ("consistency", "adding", "removing", "amounts", "recovery")
        },
        "rows": rows(list(its)),
    }
