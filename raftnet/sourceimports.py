"""Finds what a name means by the import statements in the source of its module.

The module's variables do not have that meaning if the statement has not run, as under
`if TYPE_CHECKING:`, or if a later definition has taken the name.
"""

import ast
import functools
import importlib
import linecache
from collections import abc
from typing import Any, NamedTuple


class _Import(NamedTuple):
    """The origin of one name. `from ..shop import Order` is ("..shop", "Order")."""

    module: str
    attribute: str | None = None


def import_name(name: str, module_names: dict[str, Any]) -> Any:
    """Import a name as a statement in the module with these variables does, and return it.

    Raises ImportError if there is no such statement, or if all of them fail.
    """
    problem = f"name {name!r} is not defined"
    path = module_names.get("__file__") or ""
    linecache.lazycache(path, module_names)  # the source may be in a zip file
    for origin in _imports_in(path).get(name, ()):
        try:
            return _load(origin, module_names.get("__package__"))
        except Exception as error:  # noqa: BLE001  # user code may raise anything
            problem = f"name {name!r} cannot be imported: {error}"
    raise ImportError(problem)


def _load(origin: _Import, package: str | None) -> Any:
    module = importlib.import_module(origin.module, package)
    if origin.attribute is None:
        return module
    if hasattr(module, "__path__") and not hasattr(module, origin.attribute):
        return importlib.import_module(f"{module.__name__}.{origin.attribute}")
    return getattr(module, origin.attribute)


@functools.cache
def _imports_in(path: str) -> dict[str, list[_Import]]:
    """Return the origins of each name that a file imports outside its functions and classes."""
    try:
        tree = ast.parse("".join(linecache.getlines(path)))
    except SyntaxError:  # the file has been changed since it was loaded
        return {}
    imports: dict[str, list[_Import]] = {}
    for statement in _statements(tree):
        for name, origin in _names_imported_by(statement):
            imports.setdefault(name, []).append(origin)
    return imports


def _statements(block: ast.AST) -> abc.Iterator[ast.AST]:
    """Yield the statements of a module, including those inside `if` and `try`."""
    for node in ast.iter_child_nodes(block):
        if isinstance(node, ast.If | ast.Try | ast.ExceptHandler):
            yield from _statements(node)
        else:
            yield node


def _names_imported_by(statement: ast.AST) -> abc.Iterator[tuple[str, _Import]]:
    if isinstance(statement, ast.ImportFrom):
        module = "." * statement.level + (statement.module or "")
        for alias in statement.names:
            yield alias.asname or alias.name, _Import(module, alias.name)
    elif isinstance(statement, ast.Import):
        for alias in statement.names:
            if alias.asname:
                yield alias.asname, _Import(alias.name)
            else:  # `import a.b` defines only the name a
                package = alias.name.partition(".")[0]
                yield package, _Import(package)
