"""Whose pages may ask, and under which names."""

import unittest

from raftnet.web.auth.crosssite import Guard
from raftnet.web.http.messages import Problem, Request

HERE = Guard(True, ["Queue.example.com"])
ABROAD = Guard(False, ["queue.example.com"])


class Guards(unittest.TestCase):
    """By the headers that browsers send."""

    def allows(self, guard: Guard, method: str = "POST", **headers: str) -> bool:
        """Whether it lets that request pass; what it says otherwise has something to do in it."""
        names = {name.replace("_", "-"): value for name, value in headers.items()}
        try:
            guard.check(Request(method, "/", "", names))
        except Problem as problem:
            self.assertEqual(problem.status, 403)
            self.assertRegex(str(problem), "--allowed-host|load the page from|follow a link")
            return False
        return True

    def test_names_of_this_machine(self):
        for host in (
            "localhost",
            "localhost:1",
            "LOCALHOST:8080",
            "127.0.0.1:9",
            "127.1.2.3",
            "[::1]:8080",
            "[::1]",
            "localhost.",
            "queue.example.com:443",
            "",
        ):
            self.assertTrue(self.allows(HERE, host=host), host)
        for host in (
            "evil.com",
            "evil.com:8080",
            "localhost.evil.com",
            "127.0.0.1.evil.com",
            "10.0.0.1",
            "[::2]",
            "evil.com]",
            "x@localhost",
        ):
            self.assertFalse(self.allows(HERE, host=host), host)
            self.assertFalse(self.allows(HERE, "GET", host=host), host)
            self.assertTrue(self.allows(ABROAD, host=host), host)

    def test_pages_of_others(self):
        """docker -p and ssh -L change the port, a proxy the scheme."""
        for guard, host, origin, allowed in (
            (HERE, "localhost:8080", "http://localhost:9000", True),
            (HERE, "localhost:8080", "http://127.0.0.1", True),
            (HERE, "localhost:8080", "https://queue.example.com", True),
            (HERE, "localhost:8080", "http://evil.com", False),
            (HERE, "localhost:8080", "http://localhost.evil.com", False),
            (HERE, "localhost:8080", "null", False),
            (HERE, "localhost:8080", "", False),
            (ABROAD, "10.0.0.1:8080", "http://10.0.0.1:9000", True),
            (ABROAD, "10.0.0.1:8080", "https://queue.example.com", True),
            (ABROAD, "localhost:8080", "http://localhost:8080", True),  # docker -p
            (ABROAD, "10.0.0.1:8080", "http://localhost:8080", False),
            (ABROAD, "10.0.0.1:8080", "http://10.0.0.2:8080", False),
            (ABROAD, "10.0.0.1:8080", "null", False),
            (ABROAD, "", "null", False),
        ):
            with self.subTest(host=host, origin=origin):
                self.assertEqual(self.allows(guard, host=host, origin=origin), allowed)

    def test_an_origin_must_be_well_formed(self):
        for origin in (
            "http://localhost:80/path",
            "http://localhost:80@example.com",
            "http://localhost:1, http://example.com",
            "http://[::1]example.com",
            "://localhost",
            "http://localhost:port",
            "http:// localhost",
        ):
            self.assertFalse(self.allows(HERE, host="localhost", origin=origin), origin)
        for origin in ("http://[::1]:3000", "capacitor://localhost", "HTTP://LocalHost."):
            self.assertTrue(self.allows(HERE, host="localhost", origin=origin), origin)

    def test_links_of_others(self):
        for guard in (HERE, ABROAD):
            for method, site, mode, allowed in (
                ("GET", "cross-site", "navigate", True),
                ("GET", "cross-site", "cors", False),
                ("GET", "cross-site", "no-cors", False),
                ("POST", "cross-site", "navigate", False),
                ("POST", "same-origin", "cors", True),
                ("GET", "none", "navigate", True),
            ):
                with self.subTest(method=method, site=site, mode=mode):
                    self.assertEqual(
                        allowed,
                        self.allows(
                            guard,
                            method,
                            host="localhost",
                            sec_fetch_site=site,
                            sec_fetch_mode=mode,
                        ),
                    )

    def test_with_tokens_only_the_dashboard_may_use_the_login(self):
        guard = Guard(False, ["app.example.org"], has_tokens=True)
        own, port, app = "https://queue:8080", "https://queue:9000", "https://app.example.org"
        for method, scheme, origin, site, allowed in (
            ("POST", "Basic", own, "same-origin", True),
            ("POST", "Basic", own, None, True),
            ("POST", "Basic", None, None, True),
            ("POST", "Bearer", None, None, True),
            ("POST", "Basic", port, "same-site", False),
            ("POST", "Basic", port, None, False),
            ("GET", "Basic", port, "same-site", False),
            ("GET", "bAsIc", port, None, False),
            ("GET", "Basic", None, "same-site", False),
            ("POST", "Basic", None, "none", False),
            ("GET", "Basic", app, "cross-site", False),
            ("PUT", "Basic", app, None, False),
            ("POST", "Bearer", port, "same-site", False),
            ("POST", "Bearer", None, "cross-site", False),
            ("GET", "Bearer", port, "same-site", True),
            ("POST", "Bearer", app, "cross-site", True),
            ("OPTIONS", None, app, "cross-site", True),
            ("GET", "Bearer", "https://example.com", "cross-site", False),
        ):
            headers = {
                "authorization": scheme and f"{scheme} x",
                "origin": origin,
                "sec_fetch_site": site,
            }
            with self.subTest(method=method, **headers):
                self.assertEqual(
                    allowed,
                    self.allows(
                        guard,
                        method,
                        host="queue:8080",
                        **{name: value for name, value in headers.items() if value},
                    ),
                )
        self.assertTrue(
            self.allows(
                guard,
                "GET",
                host="queue",
                authorization="Basic x",
                sec_fetch_site="cross-site",
                sec_fetch_mode="navigate",
            )
        )


if __name__ == "__main__":
    unittest.main()
