"""Raises KeyboardInterrupt at each point of a call, one point per round, without a timer.

Python runs signal handlers when a function starts and when a built-in returns. A profile function
is called at the same points, and its exception propagates as a handler's does.
"""

import contextlib
import dis
import gc
import sys

_CALLERS = 3  # a point counts as new if one of this many frames differs
_FINALIZERS = "weakref.py", "_weakrefset.py"


class Interrupts:
    """Use `while interrupts.remain:`, and in each round `with interrupts.next():`."""

    def __init__(self):
        self.remain = True
        self.points = set()
        self.where = ""

    @contextlib.contextmanager
    def next(self):
        """Interrupt the block at its first new point. The block must raise that interrupt."""
        self.remain, self.where = False, "no interrupt"
        gc.disable()
        try:
            sys.setprofile(self._on_event)
            yield
        except KeyboardInterrupt:
            if not self.remain:
                raise
        except Exception as error:
            error.add_note(self.where)
            raise
        else:
            assert not self.remain, f"lost: {self.where}"
        finally:
            sys.setprofile(None)
            gc.enable()

    def _on_event(self, frame, event, _):
        if event != "c_return" and (event != "call" or _opname(frame) != "RESUME"):
            return
        frames = []
        while frame is not None:
            frames.append(frame)
            frame = frame.f_back
        point = tuple((each.f_code, each.f_lasti) for each in frames[:_CALLERS])
        if point not in self.points and _is_in_product(frames):
            self.points.add(point)
            self.remain = True
            self.where = f"interrupt at {event} in " + " < ".join(
                f"{each.f_code.co_qualname}:{each.f_lineno}" for each in frames[: _CALLERS + 2]
            )
            raise KeyboardInterrupt


def _opname(frame):
    return dis.opname[frame.f_code.co_code[frame.f_lasti]]


def _is_in_product(frames):
    """Leave out the test's own code, and the points that no Python code can protect: finalizers,
    whose exceptions are ignored, and the entry of an `__exit__` method."""
    codes = [each.f_code for each in frames]
    if codes[0].co_name == "__exit__" and _opname(frames[0]) == "RESUME":
        return False
    return any(
        each.f_globals.get("__name__", "").startswith("raftnet.") for each in frames
    ) and not any(
        each.co_name == "__del__" or each.co_filename.endswith(_FINALIZERS) for each in codes
    )
