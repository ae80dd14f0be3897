"""The routes that list, search, cancel and promote single messages, on a real node."""

from tests.web.nodes import NodesCase, start_cluster

JSON = {"accept": "application/json"}


def setUpModule():
    start_cluster(1)


class MessagesCase(NodesCase):
    """Gives each test a queue of its own."""

    async def asyncSetUp(self):
        await super().asyncSetUp()
        self.name = self._testMethodName
        self.queue, self.path = self.client.queue(self.name), f"/queues/{self.name}"

    async def states(self):
        _, page = await self.queue.inspect(2000, state="all")
        return {message.id: message.state for message in page}


class ChangeTest(MessagesCase):
    async def test_cancel_and_promote(self):
        a, b, c, d = await self.queue.enqueue_batch(["a", "b", "c", "d"], delay_s=3600)
        found = await self.post(f"{self.path}/cancel?ids={b},{a},{b}")
        self.assertEqual((found.status, found.body.decode()),
                         (200, f"{b} cancelled\n{a} cancelled\n"))
        found = await self.post(f"{self.path}/promote?ids={c}", **JSON)
        self.assertEqual((found.status, found.json),
                         (200, {"outcomes": [{"id": c, "outcome": "promoted"}]}))
        self.assertEqual(await self.states(), {c: "ready", d: "delayed"})

    async def test_a_partial_failure_has_all_outcomes(self):
        a, b = await self.queue.enqueue_batch(["a", "b"])
        await self.queue.lease(600)
        for verb, words in (("promote", ["leased", "ready", "unknown"]),
                            ("cancel", ["leased", "cancelled", "unknown"])):
            found = await self.post(f"{self.path}/{verb}?ids={a},{b},{b + 1}")
            self.assertEqual((found.status, found.json["code"]), (409, "WRONG_STATE"))
            self.assertEqual(found.json["outcomes"], [
                {"id": number, "outcome": word} for number, word in zip((a, b, b + 1), words)])
        self.assertEqual(found.detail, f"message {a} is leased, message {b + 1} is not in this "
                         "queue; 1 of 3 cancelled")
        self.assertEqual(await self.states(), {a: "leased"})

    async def test_an_idempotency_key_repeats_the_reply_only_for_the_same_ids(self):
        a, b = await self.queue.enqueue_batch(["a", "b"])
        for number in (a, a, b):
            found = await self.post(f"{self.path}/cancel?ids={number}", idempotency_key="k")
            self.assertEqual(found.body.decode(), f"{number} cancelled\n")
        self.assertEqual(await self.states(), {})
