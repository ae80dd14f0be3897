"""A seeded generator of programs whose annotations mix the forms of today's Python.

A program is the source of a module with an `app` and its tasks. Each task has the parameter
`value`, appends it to `seen`, and returns it. A `Kind` is an annotation with a sample value.
"""

import dataclasses
import random
import sys
import textwrap

# The module that the programs import their own classes from.
GOODS = """
import dataclasses, enum
from decimal import Decimal

class Color(enum.Enum):
    RED = "red"

@dataclasses.dataclass
class Money:
    amount: Decimal
"""
# The name, its module, the source of an example, and that example's JSON.
_IMPORTED = (
    ("Decimal", "decimal", "decimal.Decimal('12')", "12"),
    ("date", "datetime", "datetime.date(2030, 1, 7)", "2030-01-07"),
    ("UUID", "uuid", "uuid.UUID(int=1)", "00000000-0000-0000-0000-000000000001"),
    ("Color", "goods", "goods.Color.RED", "red"),
    ("Money", "goods", "goods.Money(decimal.Decimal('3'))", {"amount": "3"}),
)
_IMPORT_STYLES = ("plain", "typing only", "typing only", "at the end", "lazy")
_HIDING_NAMES = ("list", "dict", "tuple", "date", "int", "Decimal")


@dataclasses.dataclass
class Kind:
    annotation: str
    example: str  # an expression, in which `program` is the generated module
    json: object
    is_sendable: bool = True  # false if the example is no plain JSON, and its type is unknown


class Program:
    """`source` is the module, and `tasks` has the Kind of each task's parameter, by its name."""

    def __init__(self, seed):
        self._random = random.Random(seed)
        self._imports = {}  # the style of each import statement
        self._definitions = []
        self._count = 0
        self.tasks = {f"task_{number}": self._kind(depth=3) for number in range(3)}
        self.source = self._module()

    def _module(self):
        tasks = [self._task(name, kind) for name, kind in self.tasks.items()]
        body = [*self._definitions, *tasks]
        if self._chance(0.3):  # the tasks come before their types
            body = [*tasks, *self._definitions]
        later_tasks = [
            f"@app.task\ndef {name}(): ..." for name in _HIDING_NAMES if self._chance(0.25)
        ]
        lazy = "lazy " if sys.version_info >= (3, 15) else ""
        lines = [
            "from __future__ import annotations" if self._chance(0.15) else "",
            "from dataclasses import dataclass, field",
            "from typing import TYPE_CHECKING, Annotated, NamedTuple, TypedDict",
            "from raftnet import App",
            *self._imports_in_style("plain"),
            *(lazy + line for line in self._imports_in_style("lazy")),
            "if TYPE_CHECKING:\n    import only_stubs\n    from only_stubs import Stub",
            *("    " + line for line in self._imports_in_style("typing only")),
            "app = App('shop')\nseen = []",
            *body,
            *self._imports_in_style("at the end"),
            *later_tasks,
        ]
        return "\n".join(lines) + "\n"

    def _imports_in_style(self, style):
        return [line for line, its_style in self._imports.items() if its_style == style]

    def _task(self, name, kind):
        annotation = self._spelled(kind)
        variables = ""
        if self._chance(0.15):
            variables = f"[T: {annotation}]"
            annotation = "T"
        function = (
            f"def {name}{variables}(value: {annotation}) -> {annotation}:\n"
            "    seen.append(value)\n"
            "    return value"
        )
        if self._chance(0.8):
            return f"@app.task(name={name!r})\n{function}"
        service = self._name("Service")
        members = textwrap.indent(f"@staticmethod\n{function}\n{self._hiding_members()}", "    ")
        return f"class {service}:\n{members}\n{name} = app.task(name={name!r})({service}.{name})"

    def _kind(self, depth):
        if depth == 0 or self._chance(0.15):
            return self._leaf()
        make = self._random.choice((self._container, self._container, self._alias, self._record))
        return make(self._kind(depth - 1))

    def _leaf(self):
        if self._chance(0.1):
            return Kind("int", "7", 7)
        if self._chance(0.1):
            stub = self._random.choice(("Stub", "only_stubs.Stub", "Stub[int]"))
            if self._chance(0.5):
                return Kind(stub, "{'a': 1}", {"a": 1})
            return Kind(stub, "decimal.Decimal('12')", "12", is_sendable=False)
        name, module, example, json = self._random.choice(_IMPORTED)
        return Kind(self._imported(name, module), example, json)

    def _imported(self, name, module):
        """Add an import of the name, and return how the program spells it."""
        if self._chance(0.2):
            self._imports.setdefault(f"import {module}", self._random.choice(_IMPORT_STYLES))
            return f"{module}.{name}"
        line = f"from {module} import {name}"
        self._imports.setdefault(line, self._random.choice(_IMPORT_STYLES))
        return name

    def _container(self, item):
        name = item.annotation
        if "'" not in name and self._chance(0.1):
            return Kind(f"list[{name!r}]", f"[{item.example}]", [item.json], item.is_sendable)
        sequence = self._imported("Sequence", "collections.abc")
        annotation, example, json = self._random.choice(
            (
                (f"list[{name}]", f"[{item.example}]", [item.json]),
                (f"{sequence}[{name}]", f"[{item.example}]", [item.json]),
                (f"dict[str, {name}]", f"{{'k': {item.example}}}", {"k": item.json}),
                (f"tuple[int, {name}]", f"(1, {item.example})", [1, item.json]),
                (f"{name} | None", item.example, item.json),
                (f"Annotated[{name}, 1]", item.example, item.json),
            )
        )
        return Kind(annotation, example, json, item.is_sendable)

    def _alias(self, target):
        alias = self._name("Alias")
        if self._chance(0.6):
            self._definitions.append(f"type {alias} = {self._spelled(target)}")
            return dataclasses.replace(target, annotation=alias)
        self._definitions.append(f"type {alias}[T] = dict[str, T]")
        example = f"{{'k': {target.example}}}"
        return Kind(
            f"{alias}[{target.annotation}]", example, {"k": target.json}, target.is_sendable
        )

    def _record(self, member):
        record = self._name("Record")
        form = self._random.choice(
            ("@dataclass", "@dataclass(slots=True)", "NamedTuple", "TypedDict")
        )
        field = self._random.choice(("item", "item", *_HIDING_NAMES))
        annotation = record
        declared = self._spelled(member)
        variables = ""
        if self._chance(0.3):
            variables = "[T]"
            declared = "T"
            annotation = f"{record}[{member.annotation}]"

        body = f"{field}: {declared}"
        if form != "TypedDict":
            defaults = ["", " = None", " = 'text'"]
            if form != "NamedTuple":
                defaults.append(" = field(default_factory=set)")
            body += f"{self._random.choice(defaults)}\n{self._hiding_members(besides=field)}"
        if form in ("NamedTuple", "TypedDict"):
            head = f"class {record}{variables}({form}):"
        else:
            head = f"{form}\nclass {record}{variables}:"
        self._definitions.append(f"{head}\n{textwrap.indent(body, '    ')}")

        if form != "NamedTuple" and self._chance(0.3):
            base = record
            if variables:  # Python evaluates a base at once, so its argument needs quotes
                base = f"{record}[{member.annotation!r}]"
            record = annotation = self._name("Child")
            self._definitions.append(f"class {record}({base}): ...")
        example = f"program.{record}({field}={member.example})"
        return Kind(annotation, example, {field: member.json}, member.is_sendable)

    def _hiding_members(self, besides=None):
        """Return methods and properties that have the names of types."""
        members = [
            self._random.choice(("", "@property\n")) + f"def {name}(self): ..."
            for name in _HIDING_NAMES
            if name != besides and self._chance(0.25)
        ]
        return "\n".join(members)

    def _spelled(self, kind):
        if self._chance(0.15):
            return repr(kind.annotation)
        return kind.annotation

    def _name(self, stem):
        self._count += 1
        return f"{stem}{self._count}"

    def _chance(self, probability):
        return self._random.random() < probability
