"""Charts as SVG: axes with units, lines that differ in colour, shape and dashes, and dots.

Rules: a chart brings its own background, and other colours for readers who prefer dark pages, so
that it is legible on any. Every line is named beside it; no name covers another one. Nothing here
knows what is drawn.
"""

import math
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from xml.sax.saxutils import escape

WIDTH = 760
_LEFT, _RIGHT = 78, 158  # of a panel: numbers, and names of lines
_TOP, _BOTTOM = 44, 46  # title, and axis
_TEXT = 13
_SIZE = 4.5  # of a mark
_LEVELS = 2  # rows of notes above a panel
# For light pages, and for dark ones: each at least 3:1 against its background.
_COLOURS = (
    ("#0b62a8", "#6cb6ff"),
    ("#c2410c", "#ff9e64"),
    ("#15803d", "#5fd38d"),
    ("#8b2fb0", "#d7a3f5"),
    ("#8a6500", "#e6c04a"),
    ("#a3195b", "#ff8fb8"),
)
_PLAIN = {
    "back": ("#ffffff", "#16191f"),
    "ink": ("#1c2026", "#e8eaee"),
    "soft": ("#555d68", "#a9b1bd"),
    "grid": ("#dde1e6", "#343a44"),
}


def _style() -> str:
    def rules(place: int) -> str:
        plain = {name: colours[place] for name, colours in _PLAIN.items()}
        lines = [
            f".back{{fill:{plain['back']}}}",
            f"text{{fill:{plain['ink']}}}",
            f".soft{{fill:{plain['soft']}}}",
            f".grid{{stroke:{plain['grid']}}}",
            f".axis{{stroke:{plain['soft']}}}",
        ]
        lines += [
            f".c{number}{{stroke:{pair[place]}}}.f{number}{{fill:{pair[place]}}}"
            for number, pair in enumerate(_COLOURS)
        ]
        return "".join(lines)

    return (
        f"<style>text{{font:{_TEXT}px system-ui,'DejaVu Sans',sans-serif}}"
        f".title{{font-size:16px;font-weight:600}}.line{{fill:none;stroke-width:2}}"
        f"{rules(0)}@media(prefers-color-scheme:dark){{{rules(1)}}}</style>"
    )


def number(value: float) -> str:
    """As people read it on an axis."""
    return f"{value:,.0f}" if value >= 10 or value == int(value) else f"{value:g}"


@dataclass(frozen=True)
class Axis:
    """From `low` to `high`; `ticks` are marked."""

    title: str  # with its unit
    low: float
    high: float
    ticks: tuple[float, ...]
    is_log: bool = False

    def share(self, value: float) -> float:
        """Where a value lies, from 0 to 1."""
        low, high = self.low, self.high
        if self.is_log:
            low, high, value = math.log(low), math.log(high), math.log(max(value, low))
        return min(1.0, max(0.0, (value - low) / (high - low)))


def linear(title: str, values: Iterable[float], low: float = 0.0) -> Axis:
    """From `low` on, with some five round ticks."""
    high = max(values, default=1.0)
    if high <= low:
        high = low + 1.0
    rough = (high - low) / 5
    unit = 10.0 ** math.floor(math.log10(rough))
    step = next(unit * factor for factor in (1, 2, 2.5, 5, 10) if unit * factor >= rough)
    count = math.ceil((high - low) / step - 1e-9)
    return Axis(
        title,
        low,
        low + count * step,
        tuple(round(low + place * step, 10) for place in range(count + 1)),
    )


def logarithmic(title: str, values: Iterable[float]) -> Axis:
    """Whole powers of ten; where there are few, also 2 and 5 times each."""
    found = [value for value in values if value > 0] or [1.0]
    low, high = math.log10(min(found)), math.log10(max(found))
    if high - low > 2:
        first, last = math.floor(low + 1e-9), math.ceil(high - 1e-9)
        return Axis(
            title,
            10.0**first,
            10.0**last,
            tuple(10.0**place for place in range(first, last + 1)),
            True,
        )
    steps = [
        factor * 10.0**place
        for place in range(math.floor(low) - 1, math.ceil(high) + 2)
        for factor in (1, 2, 5)
    ]
    begin = max(place for place, step in enumerate(steps) if step <= min(found) * (1 + 1e-9))
    end = min(place for place, step in enumerate(steps) if step >= max(found) * (1 - 1e-9))
    end = max(end, begin + 1)
    return Axis(title, steps[begin], steps[end], tuple(steps[begin : end + 1]), True)


@dataclass(frozen=True)
class Line:
    """A series. `look`: which colour and shape; `marks`: whether each point has one."""

    name: str
    points: Sequence[tuple[float, float]]
    look: int
    dashed: bool = False
    marks: bool = True


@dataclass
class Panel:
    """One pair of axes. `dots`: single measurements, (x, y, look). `notes`: what happened at some
    x, as a line from top to bottom."""

    title: str
    x: Axis
    y: Axis
    lines: Sequence[Line]
    dots: Sequence[tuple[float, float, int]] = ()
    notes: Sequence[tuple[float, str]] = ()
    height: int = 300
    parts: list[str] = field(default_factory=list)


@dataclass(frozen=True)
class Row:
    """Single values on an axis that all rows share, with their median."""

    name: str
    values: Sequence[float]
    look: int
    median: float


def _mark(x: float, y: float, look: int, size: float = _SIZE) -> str:
    """A shape of its own for each look."""
    colour = f'class="f{look % len(_COLOURS)}"'
    s = size
    shapes = (
        f'<circle cx="{x:.1f}" cy="{y:.1f}" r="{s:g}" {colour}/>',
        f'<rect x="{x - s:.1f}" y="{y - s:.1f}" width="{2 * s:g}" height="{2 * s:g}" {colour}/>',
        _polygon(((x, y - 1.3 * s), (x + 1.2 * s, y + s), (x - 1.2 * s, y + s)), colour),
        _polygon(((x, y - 1.4 * s), (x + 1.4 * s, y), (x, y + 1.4 * s), (x - 1.4 * s, y)), colour),
        _polygon(((x, y + 1.3 * s), (x + 1.2 * s, y - s), (x - 1.2 * s, y - s)), colour),
        _polygon(
            (
                (x - 1.4 * s, y - 0.6 * s),
                (x + 1.4 * s, y - 0.6 * s),
                (x + 1.4 * s, y + 0.6 * s),
                (x - 1.4 * s, y + 0.6 * s),
            ),
            colour,
        ),
    )
    return shapes[look % len(shapes)]


def _polygon(corners: Iterable[tuple[float, float]], colour: str) -> str:
    places = " ".join(f"{x:.1f},{y:.1f}" for x, y in corners)
    return f'<polygon points="{places}" {colour}/>'


def _text(x: float, y: float, text: str, more: str = "") -> str:
    return f'<text x="{x:.1f}" y="{y:.1f}"{" " + more if more else ""}>{escape(text)}</text>'


def _stroke(x1: float, y1: float, x2: float, y2: float, kind: str, more: str = "") -> str:
    return (
        f'<line x1="{x1:.1f}" y1="{y1:.1f}" x2="{x2:.1f}" y2="{y2:.1f}" class="{kind}"'
        f"{' ' + more if more else ''}/>"
    )


def _apart(places: list[float], low: float, high: float, room: float) -> list[float]:
    """The same places, moved so that each has its room."""
    order = sorted(range(len(places)), key=places.__getitem__)
    found = list(places)
    before = low - room
    for each in order:
        before = found[each] = max(found[each], before + room)
    after = high + room
    for each in reversed(order):
        after = found[each] = min(found[each], after - room)
    return found


def _x_axis(axis: Axis, left: float, right: float, top: float, bottom: float) -> list[str]:
    parts = []
    for tick in axis.ticks:
        x = left + axis.share(tick) * (right - left)
        parts += [
            _stroke(x, top, x, bottom, "grid"),
            _text(x, bottom + 17, number(tick), 'text-anchor="middle" class="soft"'),
        ]
    parts += [
        _stroke(left, bottom, right, bottom, "axis"),
        _text((left + right) / 2, bottom + 36, axis.title, 'text-anchor="middle"'),
    ]
    return parts


def _panel(panel: Panel, top: float) -> list[str]:
    """Its parts, from `top` on."""
    notes_height = 16 * _LEVELS if panel.notes else 0
    left, right = _LEFT, WIDTH - _RIGHT
    upper, lower = top + _TOP + notes_height, top + panel.height - _BOTTOM

    def place(x: float, y: float) -> tuple[float, float]:
        return (
            left + panel.x.share(x) * (right - left),
            lower - panel.y.share(y) * (lower - upper),
        )

    parts = [_text(left, top + 20, panel.title, 'font-weight="600"')]
    parts += _x_axis(panel.x, left, right, upper, lower)
    for tick in panel.y.ticks:
        _, y = place(panel.x.low, tick)
        parts += [
            _stroke(left, y, right, y, "grid"),
            _text(left - 8, y + 4, number(tick), 'text-anchor="end" class="soft"'),
        ]
    middle = (upper + lower) / 2
    parts.append(
        _text(
            16,
            middle,
            panel.y.title,
            f'text-anchor="middle" transform="rotate(-90 16 {middle:.1f})"',
        )
    )
    for order, (at, text) in enumerate(panel.notes):
        x, _ = place(at, panel.y.low)
        level = upper - 6 - 16 * (order % _LEVELS)
        parts += [
            _stroke(x, level + 3, x, lower, "axis", 'stroke-dasharray="2 3"'),
            _text(x, level, text, 'text-anchor="middle" class="soft" font-size="12"'),
        ]
    for x, y, look in panel.dots:
        parts.append(f'<g opacity=".45">{_mark(*place(x, y), look, _SIZE * 0.6)}</g>')
    return parts + _lines(panel.lines, place, upper, lower, right)


def _lines(
    lines: Sequence[Line],
    place: Callable[[float, float], tuple[float, float]],
    upper: float,
    lower: float,
    right: float,
) -> list[str]:
    """The lines, each with its name beside its end."""
    parts = []
    drawn = [line for line in lines if line.points]
    ends = [place(*line.points[-1])[1] for line in drawn]
    if len({line.points[-1][0] for line in drawn}) > 1:  # some end earlier: the last on top
        ends = [upper + (_TEXT + 6) * order for order in reversed(range(len(drawn)))]
    for line, level in zip(drawn, _apart(ends, upper, lower, _TEXT + 4), strict=True):
        points = [place(*point) for point in line.points]
        path = " ".join(f"{x:.1f},{y:.1f}" for x, y in points)
        dashes = ' stroke-dasharray="7 4"' if line.dashed else ""
        parts.append(
            f'<polyline points="{path}" class="line c{line.look % len(_COLOURS)}"{dashes}/>'
        )
        if line.marks:
            parts += [_mark(x, y, line.look) for x, y in points]
        sample = right + 10
        parts.append(
            f'<polyline points="{sample},{level:.1f} {sample + 22},{level:.1f}" '
            f'class="line c{line.look % len(_COLOURS)}"{dashes}/>'
        )
        if line.marks:
            parts.append(_mark(sample + 11, level, line.look))
        parts.append(_text(sample + 28, level + 4, line.name))
    return parts


def _whole(title: str, description: str, height: float, parts: list[str]) -> str:
    size = f'viewBox="0 0 {WIDTH} {height:.0f}" width="{WIDTH}" height="{height:.0f}"'
    return "\n".join(
        [
            f'<svg xmlns="http://www.w3.org/2000/svg" {size} role="img">',
            f"<title>{escape(title)}</title>",
            f"<desc>{escape(description)}</desc>",
            _style(),
            f'<rect width="{WIDTH}" height="{height:.0f}" class="back"/>',
            _text(16, 28, title, 'class="title"'),
            *parts,
            "</svg>",
            "",
        ]
    )


def panels(title: str, description: str, found: Sequence[Panel]) -> str:
    """An SVG file: the panels below each other."""
    parts, top = [], 36
    for panel in found:
        parts += _panel(panel, top)
        top += panel.height
    return _whole(title, description, top + 6, parts)


def rows(title: str, description: str, axis: Axis, found: Sequence[Row]) -> str:
    """An SVG file: each value as a mark, the median as a stroke with its number."""
    left, right, top, room = 270.0, WIDTH - 30.0, 52.0, 46
    bottom = top + room * len(found)
    parts = _x_axis(axis, left, right, top, bottom)
    for order, row in enumerate(found):
        y = top + room * (order + 0.62)
        parts.append(_text(left - 12, y + 4, row.name, 'text-anchor="end"'))
        parts += [
            f'<g opacity=".5">{_mark(left + axis.share(value) * (right - left), y, row.look)}</g>'
            for value in row.values
        ]
        x = left + axis.share(row.median) * (right - left)
        parts += [
            _stroke(x, y - 11, x, y + 11, f"c{row.look % len(_COLOURS)}", 'stroke-width="3"'),
            _text(
                x,
                y - 15,
                number(float(f"{row.median:.2g}")),
                'text-anchor="middle" font-weight="600" font-size="12"',
            ),
        ]
    return _whole(title, description, bottom + _BOTTOM + 4, parts)
