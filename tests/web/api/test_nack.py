"""When a message returns after a nack over HTTP."""

import unittest

from tests.web.api.asking import ApiCase


class NackTest(ApiCase):
    async def test_a_nack_without_a_delay_waits_for_the_backoff(self):
        queue = self.client.queue("jobs")
        await queue.configure(backoff="10m")
        for query in ("", "?delay=backoff", "?delay=0"):
            await queue.enqueue(query)
        for message in await queue.lease(60, 3):
            response = await self.post(f"/nack/{message.receipt}{message.text}")
            self.assertEqual(response.status, 204)
        self.assertEqual([message.text for message in await queue.peek(3)], ["?delay=0"])
        self.assertEqual((await queue.describe()).delayed, 2)


if __name__ == "__main__":
    unittest.main()
