"""Keys and lists over HTTP."""

import asyncio
import json
import time
import unittest
from unittest import mock
from urllib.parse import urljoin

from tests.support import forks
from tests.web.api.asking import Answered, ApiCase
from tools.processes import LocalCluster

JSON = "application/json"
setUpModule = forks.instead_of_starts


class KeysTest(ApiCase):
    """One key."""

    async def test_put_get_delete(self) -> None:
        answer = await self.get("/kv/colour")
        self.assertEqual((answer.status, answer.headers["ETag"]), (404, '"0"'))
        answer = await self.put("/kv/colour", "blue")
        self.assertEqual((answer.status, answer.body, answer.headers["ETag"]), (200, b"1\n", '"1"'))
        answer = await self.get("/kv/colour")
        self.assertEqual((answer.body, answer.headers["ETag"]), (b"blue", '"1"'))
        self.assertEqual((await self.ask("DELETE", "/kv/colour")).status, 204)
        self.assertEqual((await self.ask("DELETE", "/kv/colour")).status, 404)

    async def test_json(self) -> None:
        began = time.monotonic()
        self.assertEqual(
            (await self.put("/kv/a?ttl=1m", b"\xff", accept=JSON)).json, {"version": 1}
        )
        found = (await self.get("/kv/a", accept=JSON)).json
        self.assertEqual(
            (found["key"], found["value"], found["value_base64"], found["version"]),
            ("a", "\\xff", "/w==", 1),
        )
        took_s = time.monotonic() - began
        self.assertTrue(59 - took_s < found["expires_in_s"] <= 60, found)

    async def test_conditions(self) -> None:
        for status, headers in (
            (200, {"if_none_match": "*"}),
            (412, {"if_none_match": "*"}),
            (200, {"if_match": '"1"'}),
            (412, {"if_match": '"1"'}),
            (200, {"if_match": "2"}),
            (200, {"if_match": 'W/"3"'}),
            (200, {"if_match": "*"}),
            (412, {"if_match": '"0"'}),
            (400, {"if_match": '"blue"'}),
            (412, {"if_match": '"3", "6"'}),
            (400, {"if_none_match": '"5"'}),
            (400, {"if_match": ""}),
            (412, {"if_match": "*", "if_none_match": "*"}),
        ):
            answer = await self.put("/kv/k", "v", **headers)
            self.assertEqual(answer.status, status, (headers, answer))
        answer = await self.put("/kv/k", "v", if_match='"4"')
        self.assertEqual(
            (answer.json["code"], answer.json["version"], answer.headers["ETag"]),
            ("CONFLICT", 5, '"5"'),
        )
        self.assertEqual((await self.ask("DELETE", "/kv/k", if_match='"4"')).status, 412)
        self.assertEqual((await self.ask("DELETE", "/kv/k", if_match='"5"')).status, 204)
        answer = await self.ask("DELETE", "/kv/k", if_match='"5"')
        self.assertEqual((answer.status, answer.json["version"]), (412, 0))

    async def test_an_invalid_request_is_refused_before_its_conditions(self) -> None:
        for path, value, status in (
            ("/kv/" + "k" * 256, "v", 400),
            ("/kv/k?ttl=x", "v", 400),
            ("/kv/k", "v" * (2**20 + 1), 413),
        ):
            for headers in ({"if_match": '"7"'}, {"if_match": "*", "if_none_match": "*"}):
                answer = await self.put(path, value, **headers)
                self.assertEqual(answer.status, status, (path, headers))

    async def test_a_list_of_versions(self) -> None:
        for tags, status, version in (
            ('"7", "0"', 200, 1),
            ('"9",W/"1"', 200, 2),
            ('"0", "1"', 412, 2),
            ('"other", "2"', 200, 3),
        ):
            answer = await self.put("/kv/k", "v", if_match=tags)
            self.assertEqual((answer.status, answer.headers.get("ETag")), (status, f'"{version}"'))
        for _ in range(2):  # the repetition gets the first answer
            answer = await self.put("/kv/k", "v", if_match='"1", "3"', idempotency_key="x")
            self.assertEqual((answer.status, answer.body), (200, b"4\n"))
        self.assertEqual((await self.ask("DELETE", "/kv/k", if_match='"3", "4"')).status, 204)

    async def test_a_read_with_if_match(self) -> None:
        self.assertEqual((await self.get("/kv/k", if_match='"1"')).status, 404)
        await self.put("/kv/k", "v")
        for tags, status in (
            ('"1"', 200),
            ("*", 200),
            ('"2", "1"', 200),
            ('"2"', 412),
            ('"other"', 412),
        ):
            answer = await self.get("/kv/k", if_match=tags)
            self.assertEqual((answer.status, answer.headers["ETag"]), (status, '"1"'), tags)
        self.assertEqual((await self.get("/kv/k", if_match='"2"', if_none_match='"1"')).status, 412)

    async def test_qualities_in_accept(self) -> None:
        await self.put("/kv/k", "v")
        for accept, is_json in (
            ("text/plain, application/json;q=0", False),
            ("application/json; Q=0.0", False),
            ("application/json;q=0.5, text/*", False),
            ("*/*", False),
            ("application/json, text/plain, */*", True),
            ("Application/JSON", True),
            ("application/json;charset=utf-8;q=0.5, */*;q=.2", True),
        ):
            answer = await self.get("/kv/k", accept=accept)
            self.assertEqual(answer.headers["Content-Type"] == JSON, is_json, accept)

    async def test_what_is_known_is_not_sent_again(self) -> None:
        await self.put("/kv/k", "v")
        for tags, status in (
            ('"1"', 304),
            ("1", 304),
            ("*", 304),
            ('"0", "1"', 304),
            ('"2"', 200),
            ('"abc"', 200),
            ('"0"', 200),
        ):
            self.assertEqual((await self.get("/kv/k", if_none_match=tags)).status, status, tags)


class WaitingTest(ApiCase):
    """A GET that waits for a change, of a real node, which tells of them."""

    @classmethod
    def setUpClass(cls) -> None:
        cls.nodes = cls.enterClassContext(LocalCluster(1)).start()

    async def asyncSetUp(self) -> None:
        self.node = next(iter(self.nodes.nodes))
        await super().asyncSetUp()
        await self.ask("DELETE", "/kv/k")

    async def waiting(self, target: str, **headers: str) -> asyncio.Task[Answered]:
        """One that is under way for a while."""
        task = asyncio.create_task(self.get(target, **headers))
        await asyncio.sleep(0.05)
        self.assertFalse(task.done())
        return task

    async def test_until_it_changes(self) -> None:
        tag = (await self.put("/kv/k", "a")).headers["ETag"]
        waiting = await self.waiting("/kv/k?wait=30", if_none_match=tag)
        await self.put("/kv/other", "b")
        tag = (await self.put("/kv/k", "b")).headers["ETag"]
        answer = await waiting
        self.assertEqual((answer.status, answer.body, answer.headers["ETag"]), (200, b"b", tag))
        waiting = await self.waiting("/kv/k?wait=30", if_none_match=tag, accept=JSON)
        await self.ask("DELETE", "/kv/k")
        self.assertEqual((await waiting).status, 404)

    async def test_until_it_is_there(self) -> None:
        for headers in ({}, {"if_none_match": '"0"'}):
            waiting = await self.waiting("/kv/k?wait=30", **headers)
            await self.put("/kv/k", "a")
            self.assertEqual((await waiting).body, b"a")
            await self.ask("DELETE", "/kv/k")

    async def test_one_node_tells_as_well(self) -> None:
        address = self.node.address
        waiting = await self.waiting(f"/kv/k?wait=30&node={address}")
        await self.put("/kv/k", "a")
        answer = await waiting
        self.assertEqual(answer.body, b"a")
        self.assertTrue(int(answer.headers["Applied-Index"]))
        self.assertEqual((await self.get("/kv/k?node=127.0.0.1:1")).status, 404)

    async def test_the_end_of_the_time(self) -> None:
        self.assertEqual((await self.get("/kv/k?wait=1ms")).status, 404)
        self.assertEqual((await self.get("/kv/k?wait=1ms", if_none_match='"0"')).status, 304)


class ManyKeysTest(ApiCase):
    """Lists of keys, and lists of operations."""

    async def test_a_list_of_keys(self) -> None:
        for name in ("a/b", "a/c%0A", "b"):
            await self.put(f"/kv/{name}", "x")
        for query, names in (
            ("", "a/b a/c%0A b"),
            ("?prefix=a/", "a/b a/c%0A"),
            ("?prefix=a%2F&after=a/b", "a/c%0A"),
            ("?limit=1", "a/b"),
            ("?prefix=c", ""),
        ):
            answer = await self.get(f"/kv/{query}")
            self.assertEqual(answer.body.decode().split(), names.split(), query)
        answer = await self.get("/kv/?limit=1", accept=JSON)
        self.assertEqual(
            [(each["key"], each["value"], each["version"]) for each in answer.json],
            [("a/b", "x", 1)],
        )
        self.assertEqual((await self.get("/kv/?prefix=c", accept=JSON)).json, [])

    async def test_listed_keys_can_be_pasted_into_a_path(self) -> None:
        names = sorted(("a/../b", "./a", "a/.", "a/./../b/..", ".", "..", "a/.b/c..", "c++"))
        await self.client.execute([{"put": name, "value": name} for name in names])
        listed = (await self.get("/kv/")).body.decode().split()
        self.assertIn("a/.b/c..", listed)
        self.assertEqual(
            [(await self.get(urljoin("/kv/", name))).body.decode() for name in listed], names
        )

    async def test_listed_names_can_be_pasted_after_after(self) -> None:
        names = ["a&b", "a&c", "c++", "c++11"]
        for name in names:
            await self.client.execute(
                [{"put": name, "value": ""}, {"enqueue": name, "messages": [""]}]
            )
        for path in ("/kv/", "/queues"):
            pages = [""]
            for _ in range(len(names) + 1):
                line = (await self.get(f"{path}?limit=1&after={pages[-1]}")).body.decode()
                pages.append(line.strip().partition("\t")[0])
            self.assertEqual(pages, ["", "a%26b", "a%26c", "c%2B%2B", "c%2B%2B11", ""], path)

    async def test_a_long_list_comes_in_pieces(self) -> None:
        operations = [{"put": f"{number:05}", "value": ""} for number in range(1_000)]
        for begin in "abc":
            for operation in operations:
                operation["put"] = begin + operation["put"][-5:]
            answer = await self.post("/execute", json.dumps(operations))
            self.assertEqual(answer.status, 200)
        answer = await self.get("/kv/", accept=JSON)
        self.assertEqual(
            [each["key"] for each in answer.json],
            [f"{begin}{number:05}" for begin in "abc" for number in range(1_000)],
        )

    async def test_a_listing_names_the_index_from_which_to_watch(self) -> None:
        await self.client.kv_put("a", "")
        await self.client.kv_put("b", "")
        await self.client.kv_get("a")
        index = str(self.client.read_index)
        self.assertEqual((await self.get("/kv/?prefix=none")).headers["Applied-Index"], index)
        read_page = self.client.kv_page

        async def read_page_and_write(prefix, after, _):
            page = await read_page(prefix, after, 1)
            await self.client.kv_put("a", "changed")
            return page

        with mock.patch.object(self.client, "kv_page", read_page_and_write):
            answer = await self.get("/kv/", accept=JSON)
        self.assertEqual(answer.headers["Applied-Index"], index)
        self.assertEqual([str(each["index"]) for each in answer.json], [index] * 2)

    async def test_operations(self) -> None:
        answer = await self.post(
            "/execute",
            '[{"put": "a", "value": "1"}, {"get": "a"}, '
            '{"enqueue": "q", "messages": ["x"]}, {"dequeue": "q"}]',
        )
        self.assertEqual(
            answer.json,
            [
                {"version": 1},
                {"version": 1, "value": "1"},
                {"ids": [1]},
                {"messages": [{"id": 1, "text": "x"}]},
            ],
        )
        for document, status, code, position in (
            ('{"when": [{"kv": "a", "equals": "2"}], "do": [{"delete": "a"}]}', 409, "CONFLICT", 0),
            ('[{"get": "a"}, {"ack": "9:9"}]', 409, "STALE", 1),
            ('[{"get": ""}]', 400, "MALFORMED", None),
            ("[{}", 400, "MALFORMED", None),
            ("", 400, "MALFORMED", None),
            (b'[{"get": "\xff"}]', 400, "MALFORMED", None),
        ):
            answer = await self.post("/execute", document)
            self.assertEqual(
                (answer.status, answer.json["code"], answer.json.get("position")),
                (status, code, position),
                document,
            )


if __name__ == "__main__":
    unittest.main()
