"""The handover of connections to another protocol's process. tests/zatt has the real process."""

import io
import math
import socket
import unittest
from unittest import mock

from raftnet.node.logs import actionlog
from raftnet.server.network import foreignprotocol
from raftnet.server.network.loop import Loop


class LogTest(unittest.TestCase):
    def test_failed_handovers_do_not_suppress_the_line_about_a_new_process(self):
        self.enterContext(mock.patch.object(actionlog, "_WINDOW_S", math.inf))
        self.enterContext(mock.patch.object(actionlog, "_STOP_WAIT_S", 60.0))
        # A process that is not started keeps no end of the socket pair, like one that has died.
        self.enterContext(
            mock.patch.object(
                foreignprotocol.subprocess,
                "Popen",
                side_effect=[mock.Mock(pid=1), mock.Mock(pid=2)],
            )
        )
        stream, loop, now_ms = io.StringIO(), Loop(), mock.Mock(side_effect=[0, 0, 500, 500])
        self.addCleanup(loop.close)
        log = actionlog.ActionLog("127.0.0.1:5001", stream=stream)
        handover = foreignprotocol.ForeignProtocol(
            foreignprotocol.Foreign("zatt", frozenset(), "unused"), loop, log, now_ms, list
        )
        self.addCleanup(handover.close)
        with socket.socket() as sock:
            for _ in range(5):
                handover._hand_over(sock)
            loop.wait(60)  # only now does the node notice the exit
            handover._hand_over(sock)
        log.stop()
        for text in ("started process 1 ", "Broken pipe", "has exited", "started process 2 "):
            self.assertIn(text, stream.getvalue())


if __name__ == "__main__":
    unittest.main()
