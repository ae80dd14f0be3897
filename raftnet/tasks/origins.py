"""Origin: the module, script or notebook cell that has declared a task or a schedule.

It tells a second declaration of the same thing from two things that have one name by mistake.
"""

import sys
from dataclasses import dataclass
from types import CodeType, FrameType

# The values of `__name__` in notebooks and at prompts. The shells of Django and Flask set none.
_INTERACTIVE_MODULES = ("__main__", "__console__", "")


@dataclass(frozen=True)
class Origin:
    """The top-level code that was running during a declaration. A thread may have none."""

    module: str = ""
    code: CodeType | None = None  # each import or reload of a module has a new object
    is_interactive: bool = False

    def may_replace(self, earlier: Origin) -> bool:
        """Return whether this is a cell, a prompt, or a new run of the earlier origin's file."""
        if self.is_interactive:
            return True
        if self.code is None or earlier.code is None or self.code is earlier.code:
            return False
        return self.module == earlier.module and self.code.co_filename == earlier.code.co_filename


def current_origin() -> Origin:
    """Return the innermost top-level code on this thread's stack."""
    frame: FrameType | None = sys._getframe()
    while frame is not None and frame.f_code.co_name != "<module>":
        frame = frame.f_back
    if frame is None:
        return Origin()
    module = frame.f_globals.get("__name__", "")
    return Origin(module, frame.f_code, module in _INTERACTIVE_MODULES and not _is_script(frame))


def _is_script(frame: FrameType) -> bool:
    if frame.f_code.co_filename == frame.f_globals.get("__file__"):
        return True
    # A notebook's own code calls each cell. Code without a caller comes from `python -c` or a
    # frozen executable, unless Python shows its prompt.
    return frame.f_back is None and not hasattr(sys, "ps1")
