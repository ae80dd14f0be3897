"""Valid request heads, and those that are refused because a proxy could split them differently."""

import unittest

from raftnet.web.http.heads import CHUNKED, read_head
from raftnet.web.http.limits import Limits
from raftnet.web.http.messages import Problem

LIMITS = Limits(head_bytes_max=1000, headers_max=5)
GET = b"GET / HTTP/1.1\r\nHost: a\r\n"


class Heads(unittest.TestCase):
    """Of whole requests."""

    def assert_refused(self, data: bytes, status: int, words: str = "") -> None:
        with self.assertRaises(Problem) as caught:
            read_head(data, LIMITS)
        self.assertEqual(caught.exception.status, status)
        self.assertIn(words, str(caught.exception))

    def test_a_request(self):
        head = read_head(
            b"POST /a%2Fb?x=1?&y HTTP/1.1\r\nHOST:  a:1 \r\nx-a: 1\r\nX-A:\t2\r\n"
            b"Content-Length: 3\r\n\r\nabc",
            LIMITS,
        )
        self.assertEqual(head.request[:3], ("POST", "/a%2Fb", "x=1?&y"))
        self.assertEqual(
            head.request.headers, {"host": "a:1", "x-a": "1, 2", "content-length": "3"}
        )
        self.assertEqual(
            (head.length, head.keeps, head.is_old, head.expects), (3, True, False, False)
        )
        self.assertEqual(head.end, 79)

    def test_what_of_it_says_how_to_go_on(self):
        for lines, length, keeps, expects in (
            (b"Transfer-Encoding: Chunked\r\n", CHUNKED, True, False),
            (b"Content-Length: 0\r\n", 0, True, False),
            (b"Connection: Close\r\n", 0, False, False),
            (b"Connection: Upgrade, HTTP2-Settings\r\n", 0, True, False),
            (b"Expect: 100-Continue\r\nContent-Length: 1\r\n", 1, True, True),
        ):
            head = read_head(GET + lines + b"\r\n", LIMITS)
            self.assertEqual((head.length, head.keeps, head.expects), (length, keeps, expects))
        for lines, keeps in ((b"", False), (b"Connection: keep-alive\r\n", True)):
            head = read_head(b"GET / HTTP/1.0\r\n" + lines + b"\r\n", LIMITS)
            self.assertEqual((head.keeps, head.is_old), (keeps, True))

    def test_forms_of_the_target(self):
        for target, path, query, host in (
            (b"http://b:2/x?y", "/x", "y", "b:2"),
            (b"HTTP://b?y", "/", "y", "b"),
            ("/ä?ö".encode(), "/%C3%A4", "%C3%B6", "a"),
            (b"/\xff", "/%FF", "", "a"),
            (b"//x", "//x", "", "a"),
        ):
            request = read_head(b"GET %s HTTP/1.1\r\nHost: a\r\n\r\n" % target, LIMITS).request
            self.assertEqual(
                (request.path, request.query, request.headers["host"]), (path, query, host)
            )
        head = read_head(b"OPTIONS * HTTP/1.1\r\nHost: a\r\n\r\n", LIMITS)
        self.assertEqual(head.request.path, "*")
        for target in (b"x", b"*", b"ftp://a/", b"a:80", b""):
            self.assert_refused(b"GET %s HTTP/1.1\r\nHost: a\r\n\r\n" % target, 400, "slash")

    def test_typed_by_hand(self):
        head = read_head(b"GET /x HTTP/1.0\nA: b\n\nrest\r\n\r\n", LIMITS)
        self.assertEqual(
            (head.request.path, head.request.headers, head.end), ("/x", {"a": "b"}, 22)
        )

    def test_two_readers_could_differ(self):
        for lines, words in (
            (b"Content-Length: 1\r\nTransfer-Encoding: chunked\r\n", "send only one"),
            (b"Content-Length: 1\r\nContent-Length: 1\r\n", "twice"),
            (b"Host: b\r\n", "twice"),
            (b"Content-Length: +1\r\n", "must be a number"),
            (b"Content-Length: 1, 1\r\n", "must be a number"),
            (b"Content-Length: \r\n", "must be a number"),
            (b"Content-Length: \xb2\r\n", "must be a number"),
            (b"Content-Length : 1\r\n", "colon"),
            (b" Content-Length: 1\r\n", "colon"),
            (b"X: a\r\n folded\r\n", "colon"),
            (b"X\r\n", "colon"),
            (b": x\r\n", "colon"),
            (b"X: a\rY: b\r\n", "CR LF"),
            (b"X: a\nY: b\r\n", "CR LF"),
            (b"X: \0\r\n", "CR LF"),
        ):
            self.assert_refused(GET + lines + b"\r\n", 400, words)
        self.assert_refused(b"GET / HTTP/1.1\r\n\r\n", 400, "Host")
        self.assert_refused(b"GET / HTTP/1.0\r\nTransfer-Encoding: chunked\r\n\r\n", 400, "1.0")
        self.assert_refused(b"GET / HTTP/1.0\nA: b\r\n\n", 400, "CR LF")
        self.assert_refused(GET + b"Transfer-Encoding: gzip, chunked\r\n\r\n", 501)
        self.assert_refused(GET + b"Expect: more\r\n\r\n", 417)

    def test_no_request_of_http(self):
        frame = b"\0\0\0\x0c" + bytes(12)
        for data, status, words in (
            (b"\x16\x03\x01\x02", 400, "serves plain HTTP"),
            (frame, 400, "not an HTTP request"),
            (b"hello world\r\n\r\n", 400, "not an HTTP request"),
            (b"SSH-2.0-x\r\n\r\n", 400, "HTTP"),
            (b"GET /\r\n\r\n", 400, "first line"),
            (b"GET / HTTP\r\n\r\n", 400, "first line"),
            (b"GET  / HTTP/1.1\r\n\r\n", 400, "first line"),
            (b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", 505, "HTTP/2.0 is not supported"),
        ):
            self.assert_refused(data, status, words)
        for data in (b"G", b"GET", b"GET /", GET, b"PRI * HTTP/2.0\r\n"):
            self.assertIsNone(read_head(data, LIMITS))

    def test_limits(self):
        long = b"x" * 1001
        for data, status in (
            (b"GET /" + long, 414),
            (GET + b"X: " + long, 431),
            (GET + b"X: y\r\n" * 5, 431),
        ):
            self.assert_refused(data + b"\r\n\r\n", status)
        self.assertIsNotNone(read_head(GET + b"X: y\r\n" * 4 + b"\r\n", LIMITS))


if __name__ == "__main__":
    unittest.main()
