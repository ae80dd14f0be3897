"""The Workers view, the settings form and the search for keys, in a real browser.

`python3 -m unittest tests.web.dashboard.long_browser_workers`
"""

import json
import os
import subprocess
import tempfile
import unittest

from tests.support import launch
from tests.web.dashboard.browser import MISSING, PROGRAM, Browser
from tests.web.dashboard.pools import publish
from tests.web.dashboard.whole import Whole

MARKUP = "<img src=x onerror=alert(1)>"
ROW = "document.querySelector('.consumers tbody tr')?.innerText"
FOUND = "[...document.querySelectorAll('.found .name')].map(each => each.textContent)"
RECORD_BODIES = """{
    const real = fetch;
    window.bodies = [];
    window.fetch = (path, options) => {
        if (options.body) bodies.push(options.body);
        return real(path, options);
    };
}"""


@unittest.skipIf(PROGRAM is None, MISSING)
class FormsTest(unittest.TestCase):
    """One node and one browser for all tests."""

    @classmethod
    def setUpClass(cls):
        cls.whole = cls.enterClassContext(Whole(1))
        cls.client = cls.whole.client
        cls.browser = cls.enterClassContext(Browser())

    def open(self, path, width=1440):
        self.page = self.browser.open(f"{self.whole.url}#/{path}", width)
        self.addCleanup(self.page.close)
        return self.page

    def tearDown(self):
        self.assertEqual([each for each in self.page.errors if "status of 400" not in each], [])
        self.assertEqual(self.page.run("document.querySelectorAll('main img').length"), 0)

    def start_pool(self):
        folder = self.enterContext(tempfile.TemporaryDirectory())
        with open(os.path.join(folder, "tasks.py"), "w", encoding="utf-8") as file:
            file.write("import time\ndef run(message): time.sleep(600)\n")
        pool = launch.start(
            self,
            self.whole.cluster.addresses,
            "work",
            "tasks:run",
            "-q",
            "mail",
            "-q",
            "sms",
            "--processes",
            "1",
            "--grace",
            "0.1",
            cwd=folder,
            stderr=subprocess.DEVNULL,
        )
        self.addCleanup(pool.wait)
        self.addCleanup(pool.terminate)
        return pool

    def test_a_pool_is_idle_and_then_busy(self):
        page = self.open("workers", 390)
        page.sees("To start a worker pool")
        page.sees("python3 mqclient.py work tasks:run -q jobs")
        self.assertEqual(page.run("document.title"), "Workers – raftnet")
        pool = self.start_pool()
        page.wait(rf"/:{pool.pid}\s+Idle\s+mail\s+sms/.test({ROW})")
        number = self.client.queue("mail").enqueue(MARKUP)
        page.wait(rf"/:{pool.pid}\s+Busy[^]*#{number}\s[^]*attempt 1/.test({ROW})")
        self.assertIn(MARKUP, page.run(ROW))
        self.assertNotIn("long-running", page.text)
        self.assertEqual(
            page.run("document.querySelector('.held a').hash"), "#/queues/mail/running"
        )
        self.assertEqual(
            page.run(
                "[document.documentElement, document.querySelector('#bar nav')]"
                ".map(each => each.scrollWidth - each.clientWidth)"
            ),
            [0, 0],
        )
        page.run("""{
            const real = Response.prototype.json;
            Response.prototype.json = async function () {
                const data = await real.call(this);
                for (const each of data.consumers?.[0]?.messages ?? []) each.since -= 3600;
                return data;
            };
        }""")
        page.type("#search", "nobody")
        page.sees("No matching consumers.")
        page.type("#search", "MAIL")
        page.sees("60 min, long-running")
        self.check_killed_pool(page)

    def check_killed_pool(self, page):
        """Another pool stops reporting while the pointer is on its job."""
        queue = self.client.queue("killed")
        self.addCleanup(queue.purge, leased=True)
        job = (queue.enqueue("x"), "export", 60)
        queue.lease(3_600, consumer="lost:1")
        publish(self, self.client, "killed", "lost:1", running=[job])
        page.resize(1440, 900)
        page.click("text=Tasks")
        stop = f"[aria-label='Stop: job {job[0]}']"
        page.wait_enabled(stop)
        # Pin the table, because a note that appears above it would move it from under the pointer.
        page.run("document.querySelector('.running-list').style = 'position: fixed; top: 400px'")
        box = page.run(f"{page.find(stop)}.getBoundingClientRect().toJSON()")
        page.call("Input.dispatchMouseEvent", type="mouseMoved", x=box["x"], y=box["y"] + 5)
        page.wait("document.querySelector('.running-jobs tbody:hover')")
        publish(self, self.client, "killed", "lost:1", age_s=600, next_s=6, running=[job])
        page.wait_disabled(stop)
        page.sees("The latest figures of 1 pool (lost:1) are missing")
        page.click("text=Workers")
        page.wait(rf"/^lost:1\s+Silent[^]*Last reported 1\d min ago[^]*#{job[0]}\s/.test({ROW})")

    def test_going_back_to_a_tab_keeps_the_focus_and_the_position(self):
        page = self.open("queues/tabbed/ready", 390)
        page.wait("document.querySelector('.tabs')")
        page.run(
            "scrollTo(0, 100); document.querySelector('.tab-running').click(); "
            "document.querySelector('.tab-running').focus({preventScroll: true})"
        )
        page.wait("document.querySelector('.tab-running[aria-current]')")
        page.run("history.back()")
        page.wait("document.querySelector('.tab-ready[aria-current]')")
        self.assertEqual(
            page.run("[scrollY, document.activeElement.className]"), [100, "tab-running"]
        )

    def field(self, option):
        return f"document.querySelector('#setting-{option}').value"

    def choose_expired(self, value):
        self.page.run(
            f"(each => {{ each.value = '{value}'; each.dispatchEvent(new Event('input')); }})"
            "(document.querySelector('#setting-expired'))"
        )

    def save(self):
        self.page.click("text=Save settings")
        self.page.wait("!document.querySelector('.settings label b')")

    def test_only_edited_settings_are_saved(self):
        queue = self.client.queue("edited")
        page = self.open("queues/edited")
        page.click("text=Settings")
        page.run(RECORD_BODIES)
        self.assertEqual(page.run(self.field("ttl")), "unlimited")
        page.type("#setting-ttl", MARKUP)
        page.type("#setting-delivery-limit", "Unlimited")
        queue.configure(ttl="1h", max_bytes="64M")
        page.wait(f"{self.field('max-bytes')} === '64M'")
        page.click("text=Save settings")
        page.sees("Not saved: another client has set Time to live: 1h. Save again")
        self.assertEqual(queue.describe().settings["delivery_limit"], 20)
        second_click = "new MouseEvent('click', {detail: 2, cancelable: true})"
        self.assertFalse(
            page.run(f"{page.find('text=Save settings')}.dispatchEvent({second_click})")
        )
        page.click("text=Save settings")
        page.sees(f"Not saved: ttl: '{MARKUP}' is not a duration")
        self.assertEqual(page.run(self.field("ttl")), MARKUP)
        page.type("#setting-ttl", "90s")
        self.choose_expired("drop")
        self.save()
        self.assertEqual(
            json.loads(page.run("bodies.at(-1)")),
            {"ttl": "90s", "delivery-limit": 0, "expired": "drop"},
        )
        settings = queue.describe().settings
        self.assertEqual(
            [settings[name] for name in ("ttl", "delivery_limit", "expired")], [90, 0, "drop"]
        )
        page.wait(f"{self.field('ttl')} === '1m30s'")
        self.assertNotIn("Not saved", page.text)

    def test_expired_messages_can_be_kept(self):
        queue = self.client.queue("expiring")
        queue.configure(ttl="1h")
        page = self.open("queues/expiring")
        page.click("text=Settings")
        page.wait(f"{self.field('expired')} === 'auto'")
        self.choose_expired("dead-letter")
        self.save()
        self.assertEqual(queue.describe().settings["expired"], "dead-letter")

    def test_shown_settings_can_be_typed_in_again(self):
        odd = self.client.queue("odd")
        odd.configure(
            dead_letter=f" {MARKUP}",
            delivery_limit=0,
            ttl=90_061.001,
            backoff=0,
            max_messages=2**63 + 1,
            max_bytes=2**30 + 1,
            dedup_window=0,
            rate="7/d",
            backoff_max="30d",
            group_limit=0,
            max_leased=7,
        )
        page = self.open("queues/odd")
        for source, target in (("odd", "copy"), ("plain", "odd")):
            page.run(f"location.hash = '#/queues/{source}'")
            page.wait(
                f"document.querySelector('h1')?.innerText === '{source}' && "
                "document.querySelector('.settings')"
            )
            values = page.run(
                "[...document.querySelectorAll('.settings input')]"
                ".map(each => [each.id, each.value])"
            )
            page.run(f"location.hash = '#/queues/{target}'")
            page.wait(f"document.querySelector('h1')?.innerText === '{target}'")
            page.click("text=Settings")
            for name, value in values:
                page.type(f"#{name}", value)
            self.save()
            self.assertEqual(
                self.client.queue(target).describe().settings,
                self.client.queue(source).describe().settings,
            )

    def test_settings_are_disabled_if_the_user_cannot_act(self):
        page = self.open("queues/locked")
        page.sees("Settings")
        self.assertEqual(
            page.run("""Promise.all([import('./page/dom.js'),
            import('./page/settings.js'), fetch('page/queues/locked').then(each => each.json()),
        ]).then(([{draw}, {SettingsForm}, found]) => [true, false].map(canAct => {
            const box = document.createElement('div');
            draw(box, new SettingsForm(found.path).draw(found, canAct, () => {}));
            return box.querySelectorAll('input:enabled, select:enabled').length;
        }))"""),
            [13, 0],
        )

    def test_a_search_of_keys_continues_and_survives_the_editor(self):
        for start in range(0, 21_000, 1_000):
            self.client.execute(
                [{"put": f"a/{number}", "value": ""} for number in range(start, start + 1_000)]
            )
        self.client.kv_put(f"z/deep/Needle{MARKUP}", "sharp")
        page = self.open("keys")
        page.sees("a/")
        page.watch_network()
        page.press("/")
        page.call("Input.insertText", text="nEEDLE")
        page.sees("1 match in 21,001 keys. Values are not searched.")
        self.assertEqual(page.run(FOUND), [f"z/deep/Needle{MARKUP}"])
        page.press("Enter")
        page.wait("document.querySelector('textarea.value')?.value === 'sharp'")
        page.type("textarea.value", "blunt")
        page.click("text=Save")
        page.wait("document.querySelector('.found .value').innerText === 'blunt'")
        self.assertEqual(len([each for each in page.requests if "keys/search" in each]), 2)
        page.type("#search", "a/1")
        page.sees("100 matches in the first ")
        page.click("text=Continue searching")
        page.sees("200 matches in the first ")
        self.assertEqual(len(set(page.run(FOUND))), 200)


if __name__ == "__main__":
    unittest.main()
