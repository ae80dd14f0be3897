"""Puts of another client, one after the other:
`python3 -m tests.cluster.endurance.puts ADDRESS,ADDRESS...`

In a process of its own, so that a load beside it does not hold it up. Prints a line when it begins.
Ends with its standard input, and prints how long the puts took, in milliseconds, a line each.
"""

import select
import sys
import time

from raftnet.client import Client

LIMIT_S = 60.0
_REST_S = 0.005


def main(addresses: list[str]) -> None:
    """Until nothing more can come in."""
    took_ms: list[float] = []
    with Client(addresses, LIMIT_S) as client:
        client.kv_put("beside", "")
        print("begins", flush=True)
        while not took_ms or not select.select([sys.stdin], [], [], _REST_S)[0]:
            began = time.monotonic()
            client.kv_put("beside", "")
            took_ms.append(1000 * (time.monotonic() - began))
    print("\n".join(f"{each:.1f}" for each in took_ms))


if __name__ == "__main__":
    main(sys.argv[1].split(","))
