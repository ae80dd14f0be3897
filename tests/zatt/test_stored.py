"""Keys and values of a dictionary among those of the cluster, and what a node of zatt has kept."""

import json
import math
import os
import shutil
import tempfile
import unittest

from raftnet.errors import MalformedError
from raftnet.zatt import messagepack, persist, stored
from tests.zatt import PERSIST, RECORDS, recorded


class Keys(unittest.TestCase):
    def test_there_and_back(self):
        for key, name in (
            ("colour", b"zatt/colour"),
            ("", b"zatt/"),
            (7, b"zatt/=7"),
            ("=7", b"zatt/==7"),
            (-1.5, b"zatt/=-1.5"),
            (None, b"zatt/=null"),
            (b"\0\xff", b"zatt/=x00ff"),
            (2**64 - 1, b"zatt/=18446744073709551615"),
            (1e300, b"zatt/=1e+300"),
            (math.inf, b"zatt/=inf"),
            ("é/ ", "zatt/é/ ".encode()),
        ):
            self.assertEqual(stored.key_name(key), name)
            self.assertEqual(stored.key_of(name), key)
            self.assertIs(type(stored.key_of(name)), type(key))

    def test_equal_numbers_are_one_key_as_in_a_dict(self):
        self.assertEqual({stored.key_name(key) for key in (1, 1.0, True)}, {b"zatt/=1"})
        self.assertEqual(stored.key_name(-0.0), stored.key_name(0))

    def test_what_is_no_key(self):
        for key in ((1, 2), math.nan, object()):
            with self.assertRaises(TypeError):
                stored.key_name(key)
        with self.assertRaises(OverflowError):
            stored.key_name(2**64)
        stored.key_name("x" * 250)
        with self.assertRaisesRegex(MalformedError, "251 bytes .maximum: 250"):
            stored.key_name("x" * 251)
        for name in (b"zatt/cluster", b"zatt/=07", b"zatt/=a", b"zatt/=nan", b"zatt/\xff"):
            with self.assertRaises(MalformedError):  # somebody else's
                stored.key_of(name)


class Values(unittest.TestCase):
    def test_json_where_json_gives_the_same_back(self):
        for value in ("é", 0, 2.5, True, None, [1, {"a": []}], {"b": 2**64 - 1}):
            self.assertEqual(json.loads(stored.value_data(value)), value)
            self.assertEqual(stored.read_value(stored.value_data(value)), value)

    def test_what_json_would_change(self):
        for value in (b"\0\1", math.inf, {1: 2}, [[b""]], {"a": {None: 1}}):
            data = stored.value_data(value)
            self.assertEqual(data[0], 0xC1)
            self.assertEqual(stored.read_value(data), value)

    def test_what_others_have_put_there(self):
        for data, value in (
            (b"blue", "blue"),
            (b"12", 12),
            (b"\xff", b"\xff"),
            (b"", ""),
            (b"\xc1\xc1", b"\xc1\xc1"),
            ("Ądam".encode(), "Ądam"),
        ):
            self.assertEqual(stored.read_value(data), value)

    def test_what_zatt_could_not_carry(self):
        for value, error in (
            ({1}, TypeError),
            ([2**64], OverflowError),
            (["\ud800"], UnicodeEncodeError),
        ):
            with self.assertRaises(error):
                stored.value_data(value)


class Persisted(unittest.TestCase):
    """A copy of the recorded directory."""

    def setUp(self):
        folder = tempfile.TemporaryDirectory()
        self.addCleanup(folder.cleanup)
        self.directory = os.path.join(folder.name, "zatt.persist")
        shutil.copytree(PERSIST, self.directory)

    def change(self, name: str, change) -> None:
        path = os.path.join(self.directory, name)
        with open(path, "rb") as file:
            data = change(file.read())
        with open(path, "wb") as file:
            file.write(data)

    def test_it_is_what_zatt_had(self):
        self.assertEqual(
            persist.read(self.directory),
            ({key: value for key, value in recorded("persist.json")}, ""),
        )

    def test_deleted_keys_and_short_logs(self):
        os.remove(os.path.join(self.directory, "compact"))
        entries = [
            {"term": 1, "data": data}
            for data in (
                {"action": "change", "key": "a", "value": 1},
                {"action": "change", "key": "b", "value": 2},
                {"action": "delete", "key": "a"},
                {"action": "delete", "key": "a"},
                {"action": "change", "key": "cluster", "value": []},
                {"action": "change", "key": ["of", "a tuple"], "value": 1},
            )
        ]
        log = b"".join(map(messagepack.pack, entries))
        self.change("log", lambda _: bytes((0x90 + len(entries), 0, 0, 0, 0)) + log)
        self.assertEqual(persist.read(self.directory), ({"b": 2}, ""))

    def test_a_damaged_log_gives_what_stands_before(self):
        self.change("log", lambda data: data[:-3])
        found = persist.read(self.directory)
        self.assertRegex(found.damage, r"log is damaged: entry 37 of 37, at byte \d+: the data")
        self.assertEqual(found.data["count"], 79)
        self.change("log", lambda data: b"x" + data)
        self.assertIn("not start like a zatt log", persist.read(self.directory).damage)

    def test_what_is_left_of_a_copy_that_failed(self):
        """Its keys are fewer, and nothing else shows it."""
        self.assertEqual(persist.read(os.path.join(self.directory, "log")).damage, "")
        self.change("log", lambda _: b"")
        self.assertIn("not start like a zatt log", persist.read(self.directory).damage)
        os.remove(os.path.join(self.directory, "log"))
        self.assertIn("log is damaged: the file is missing", persist.read(self.directory).damage)
        self.change("compact", lambda _: b"")
        with self.assertRaisesRegex(MalformedError, "compact is damaged"):
            persist.read(self.directory)

    def test_what_cannot_be_read(self):
        with self.assertRaisesRegex(MalformedError, "or log, such as .*/persist"):
            persist.read(RECORDS)
        with self.assertRaisesRegex(MalformedError, "contains no zatt data"):
            persist.read(os.path.join(self.directory, "nowhere"))
        self.change("compact", lambda data: data[:-1])
        with self.assertRaisesRegex(MalformedError, "compact is damaged: .* another node"):
            persist.read(self.directory)


if __name__ == "__main__":
    unittest.main()
