"""`PUT /queues/QUEUE` accepts every setting under each of its names."""

import json
from typing import Any

from raftnet.client.values.settings import NAMES
from raftnet.errors import RefusedError
from raftnet.web.api.schemas import COMPONENTS
from tests.web.api.asking import Answered, ApiCase

# The option of `configure`: values to send, and the field and value of the response.
SETTINGS: dict[str, tuple[list[Any], str, Any]] = {
    "dead-letter": (["failed"], "dead_letter", "failed"),
    "delivery-limit": ([5], "delivery_limit", 5),
    "ttl": ([5400, "5400", "1h30m"], "ttl_ms", 5_400_000),
    "max-messages": ([1000], "messages_max", 1000),
    "max-bytes": ([2**26, "64M"], "bytes_max", 2**26),
    "overflow": (["dead-letter", "dead_letter"], "overflow", "dead_letter"),
    "dedup-window": ([600, "10m"], "dedup_window_ms", 600_000),
    "backoff": ([1.001, "1s1ms"], "backoff_ms", 1001),
    "backoff-max": ([120, "2m"], "backoff_max_ms", 120_000),
    "expired": (["drop"], "expired", "drop"),
    "group-limit": ([3], "group_limit", 3),
    "max-leased": ([4], "leased_max", 4),
    "rate": ([0.5, "0.5", "30/m"], "rate_per_day", 43_200),
    "paused": ([True, "yes", 1], "paused", True),
}


class SettingsTest(ApiCase):
    """Responses always use the field names."""

    async def configure(self, queue: str, settings: dict[str, Any]) -> Answered:
        return await self.put(f"/queues/{queue}", json.dumps(settings))

    async def settings(self, queue: str) -> dict[str, Any]:
        return (await self.get(f"/queues/{queue}", accept="application/json")).json["settings"]

    async def test_each_spelling_of_each_setting(self) -> None:
        self.assertEqual([option.replace("-", "_") for option in SETTINGS], list(NAMES))
        documented = {
            name
            for spelling in COMPONENTS["GivenSettings"]["anyOf"]
            for name in spelling["properties"]
        }
        defaults = await self.settings("unused")
        for option, (values, field, stored) in SETTINGS.items():
            self.assertNotEqual(defaults[field], stored)
            cases = [
                (name, value) for name in (option, option.replace("-", "_")) for value in values
            ]
            for number, (name, value) in enumerate([*cases, (field, stored)]):
                with self.subTest(name=name, value=value):
                    queue = f"{option}{number}"
                    self.assertIn(name, documented)
                    self.assertEqual(
                        (await self.configure(queue, {name: value})).json, {field: stored}
                    )
                    self.assertEqual((await self.settings(queue))[field], stored)

    async def test_the_settings_of_a_response_can_be_sent_back(self) -> None:
        await self.configure("changed", {field: value for _, field, value in SETTINGS.values()})
        for queue in ("changed", "unused", "unused.dead"):
            with self.subTest(queue):
                settings = await self.settings(queue)
                self.assertEqual((await self.configure(queue, settings)).json, settings)
                self.assertEqual(await self.settings(queue), settings)

    async def test_an_escaped_dead_letter_name_keeps_its_bytes(self) -> None:
        await self.configure("jobs", {"dead_letter": "\udcff"})
        for queue, row in (("jobs", b"\xff"), ("%FE", b"\xfe.dead (default)")):
            answer = await self.configure(queue, await self.settings(queue))
            self.assertEqual(answer.status, 200)
            self.assertIn(b"\ndead-letter\t%b\n" % row, (await self.get(f"/queues/{queue}")).body)
        await self.configure("jobs", {"dead_letter": "a\\xff"})  # not the current name
        self.assertIn(b"\ndead-letter\ta\\xff\n", (await self.get("/queues/jobs")).body)

    async def test_two_spellings_of_one_setting_are_refused(self) -> None:
        for first, second in (
            ("ttl", "ttl_ms"),
            ("max-messages", "max_messages"),
            ("max-bytes", "bytes_max"),
        ):
            answer = await self.configure("jobs", {first: 1, second: 1})
            self.assertEqual(answer.status, 400)
            self.assertIn("twice", answer.detail)

    async def test_a_field_in_milliseconds_needs_a_number(self) -> None:
        for value in ("5m", -1, True, None, 10**400):
            answer = await self.configure("jobs", {"ttl_ms": value})
            self.assertEqual(answer.status, 400)
            self.assertIn("ttl_ms must be a number of milliseconds, not ", answer.detail)


class TransactionTest(ApiCase):
    """The operation `configure` of a transaction."""

    async def execute(self, *operations: dict, when: tuple = ()) -> Answered:
        return await self.post("/execute", json.dumps({"when": when, "do": operations}))

    async def describe(self, queue: str) -> dict[str, Any]:
        return (await self.get(f"/queues/{queue}", accept="application/json")).json

    async def test_it_accepts_each_spelling_of_each_setting(self) -> None:
        expected = {field: value for _, field, value in SETTINGS.values()}
        options = {option: values[-1] for option, (values, _, _) in SETTINGS.items()}
        arguments = {option.replace("-", "_"): value for option, value in options.items()}
        for queue, settings in (("a", options), ("b", arguments), ("c", expected)):
            found = await self.execute({"configure": queue, "settings": settings})
            self.assertEqual(found.json, [{"configured": True}])
            self.assertEqual((await self.describe(queue))["settings"], expected)
        again = await self.client.execute([{"configure": "a", "settings": arguments}])
        self.assertIs(again[0], True)

    async def test_a_failed_transaction_changes_no_setting(self) -> None:
        await self.client.queue("old").configure(ttl=60)
        await self.client.queue("old").enqueue_many(["a", "b"])
        for queue in ("old", "new"):
            before = await self.describe(queue)
            step = {"configure": queue, "settings": {"max_messages": 1, "ttl": 9, "group_limit": 2}}
            for found, code in (
                (await self.execute(step, when=({"kv": "k", "present": True},)), "CONFLICT"),
                (await self.execute(step, {"ack": "99:1"}), "STALE"),
                (await self.execute(step, {"enqueue": queue, "messages": ["x", "y"]}), "FULL"),
            ):
                self.assertEqual((found.status, found.json["code"]), (409, code))
                self.assertEqual(await self.describe(queue), before)

    async def test_bad_settings_are_refused(self) -> None:
        first = {"put": "k", "value": "v"}
        for settings, status, text in (
            ([], 400, 'operation 2: "settings" must be an object'),
            ({}, 400, "operation 2: configure requires at least one"),
            ({"size": 1}, 400, "operation 2: unknown setting 'size'"),
            ({"ttl": 1, "ttl_ms": 1}, 400, 'operation 2: "ttl" is given twice'),
            ({"ttl": 4 * 10**8}, 400, "the maximum time to live"),
            ({"dead-letter": "q"}, 422, "operation 2: a queue cannot send dead letters to"),
            *(
                ({name: value}, 400, "operation 2: ")
                for name in NAMES
                for value in (-1, 2 if name == "paused" else True, [], {})
            ),
        ):
            found = await self.execute(first, {"configure": "q", "settings": settings})
            self.assertEqual(found.status, status, settings)
            self.assertIn(text, found.detail)
        twice = '[{"configure": "q", "settings": {"ttl": 1, "ttl": 2}}]'
        self.assertIn('"ttl" appears twice', (await self.post("/execute", twice)).detail)
        with self.assertRaisesRegex(RefusedError, "own dead-letter queue: name a different queue"):
            await self.client.execute([first, {"configure": "q", "settings": {"dead_letter": "q"}}])
        self.assertIsNone(await self.client.kv_get("k"))
        self.assertFalse((await self.describe("q"))["configured"])
