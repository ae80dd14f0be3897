"""How people start nodes of zatt: each command line, file and environment gives the right node."""

import contextlib
import io
import json
import os
import tempfile
import unittest
from contextlib import redirect_stderr
from unittest import mock

from raftnet.errors import MalformedError
from raftnet.server.network.foreignprotocol import Foreign
from raftnet.zatt import command, settings

NODES = [["127.0.0.1", 5254], ["127.0.0.1", 5255], ["127.0.0.1", 5256]]
ADDRESSES = [f"{host}:{port}" for host, port in NODES]
BY_ID = {"cluster": {str(number): node for number, node in enumerate(NODES)}}
LISTED = {"address": NODES[0], "storage": "listed.persist", "cluster": NODES, "debug": True}
# As docs/server.md of zatt has it.
LAST_COMMA = (
    '{"address": ["127.0.0.1", 5254],\n "cluster": [["127.0.0.1", 5255], ["127.0.0.1", 5256],],\n}'
)
ELSEWHERE = {
    "cluster": {"0": ["203.0.113.1", 5254], "1": ["127.0.0.1", 5254], "2": ["203.0.113.2", 5254]}
}


class Case(unittest.TestCase):
    """A folder that is the current one."""

    def setUp(self):
        folder = self.enterContext(tempfile.TemporaryDirectory())
        self.enterContext(contextlib.chdir(folder))
        self.said: list[str] = []

    def save(self, text: object, name: str = "zatt.conf") -> None:
        with open(name, "w", encoding="utf-8") as file:
            file.write(text if isinstance(text, str) else json.dumps(text))

    def read(self, line: str, **environment: str) -> settings.Plan:
        arguments, others = settings.parser().parse_known_args(line.split())
        return settings.read(
            arguments,
            others,
            {f"ZATT_{name}": value for name, value in environment.items()},
            self.said.append,
        )

    def assert_node(self, number: int, storage: str, line: str, **environment: str) -> None:
        """It is that one of the three."""
        with self.subTest(line=line, **environment):
            plan = self.read(line, **environment)
            self.assertEqual(plan[:3], (ADDRESSES[number], ADDRESSES, storage))


class WhatPeopleType(Case):
    def test_a_file_with_ids(self):
        self.save(BY_ID)
        self.assert_node(0, "zatt.persist", "-c zatt.conf")
        self.assert_node(2, "zatt.2.persist", "-c zatt.conf --id 2 -s zatt.2.persist --debug")
        self.assert_node(1, "zatt.1.persist", "-c zatt.conf --port 5255 -s zatt.1.persist --debug")
        self.assert_node(1, "zatt.persist", "-c zatt.conf -a 127.0.0.1 -p 5255")
        self.assert_node(1, "zatt.persist", "-c zatt.conf -a localhost -p 5255")
        self.assert_node(0, "zatt.persist", "-c zatt.conf -a localhost")
        self.assert_node(1, "zatt.persist", "-c zatt.conf -a 127.0.0.1:5255")
        self.save(BY_ID | {"id": 1})
        self.assert_node(1, "zatt.persist", "-c zatt.conf")
        self.assert_node(2, "zatt.persist", "-c zatt.conf --id 2")
        self.assert_node(2, "zatt.persist", "-c zatt.conf -p 5256", ID="0")

    def test_a_file_with_a_list(self):
        self.save(LISTED)
        self.assert_node(0, "listed.persist", "-c zatt.conf")
        self.assert_node(1, "zatt.1.persist", "-c zatt.conf -s zatt.1.persist -a 127.0.0.1 -p 5255")
        self.assertEqual(self.read("-c zatt.conf").options, ["--log-level", "debug"])
        self.assert_node(1, "listed.persist", "-c zatt.conf --id 1")
        self.save({"cluster": NODES, "port": "5255"})
        self.assert_node(1, "zatt.persist", "-c zatt.conf")
        self.assert_node(2, "zatt.persist", "-c zatt.conf -p 5256")
        self.save({"cluster": ",".join(ADDRESSES)})
        self.assert_node(2, "zatt.persist", "-c zatt.conf -p 5256")
        self.save(LISTED | {"address": NODES[1]}, "zatt2.conf")
        self.assert_node(1, "zatt.persist", "-c zatt2.conf -s zatt.persist --debug")

    def test_a_comma_too_many(self):
        self.save(LAST_COMMA)
        self.assert_node(0, "zatt.persist", "-c zatt.conf")
        self.save('{"storage": "a,]", "cluster": [["127.0.0.1", 5254]]}')
        self.assertEqual(self.read("-c zatt.conf").storage, "a,]")

    def test_all_in_the_command_line(self):
        self.assert_node(
            0,
            "0.persist",
            "-p 5254 -s 0.persist --remote-address 127.0.0.1 "
            "--remote-port 5255 --remote-address 127.0.0.1 --remote-port 5256",
        )
        self.assertEqual(
            self.read("--remote-address 203.0.113.1 --remote-port 5254").address, ADDRESSES[0]
        )

    def test_the_environment(self):
        others = {"REMOTE_ADDRESS": "127.0.0.1,127.0.0.1", "REMOTE_PORT": "5254, 5256"}
        self.assert_node(1, "kept", "", ADDRESS="127.0.0.1", PORT="5255", STORAGE="kept", **others)
        self.assert_node(1, "kept", "-p 5255 -s kept", PORT="5254", STORAGE="other", **others)
        self.save(BY_ID, "other.conf")
        self.assert_node(1, "zatt.persist", "", PATH_CONF="other.conf", PORT="5255")
        self.assertTrue(self.read("", INSECURE="1").insecure)
        self.assertEqual(self.read("", DEBUG="true").options, ["--log-level", "debug"])

    def test_alone(self):
        self.assertEqual(self.read(""), (ADDRESSES[0], [ADDRESSES[0]], "zatt.persist", False, []))
        self.assertEqual(self.read("-p 5257").founders, ["127.0.0.1:5257"])

    def test_the_file_in_the_storage(self):
        os.mkdir("zatt.persist")
        self.save(BY_ID, "zatt.persist/conf")
        self.assert_node(1, "elsewhere", "-p 5255 -s elsewhere")

    def test_one_port_on_several_machines(self):
        self.save(ELSEWHERE)
        self.assertEqual(self.read("-c zatt.conf").address, "127.0.0.1:5254")
        with mock.patch.object(settings, "_is_here", {"203.0.113.2": True}.get):
            self.save(
                {
                    "cluster": {
                        name: node for name, node in ELSEWHERE["cluster"].items() if name != "1"
                    }
                }
            )
            for line in ("-c zatt.conf", "-c zatt.conf -p 5254"):
                self.assertEqual(self.read(line).address, "203.0.113.2:5254")

    def test_options_of_a_node(self):
        self.save(BY_ID | {"memory": "2G", "insecure": True, "no_healing": True, "bind": None})
        plan = self.read("-c zatt.conf --heartbeat 1s --debug")
        self.assertEqual(
            plan[3:],
            (True, ["--memory=2G", "--no-healing", "--log-level", "debug", "--heartbeat", "1s"]),
        )


class Precedence(Case):
    """The command line overrides the file, and the file overrides the environment."""

    def test_false_in_the_file_overrides_the_environment(self):
        self.save({"debug": False, "insecure": False})
        self.assertEqual(self.read("-c zatt.conf", DEBUG="1", INSECURE="1")[3:], (False, []))
        self.assertEqual(
            self.read("-c zatt.conf --debug --insec")[3:], (True, ["--log-level", "debug"])
        )

    def test_the_log_level_of_the_file_overrides_the_environment(self):
        self.save({"log_level": "error"})
        self.assertEqual(self.read("-c zatt.conf", DEBUG="1").options[-1], "--log-level=error")
        self.assertEqual(self.read("-c zatt.conf --debug").options[-1], "debug")

    def test_typed_members_override_a_file_with_an_id(self):
        self.save(BY_ID | {"id": 1})
        plan = self.read("-c zatt.conf --remote-address 127.0.0.1 --remote-port 5254")
        self.assertEqual(plan[:2], (ADDRESSES[1], ADDRESSES[:2]))


class Mistakes(Case):
    def test_a_line_says_what_to_do(self):
        self.save(BY_ID)
        self.save({"cluster": {"0": ["203.0.113.1", 5254], "1": ["203.0.113.2", 5254]}}, "far.conf")
        self.save("{'cluster': 1}", "quotes.conf")
        self.save({"cluster": 5}, "number.conf")
        self.save({"cluster": {"0": NODES[0], "1": NODES[0]}}, "twice.conf")
        self.save('{"cluster": {"0": ["a", 1], "0": ["b", 2]}}', "ids.conf")
        for words, line in (
            ("file has no node with id 7: 0 is 127.0.0.1:5254", "-c zatt.conf --id 7"),
            ("1 has the address 127.0.0.1:5255, but", "-c zatt.conf --id 1 -p 5254"),
            ("cannot tell which node to start", "-c zatt.conf -p 5300"),
            ("cannot tell which node to start", "-c far.conf"),
            ("no such file; correct the path, or omit -c", "-c zat.conf -p 5254"),
            ("1 --remote-address and 0 --remote-port", "--remote-address 127.0.0.1"),
            ('use " for quotes', "-c quotes.conf"),
            ('"cluster" must list the nodes', "-c number.conf"),
            ("have the same address", "-c twice.conf"),
            ("appears twice", "-c ids.conf"),
            ("port must be 1 to 65535", "-p 70000"),
            ("port must be 1 to 65535", "-p 0"),
        ):
            with self.subTest(line=line), self.assertRaises(MalformedError) as caught:
                self.read(line)
            self.assertIn(words, str(caught.exception))
        with self.assertRaisesRegex(MalformedError, "ZATT_PORT must be a port number"):
            self.read("", PORT="http")

    def test_a_missing_file_where_the_others_are_named(self):
        self.assert_node(
            0,
            "zatt.persist",
            "-c no.conf --remote-address 127.0.0.1 --remote-port "
            "5255 --remote-address 127.0.0.1 --remote-port 5256",
        )
        self.assertEqual(self.said, ["no.conf: no such file; continuing without it"])


class Starting(Case):
    """What is given to the node."""

    def start(self, line: str) -> tuple[list[str], str]:
        """(its arguments, what was said)."""
        with (
            redirect_stderr(io.StringIO()) as told,
            mock.patch.dict(os.environ),
            mock.patch.object(command, "run_node") as run,
        ):
            command.run(line.split())
        (words, installed, foreign), _ = run.call_args
        self.assertIs(installed, True)
        self.assertIsInstance(foreign, Foreign)
        return words, told.getvalue()

    def test_each_has_a_folder_of_its_own(self):
        self.save(BY_ID)
        self.assertEqual(
            self.start("-c zatt.conf -p 5255 -s all"),
            (
                [
                    ADDRESSES[1],
                    "--cluster",
                    ",".join(ADDRESSES),
                    "--data",
                    os.path.join("all", "127.0.0.1-5255"),
                ],
                "",
            ),
        )

    def test_the_data_of_zatt_is_left_alone_and_can_be_imported(self):
        os.mkdir("old")
        self.save("{}", "old/state")
        words, told = self.start("-s old")
        self.assertEqual(words, [ADDRESSES[0], "--data", os.path.join("old", "127.0.0.1-5254")])
        self.assertIn("zatt import old -s 127.0.0.1:5254", told)

    def test_elsewhere_than_on_loopback(self):
        for line, status in (("-a 203.0.113.1", 2), ("-a 203.0.113.1 stray", 2), ("--port x", 2)):
            with redirect_stderr(io.StringIO()) as told, self.assertRaises(SystemExit) as ended:
                command.run(line.split())
            self.assertEqual(ended.exception.code, status)
            self.assertIn("zattd: error: ", told.getvalue())
        self.assertIn("--insecure", self.start("-a 203.0.113.1 --insecure")[0])
        self.save({"insecure": True})
        self.assertIn("--insecure", self.start("-a 203.0.113.1 -c zatt.conf")[0])

    def test_a_secret_allows_any_address_and_only_one_source_counts(self):
        self.enterContext(mock.patch.dict(os.environ, RAFTNET_SECRET_FILE="variable"))
        for saved, line, files in (
            (None, "", ["variable"]),
            ("file", "", ["file"]),
            (["a", "b"], "", ["a", "b"]),
            ("file", "--secret new --secret old", ["new", "old"]),
        ):
            self.save({"secret": saved})
            self.assertEqual(
                self.start(f"-a 203.0.113.1 -c zatt.conf {line}")[0][3:],
                [f"--secret={file}" for file in files],
            )
        self.save({"secret": True})
        self.assertRaisesRegex(MalformedError, "path of a secret file", self.read, "-c zatt.conf")

    def test_an_option_that_nobody_knows(self):
        self.save({"memry": "2G"})
        for line in ("-c zatt.conf", "--memry 2G"):
            with redirect_stderr(io.StringIO()) as told, self.assertRaises(SystemExit):
                command.run(line.split())
            self.assertIn("zattd: error: 'memry' is not an option of zattd", told.getvalue())


if __name__ == "__main__":
    unittest.main()
