"""The server's loop notices that its process was paused. The tests step its clock."""

from unittest import mock

from tests.server.network import test_accepting


class PausesTest(test_accepting.AcceptingCase):
    def events_after(self, pause_s: float) -> list[str]:
        """Run one turn of an idle node whose wait ends that much later than it began."""
        server, events = self.server, []
        key = mock.Mock(data=lambda _: events.append("read"))
        ready = [[(key, 1)]]
        clock = self.enterContext(mock.patch("raftnet.server.server.time"))
        clock.monotonic.return_value = server._began

        def select(_timeout_s):
            if not ready:
                return []
            clock.monotonic.return_value += pause_s
            return ready.pop()

        server.replica.state.due_ms = 1_000
        with (
            mock.patch.object(server._loop._selector, "select", select),
            mock.patch.object(server.replica, "resumed", lambda: events.append("resumed")),
            mock.patch.object(server, "_turn", lambda: False),
        ):
            server._serve()
        return events

    def test_a_pause_is_noticed_before_any_frame_is_read(self):
        self.assertEqual(self.events_after(0.3), ["resumed", "read"])

    def test_the_wait_for_a_heartbeat_is_no_pause(self):
        self.assertEqual(self.events_after(0.11), ["read"])
