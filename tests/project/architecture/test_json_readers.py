"""JSON from outside is parsed only by input/jsonbounds.py, which checks its limits first."""

import re
import unittest
from pathlib import Path

from tools.processes import ROOT

PACKAGE = Path(ROOT, "raftnet")
# These read only what their own parent or child process has written to a pipe.
OWN_PIPES = {
    "cli/supervision/holder.py",
    "cli/supervision/watchdog.py",
    "shards/mover.py",
    "server/snapshotchild.py",
}
# A call, a function that is passed on, or an import of a parser, also of kombu's.
PARSER = re.compile(
    r"\bjson\.loads?[(,)]|\bJSONDecoder\b|\bimport json as\b"
    r"|\bjson import (?:\([^)]*|.*)\bloads?\b"
)


class JsonReaders(unittest.TestCase):
    def test_other_files_call_parse_json(self):
        readers = set()
        for path in PACKAGE.rglob("*.py"):
            code = re.sub(r'(?s)""".*?"""', "", path.read_text("utf-8"))
            if PARSER.search(code):
                readers.add(path.relative_to(PACKAGE).as_posix())
        self.assertEqual(readers, OWN_PIPES | {"input/jsonbounds.py"})

    def test_each_way_to_a_parser_is_found(self):
        for code in (
            "json.loads(text)",
            "json.load(file)",
            "map(json.loads, lines)",
            "json.JSONDecoder().decode",
            "from json import loads",
            "from kombu.utils.json import (\n    dumps,\n    loads,\n)",
        ):
            self.assertRegex(code, PARSER)
