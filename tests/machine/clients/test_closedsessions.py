"""ClosedSessions: found by id, forgotten in the order of time, and small."""

import random
import struct
import tracemalloc
import unittest

from raftnet.machine.clients.closedsessions import ROW, ClosedSessions


class ClosedSessionsTest(unittest.TestCase):
    def test_as_a_plain_list(self):
        """Ids of few different bytes too, which are found at wrong places by chance."""
        source = random.Random(5)
        for size, values in ((16, 256), (2, 4), (1, 256)):
            closed, rows = ClosedSessions(), []
            for now_ms in range(3_000):
                session = (bytes(source.randrange(values) for _ in range(size)) * 16)[:16]
                last = next((row[1] for row in reversed(rows) if row[0] == session), 0)
                self.assertEqual(closed.last(session), last or None)
                if last:
                    closed.reopen(session)
                    rows = [(row[0], 0 if row[0] == session else row[1], row[2]) for row in rows]
                else:
                    rows.append((session, source.choice((1, 7, 2**64 - 1)), now_ms))
                    closed.add(*rows[-1])
                if now_ms % 100 == 99:
                    until_ms = now_ms - source.randrange(300)
                    closed.expire(until_ms, 40)
                    rows = [row for row in rows[:40] if row[2] > until_ms] + rows[40:]
                    self.assertEqual([ROW.unpack(row) for row in closed.rows()], rows)
                    self.assertEqual(
                        (len(closed), closed.first_ms()), (len(rows), rows[0][2] if rows else None)
                    )
            self.assertGreater(len(rows), 3)
            closed.expire(3_000, 3_000)
            self.assertEqual((len(closed), list(closed.rows()), closed.first_ms()), (0, [], None))

    def test_each_takes_few_bytes(self):
        closed = ClosedSessions()
        closed.add(b"first" * 3 + b"!", 1, 0)
        tracemalloc.start()
        try:
            for number in range(50_000):
                closed.add(struct.pack(">QQ", number, 1), 1, 0)
            size, _ = tracemalloc.get_traced_memory()
        finally:
            tracemalloc.stop()
        self.assertLess(size / 50_000, 70)


if __name__ == "__main__":
    unittest.main()
