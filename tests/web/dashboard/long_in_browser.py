"""The page in a real browser, as its reader sees and uses it.

`python3 -m unittest tests.web.dashboard.long_in_browser`; .ci/run does that. Not found by the
suite: a browser takes long to start. Response times are reported to .ci/measure.
"""

import http.server
import os
import threading
import time
import unittest
from urllib.parse import quote

from raftnet.wire.reservedkeys import OwnKey
from tests.support import forks, timelimits
from tests.web.dashboard.browser import MISSING, PROGRAM, Browser
from tests.web.dashboard.whole import Whole
from tests.web.secured import Secured

setUpModule = forks.instead_of_starts

THERE_S = 1.0  # until the page is there
SHOWN_S = 2.0  # until a new leader is shown
TRIES = 5
LOOKED_S = 12.0  # the page asks more seldom when nothing happens
LISTED_S = 0.5  # until a page of MANY queues is there
MANY = 10_000
MARKUP = "<img src=x onerror=alert(1)><b>x</b>"
HEADLINE = "document.querySelector('.sentence h1')?.innerText"


@unittest.skipIf(PROGRAM is None, MISSING)
class PageTest(unittest.TestCase):
    """One cluster and one browser for all; each test has a tab."""

    @classmethod
    def setUpClass(cls):
        cls.whole = cls.enterClassContext(Whole(3))
        cls.browser = cls.enterClassContext(Browser())

    def setUp(self):
        self.page = self.open()

    def open(self, path: str = "", window: bool = False):
        page = self.browser.open(f"{self.whole.url}#/{path}", window=window)
        self.addCleanup(page.close)
        page.wait("document.querySelector('main h1')")
        return page

    def go(self, path: str) -> None:
        self.page.run(f"location.hash = '#/{path}'")

    def tearDown(self):
        self.assertEqual(self.page.errors, [])
        self.assertEqual(
            self.page.run("document.querySelectorAll('main img, main script').length"), 0
        )

    @timelimits.only_measured
    def test_it_is_there_in_a_second(self):
        took = []
        for _ in range(TRIES):
            began = time.monotonic()
            self.page.go(self.whole.url + f"?{began}")
            self.page.wait(HEADLINE)
            took.append(time.monotonic() - began)
        timelimits.at_most(f"dashboard: load, best of {TRIES}", min(took), THERE_S, "s")

    def test_a_life_of_a_message(self):
        client, page = self.whole.client, self.page
        client.queue("bills").configure(delivery_limit=1)
        self.go("queues")
        page.type("form input[name=queue]", "bills ")
        page.press("Enter")
        page.type("textarea[name=message]", f"pay {MARKUP}")
        page.click("text=Enqueue")
        page.sees("Enqueued message")
        page.wait("document.querySelector('.figures .name, .figures dd').innerText === '1'")
        (message,) = client.queue("bills").lease(3_600)
        message.nack(0, reason=f"ValueError: {MARKUP}")
        page.click(".tab-dead")
        page.sees(f"ValueError: {MARKUP}")
        page.sees(f"pay {MARKUP}")
        self.assertEqual(client.queue("bills").size().messages, 0)
        page.click("text=Retry now")
        page.sees("back to its queue.")
        page.sees("No dead letters. Messages that fail too often appear here.")
        self.assertEqual(client.queue("bills").peek()[0].text, f"pay {MARKUP}")

        client.queue("bills").enqueue("another")
        page.click("text=Purge messages")
        page.wait("document.querySelector('dialog[open] input')")
        self.assertTrue(page.run("document.querySelector('dialog button.danger').disabled"))
        page.type("dialog input", "bill")
        page.press("Enter")
        self.assertEqual(client.queue("bills").size().messages, 2)
        page.type("dialog input", "bills")
        page.click("text=Purge 2")
        page.sees("Deleted 2 messages.")
        self.assertEqual(client.queue("bills").size().messages, 0)

    def test_groups_and_limits_appear_only_where_they_are_used(self):
        queue, page = self.whole.client.queue("grouped"), self.page
        queue.enqueue("plain")
        self.go("queues/grouped")
        page.sees("plain")
        self.assertNotRegex(
            page.run("document.querySelector('main').innerText"),
            "behind|groups|Limits|Subscribers|Topics|Schedules",
        )
        queue.configure(max_leased=1)
        queue.enqueue_many(["1", "2", "3"], group=MARKUP)
        queue.lease(3_600)
        page.sees("Limits: max-leased 1. The max-leased limit is holding back ready messages.")
        page.click("text=Behind 2")
        page.sees(MARKUP)
        page.click("text=Purge messages")
        page.sees("Purge 3 messages?")
        page.click("dialog button[type=button]")
        self.go("queues")
        page.click("text=Behind")
        page.wait("document.querySelector('.queues tbody .behind').innerText === '2'")

    def test_from_a_topic_to_a_subscriber_with_a_late_schedule(self):
        queue, page = self.whole.client.queue(f"subscriber {MARKUP}"), self.page
        queue.subscribe("news")
        queue.configure(max_messages=1)
        queue.schedule(MARKUP, "x", every_s=1)
        self.addCleanup(queue.unschedule, MARKUP)
        self.go("queues/news")
        page.sees("This is a topic")
        page.click(".links a")
        page.wait("document.querySelector('.links a')?.innerText === 'news'")
        page.sees("every 1s")
        page.sees(" s late)", 60)

    def test_odd_names(self):
        client, page = self.whole.client, self.page
        for name in ("a/b.dead", "two\nlines", "🎉 \udcff", "ü" * 127 + "x"):
            client.queue(name).enqueue_batch(["x", "y"])
            self.go("queues/" + quote(os.fsencode(name), ""))
            page.wait("document.querySelector('.figures dd')?.innerText === '2'")
            page.run(
                "[...document.querySelectorAll('button')].find("
                "each => each.innerText === 'Purge messages').click()"
            )
            shown = page.wait("document.querySelector('dialog .exact')?.innerText")
            self.assertEqual(shown, page.run("document.querySelector('h1').textContent"))
            page.type("dialog input", shown)
            page.press("Enter")
            page.wait("document.querySelector('.figures dd')?.innerText === '0'")
            self.assertEqual(client.queue(name).size().messages, 0)
        self.go("queues/..")
        page.sees('Browsers cannot request the name ".."')

    def test_pressed_twice_it_is_sent_once(self):
        self.go("queues/twice")
        self.page.type("textarea[name=message]", "x")
        self.page.wait("document.querySelector('button.main:enabled')")
        self.page.run("for (const _ of '12') document.querySelector('button.main').click()")
        self.page.sees("Enqueued message")
        self.assertEqual(self.whole.client.queue("twice").size().messages, 1)

    def test_what_comes_beside_it_leaves_a_field_alone(self):
        self.assertTrue(
            self.page.run("""import('./page/dom.js').then(({draw, h}) => {
            const box = document.createElement('div'), find = () => box.querySelector('input');
            const form = () => h('form', {}, h('input', {}));
            draw(box, h('p', {}), form(), h('p', {key: 1}));
            const input = find();
            draw(box, h('div', {}), h('p', {key: 1}), form(), 'text');
            return input === find() && box.innerHTML ===
                '<div></div><p></p><form><input></form>text';
        })""")
        )

    def test_a_queue_moves_and_is_found(self):
        client, page = self.whole.client, self.page
        for name in ("slow", "fast", MARKUP):
            client.queue(name).enqueue("x")
        row = f"""[...document.querySelectorAll('.queues tbody tr')].find(
                  each => each.innerText.startsWith({MARKUP!r}))"""
        page.wait(row)
        client.queue(MARKUP).enqueue_many(["x"] * 41)
        page.wait(f"{row}.querySelector('.ready').innerText === '42'")
        page.press("/")
        for key in "fas":
            page.press(key)
        page.wait("document.querySelectorAll('.queues tbody tr').length === 1")
        page.press("Enter")
        page.wait("document.querySelector('h1')?.innerText === 'fast'")
        page.run("document.activeElement.blur()")
        page.press("Escape")
        page.wait("location.hash === '#/queues'")

    def test_a_key(self):
        client, page = self.whole.client, self.page
        client.kv_put("settings/colour", "blue")
        self.go("keys")
        page.click("text=settings/")
        page.click(".tree a[href$='colour']")
        page.wait("document.querySelector('textarea.value')?.value === 'blue'")
        page.type("textarea.value", "green")
        page.click("text=Save")
        page.sees("Saved: version")
        self.assertEqual(client.kv_get("settings/colour").text, "green")
        page.type("textarea.value", "red")
        theirs = client.kv_put("settings/colour", MARKUP)
        page.wait(f"document.querySelector('.conflict')?.innerText.includes('{MARKUP}')")
        self.assertTrue(
            page.run(
                "[...document.querySelectorAll('button')]"
                ".find(b => b.innerText === 'Save').disabled"
            )
        )
        page.click("text=Keep mine")
        page.click("text=Save")
        page.wait(
            "[...document.querySelectorAll('.notice')].some(each => "
            f"Number(each.innerText.match(/^Saved: version (\\d+)/)?.[1]) > {theirs})"
        )
        self.assertEqual(client.kv_get("settings/colour").text, "red")
        leader = self.whole.cluster.leader().address
        follower = next(address for address in self.whole.cluster.addresses if address != leader)
        page.run(f"""(select => {{ select.value = {follower!r};
                     select.dispatchEvent(new Event('change')); }})(
                     document.querySelector('.editor select'))""")
        page.wait("document.querySelector('textarea.value')?.readOnly")
        page.wait("document.querySelector('textarea.value').value === 'red'")

    def test_a_key_that_was_saved_and_deleted_can_be_created_empty(self):
        client, page = self.whole.client, self.page
        client.kv_put("motto", "old")
        self.go("keys//motto")
        page.wait("document.querySelector('textarea.value')?.value === 'old'")
        page.type("textarea.value", "new")
        page.click("text=Save")
        page.sees("Saved: version")
        deleted = client.kv_get("motto").version
        client.kv_delete("motto")
        page.wait("document.querySelector('textarea.value').value === ''")
        page.click("text=Save")
        page.wait(
            "[...document.querySelectorAll('.notice')].some(each => "
            f"Number(each.innerText.match(/^Saved: version (\\d+)/)?.[1]) > {deleted})"
        )
        self.assertEqual(client.kv_get("motto").text, "")
        page.errors = [error for error in page.errors if "status of 404" not in error]

    def test_looking_changes_nothing(self):
        client = self.whole.client
        client.queue("looked.at").enqueue_many(["x", "y"])
        client.queue("looked.at").lease(600)
        client.kv_put("looked/at", "x")
        before = client.leader_status()
        pages = [
            self.open(path, window=True)
            for path in (
                "",
                "queues",
                "queues/looked.at",
                "cluster",
                "log",
                "keys/looked%2F/looked%2Fat",
            )
        ]
        time.sleep(LOOKED_S)
        for page in pages:
            self.assertFalse(page.run("document.hidden"), "a hidden page asks nothing")
            page.wait("!document.body.innerText.includes('Loading')")
        after = client.leader_status()
        _, entries = self.whole.ask(f"log?from={before.last_index}")
        self.assertEqual(entries[0]["index"], before.last_index)
        # While a lease runs, the leader saves its time now and then.
        written = [entry for entry in entries[1:] if entry["command"] != "time"]
        # Each new leader appends one entry.
        self.assertLessEqual(len(written), after.term - before.term, written)
        timelimits.at_most("dashboard: elections while it is open", after.term - before.term, 0)

    def test_a_phone_shows_all_views_in_readable_text(self):
        self.page.resize(320, 700)
        links = self.page.run("""[...document.querySelectorAll('#bar nav a')].map(link => [
            parseFloat(getComputedStyle(link).fontSize), link.getBoundingClientRect().right])""")
        self.assertEqual(len(links), 8)
        self.assertGreaterEqual(min(size for size, _ in links), 14)
        self.assertLessEqual(max(right for _, right in links), 320)

    def test_many_tabs(self):
        pages = [self.open("queues") for _ in range(8)]
        for page in pages:
            page.call("Page.bringToFront")  # the others are hidden, and draw nothing
            page.wait("document.querySelector('.state.live')")
            page.wait("document.querySelector('.total')")

    def test_another_leader(self):
        page, cluster = self.page, self.whole.cluster
        healthy = "/All is well|The cluster itself is healthy/.test(document.body.innerText)"
        page.wait(healthy)  # earlier tests may have left a backlog
        old = cluster.leader()
        old.kill()
        began = time.monotonic()
        try:
            page.wait(
                f"{HEADLINE} === '{old.address} is unreachable. "
                "The cluster is still serving.' && "
                "document.querySelector('.tile.leads') && "
                f"!document.querySelector('.tile.leads').innerText.includes('{old.address}')"
            )
            took = time.monotonic() - began
            page.sees(" became leader in term ")
        finally:
            old.start()
            cluster.wait_settled()
        timelimits.at_most("dashboard: a new leader is shown", took, SHOWN_S, "s")
        page.wait(healthy)
        self.go("cluster")
        page.sees("without a leader")
        page.sees(f"{old.address} is back after ")

    def test_the_web_process_is_away(self):
        page, whole = self.page, self.whole
        self.go("queues/away")
        page.wait("document.querySelector('button.main:enabled')")
        whole.web.kill()
        page.sees("Stale since")
        page.sees("No updates since")
        page.sees("reconnecting")
        self.assertTrue(page.run("document.documentElement.classList.contains('stale')"))
        self.assertTrue(page.run("document.querySelector('button.main').disabled"))
        whole.web.start()
        page.wait(
            "document.querySelector('.state.live') && document.querySelector('button.main:enabled')"
        )
        # What the browser itself says of connections that it did not get.
        page.errors = [error for error in page.errors if "ERR_" not in error]


@unittest.skipIf(PROGRAM is None, MISSING)
class ManyQueuesTest(unittest.TestCase):
    """More than fit on a page."""

    def test_they_are_listed_soon(self):
        with Whole(1) as whole, Browser() as browser:
            client = whole.client
            for start in range(0, MANY, 1_000):
                client.execute(
                    [
                        {"enqueue": f"queue {number:05}", "messages": ["x"]}
                        for number in range(start, start + 1_000)
                    ]
                )
            page = browser.open(f"{whole.url}#/queues")
            page.sees("10,000 queues")
            took = []
            for text in ("04", "1234", "9", "99", "999"):
                began = time.monotonic()
                page.type("#search", text)
                page.wait(
                    "[...document.querySelectorAll('.queues tbody tr')].every("
                    f"each => each.innerText.includes('{text}')) && "
                    "document.querySelector('.total').innerText !== '10,000 queues'"
                )
                took.append(time.monotonic() - began)
            timelimits.at_most(
                f"dashboard: search in {MANY} queues, best of {len(took)}", min(took), LISTED_S, "s"
            )
            page.run(
                "document.querySelector('#search').value = ''; "
                "document.querySelector('#search').dispatchEvent(new Event('input'))"
            )
            page.sees("1 to 100")
            page.click("text=Next")
            page.sees("101 to 200")
            self.assertEqual(page.errors, [])


@unittest.skipIf(PROGRAM is None, MISSING)
class ReadOnlyTest(unittest.TestCase):
    """`raftnet web --read-only`."""

    def test_nothing_can_be_changed(self):
        with Whole(1, "--read-only") as whole, Browser() as browser:
            whole.client.queue("jobs").enqueue("x")
            page = browser.open(f"{whole.url}#/queues/jobs")
            page.sees("This dashboard is read-only.")
            page.sees("1 to 1 of 1")
            self.assertEqual(
                page.run(
                    "document.querySelectorAll("
                    "'.danger:enabled, .main:enabled, textarea:enabled').length"
                ),
                0,
            )
            for method, path in (
                ("POST", "queues/jobs"),
                ("PUT", "kv/a"),
                ("DELETE", "kv/a"),
                ("POST", "queues/jobs/take"),
                ("POST", "execute"),
            ):
                status, found = whole.ask(path, method, b"x")
                self.assertEqual(status, 403, found)
            self.assertEqual(whole.client.queue("jobs").size().messages, 1)
            page.run(f"location.hash = '{_waiting_job(whole.client)}'")
            page.wait("document.querySelector('.send-events button')?.disabled")


@unittest.skipIf(PROGRAM is None, MISSING)
class SecuredTest(unittest.TestCase):
    """HTTPS and tokens. The browser trusts the key of this one certificate."""

    @classmethod
    def setUpClass(cls):
        cls.web = cls.enterClassContext(Secured(1, "--allowed-host", "localhost"))

    def setUp(self):
        self.page = self.enterContext(
            Browser(
                self.web.trusting_flag(),
                "--host-resolver-rules=MAP localhost 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
            )
        ).open()

    def send(self, text):
        self.page.type("textarea[name=message]", text)
        self.page.click("text=Enqueue")

    def other_page(self, host):
        """Go to a page of another origin."""
        server = self.enterContext(http.server.ThreadingHTTPServer(("127.0.0.1", 0), _Blank))
        threading.Thread(target=server.serve_forever).start()
        self.addCleanup(server.shutdown)
        self.page.go(f"http://{host}:{server.server_port}/")
        self.page.sees("another page")

    def test_the_live_view_until_the_token_is_revoked(self):
        page, root = self.page, self.web.root
        page.watch_network()
        page.log_in(f"{self.web.url}/#/queues/jobs", self.web.token("writer"))
        page.sees("live, ")
        page.sees("writer (write)")
        self.assertTrue(page.run("isSecureContext && !!window.SharedWorker"))
        self.assertFalse([each for each in page.requests if each.endswith("/stream")])
        self.send("from the page")
        page.sees("Enqueued message")
        root.queue("jobs").enqueue("from a program")
        page.sees("from a program")
        root.kv_put("colour", "blue")
        for view, text in (("keys", "colour"), ("log", "from a program")):
            page.run(f"location.hash = '#/{view}'")
            page.sees(text)
        self.assertEqual(page.errors, [])
        page.run("location.hash = '#/'")
        root.revoke_token("writer")
        page.sees("Your token was revoked or has expired.")
        page.sees("Logged out")
        self.assertNotRegex(page.text, "not responding|writer")

    def test_a_read_token_is_told_why_it_cannot_send(self):
        self.page.log_in(f"{self.web.url}/#/queues/empty", self.web.token("reader", "read"))
        self.page.sees("Your token has the read role. The actions here need the write role.")
        self.page.wait_disabled("text=Enqueue")

    def test_a_refused_event_keeps_its_typed_value(self):
        page = self.page
        page.log_in(f"{self.web.url}/{_waiting_job(self.web.root)}", self.web.token("sender"))
        too_deep = "[" * 2_000 + "]" * 2_000
        page.type(".send textarea", too_deep)
        page.click("text=Send event")
        page.sees("Failed: ")
        self.assertEqual(page.run("document.querySelector('.send textarea').value"), too_deep)
        page.type(".send textarea", "1")
        page.click("text=Send event")
        page.sees('Sent the event "a/<b>\\u202e"')

    def test_a_page_of_an_allowed_site_uses_a_token_of_its_own(self):
        self.other_page("localhost")
        script = (
            f"fetch('{self.web.url}/queues/app', {{method: 'POST', body: 'x', headers: "
            "{Authorization: 'Bearer %s'}}).then(answer => answer.status)"
        )
        self.assertEqual(self.page.run(script % self.web.token("app")), 201)
        self.assertEqual(self.page.run(script % "wrong"), 401)


def _waiting_job(client):
    """Store a job that waits for an event, and return the address of its view."""
    id = client.queue("orders").enqueue(json={"task": "order"})
    client.kv_put(OwnKey(f"orders/steps/{id}"), json={"receive a/<b>\u202e": {"until": None}})
    return f"#/queues/orders/jobs/{id}"


class _Blank(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(b"another page")

    def log_message(self, *_):
        pass


if __name__ == "__main__":
    unittest.main()
