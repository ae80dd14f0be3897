"""`python3 -m unittest` with another kind of event loop for every test.

    python3 .ci/unittest_on_loop.py uvloop|eager ARGUMENT...

`eager` is asyncio's own loop with its eager task factory.
"""

import asyncio
import importlib
import os
import sys
import unittest


def new_eager_loop() -> asyncio.AbstractEventLoop:
    loop = asyncio.SelectorEventLoop()
    loop.set_task_factory(asyncio.eager_task_factory)  # type: ignore[attr-defined]
    return loop


if __name__ == "__main__":
    kind, *arguments = sys.argv[1:]
    if kind == "eager":
        new_loop = new_eager_loop
    else:
        new_loop = importlib.import_module(kind).new_event_loop
    # Event loop policies are deprecated. asyncio.run and unittest call the second name.
    asyncio.new_event_loop = asyncio.events.new_event_loop = new_loop
    sys.path.insert(0, os.getcwd())
    unittest.main(module=None, argv=["python3 -m unittest", *arguments])
