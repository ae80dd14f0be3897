"""The lists of the Keys view and the Log view."""

from urllib.parse import quote_from_bytes

from tests.web.dashboard.tables.rows import Listed, awkward_names

_KEY_BYTES_MAX = 255


class _OfKeys(Listed):
    items = ".tree .name"

    def put(self, names):
        """Put the keys into a new folder, and return the folder's address."""
        folder = self.subject.encode() + b"\xff//"
        keys = [(folder + name).ljust(_KEY_BYTES_MAX, b"\xfe") for name in names]
        self.client.execute([{"put": key, "value": ""} for key in keys])
        return f"keys/{quote_from_bytes(folder, '')}"

    def put_longest(self, count):
        """Put keys of the greatest length, which end in bytes that are not UTF-8."""
        names = awkward_names(count)
        used = len(self.subject.encode()) + 3 + len(names[0].encode())
        self.expected = [name + "\\xfe" * (_KEY_BYTES_MAX - used) for name in names]
        return self.put(name.encode() for name in names)


class KeysOfFolder(_OfKeys):
    route = "/page/keys"

    def prepare(self):
        return self.put_longest(205)


class Subfolders(_OfKeys):
    """Each page ends in a subfolder."""

    route = "/page/keys"

    def prepare(self):
        self.expected = [f"{name}/" for name in awkward_names(105)]
        return self.put(f"{name}{key}".encode() for name in self.expected for key in "ab")


class FoundKeys(_OfKeys):
    route = "/page/keys/search"
    items = ".found .name"
    next_button = "text=Continue searching"
    previous_button = None

    def prepare(self):
        return self.put_longest(205)

    def reveal(self):
        self.page.type("#search", "%41 A+B C")


class FoundLogEntries(Listed):
    route = "/page/log"
    items = "table.log tbody th"
    next_button = "text=Older"
    previous_button = "text=Newer"

    def prepare(self):
        first = self.client.leader_status().last_index + 1
        for name in awkward_names(105):
            self.client.kv_put(f"log/{name}", "a+b&after=%41")
            self.client.kv_put("log/other", "")
        found = [entry.index for entry in self.client.log(first) if b"a+b&after" in entry.data]
        self.expected = [f"{index:,}" for index in reversed(found)]
        return "log"

    def reveal(self):
        self.page.type("#search", "A+B&after=%41")
        self.page.sees("The search covers only")
