"""The kinds of rows, and the functions that turn all rows of a kind into tests."""

import importlib
import itertools
import json
import pkgutil
import urllib.parse
from pathlib import Path

# Parts of names that are special in a URL, in HTML, in JSON or in a sort order.
AWKWARD = ("%41", "a+b c", "a&after=", "?#", "<img src=x>", '"\\', "Müller", "\U0001f600", "%")
_NUMBERS = itertools.count()


def escape(name):
    """Return a name as one part of an address."""
    return urllib.parse.quote(name, safe="")


def awkward_names(count):
    """Return different names in ascending order. Each has all of AWKWARD, and so has any cursor."""
    return [f"{number:04} {' '.join(AWKWARD)}" for number in range(count)]


class Row:
    """`subject` is a new, awkward name for the row's queue, key or task, and `path` is its escaped
    form. `test` has the assertions and the cleanups, and `test.cluster` is the LocalCluster."""

    def __init__(self, test):
        self.test = test
        self.page = test.page
        self.client = test.client
        self.subject = self.new_name()
        self.path = escape(self.subject)
        self.queue = self.client.queue(self.subject)

    def new_name(self):
        """Return a name for a further queue or key. In a sharded store, it is on shard 2."""
        name = f"{type(self).__name__} {next(_NUMBERS)} <b>ü%41+&"
        self.test.place(name)
        return name

    def prepare(self):
        """Set up the cluster, and return the address of the view, without the leading `#/`."""
        raise NotImplementedError


class Action(Row):
    """An action, its effect, and its effect after a change by another client."""

    name = ""  # as in the dashboard's call of `act` or `send`
    role = "write"  # the lowest role that may use it
    button = ""  # the selector of the button that starts it
    has_dialog = False
    is_variant = False  # it differs from its base only in `interfere`, so only that is run
    is_for_shards = False  # the gate runs it in a store of two shards too

    def reveal(self):
        """Make the button visible, also for a user who may not press it."""

    def fill(self):
        """Type into the action's form."""

    def check(self):
        """Check the notice and the effect in the cluster."""
        raise NotImplementedError

    def interfere(self):
        """Make another client's change, while the dialog is open or else while the request is held
        back. With a dialog, also wait until the page behind it shows the change, if it does."""
        raise NotImplementedError

    def check_interfered(self):
        """Check the notice and the effect in the cluster after `interfere`."""
        raise NotImplementedError

    def shows(self, selector, text):
        """Wait until the text is in the element, and return the element's whole text."""
        shown = f"document.querySelector({json.dumps(selector)})?.innerText"
        return self.page.wait(f"{shown}?.includes({json.dumps(text)}) && {shown}")

    def notice(self, text):
        """Wait for a notice with this text, and return the text of all notices."""
        return self.shows("#notices", text)


class Listed(Row):
    """A list with more than one page. `prepare` sets `expected` to the texts of all its items."""

    route = ""  # the path of the route that serves it
    items = ""  # the selector of the elements whose texts identify the items
    next_button = "text=Next"
    previous_button = "text=Previous"  # None if a further page is added to the same list
    is_reversed = False  # the first item of `expected` is at the bottom
    expected = ()

    def reveal(self):
        """Make the list visible, for example by a search."""


def rows_of(kind):
    """Return the rows of a kind. A class whose name starts with _ is only a base of rows."""
    rows = []
    for found in pkgutil.iter_modules([str(Path(__file__).parent)]):
        if found.name.endswith(("_actions", "_lists")) and not found.name.startswith("long_"):
            module = importlib.import_module(f"{__package__}.{found.name}")
            rows += [
                row
                for name, row in vars(module).items()
                if isinstance(row, type)
                and issubclass(row, kind)
                and row.__module__ == module.__name__
                and not name.startswith("_")
            ]
    return rows


def with_tests(rows, *methods):
    """Return a class decorator that adds `test_METHOD_ROW` for each of the rows and methods."""

    def add_tests(case):
        for row, method in itertools.product(rows, methods):
            if getattr(row, "is_variant", False) and method != "interference":
                continue

            def test(self, row=row, method=method):
                getattr(self, method)(row(self))

            setattr(case, f"test_{method}_{row.__name__}", test)
        return case

    return add_tests
