"""The editor of a key, the folders and the whole log, in a real browser. The folder `tables` has
the actions and the other lists.

`python3 -m unittest tests.web.dashboard.long_browser_keys`
"""

import json
import unittest

from raftnet.wire.reservedkeys import OwnKey
from tests.web.dashboard.browser import MISSING, PROGRAM, Browser
from tests.web.dashboard.whole import Whole

VALUE = "document.querySelector('textarea.value')"
# Makes the searches wait until `window.release()` is called.
HOLD_SEARCHES = """{
    const original = fetch;
    const released = new Promise(resolve => { window.release = resolve; });
    window.fetch = async (url, options) => {
        if (url.includes("keys/search")) await released;
        return original(url, options);
    };
}"""
IS_UNLOAD_QUESTIONED = "!dispatchEvent(new Event('beforeunload', {cancelable: true}))"


@unittest.skipIf(PROGRAM is None, MISSING)
class KeysTest(unittest.TestCase):
    """One node and one tab for all tests."""

    @classmethod
    def setUpClass(cls):
        cls.whole = cls.enterClassContext(Whole(1))
        cls.client = cls.whole.client
        cls.page = cls.enterClassContext(Browser()).open(cls.whole.url)
        cls.page.sees("live, ")

    def tearDown(self):
        self.assertEqual(self.page.errors, [])

    def go(self, path):
        self.page.run(f"location.hash = '#/{path}'")

    def is_at(self, path):
        self.page.wait(f"location.hash === '#/{path}'")

    def shows_value(self, text):
        self.page.wait(f"{VALUE}?.value === {json.dumps(text)}")

    def edit(self, key, value, shown):
        self.client.kv_put(key, value)
        self.go(f"keys//{key}")
        self.shows_value(shown)

    def offers(self):
        buttons = "[...document.querySelectorAll('.editor :is(button, a)')]"
        return self.page.run(f"{buttons}.map(each => each.innerText)")

    def read_from(self, node):
        self.page.run(f"""(select => {{
            select.value = "{node}";
            select.dispatchEvent(new Event("change"));
        }})(document.querySelector(".editor select"))""")

    def test_save_changes_only_the_typed_character(self):
        for key, value, shown, saved in (
            ("mixed", "a\r\nb\nc\r", "a↵\nb\nc↵", "!a\r\nb\nc\r"),
            ("lone", "a\rb", "a↵b", "!a\rb"),
            ("bom", "\ufeffa\n", "a\n", "\ufeff!a\n"),
            ("sign", "↵\n", "↵\n", "!↵\n"),
        ):
            self.edit(key, value, shown)
            self.page.run(f"{VALUE}.focus(); {VALUE}.setSelectionRange(0, 0)")
            self.page.call("Input.insertText", text="!")
            self.page.click("text=Save")
            self.page.sees(f", {len(saved.encode())} bytes. No TTL.")
            self.assertEqual(self.client.kv_get(key).text, saved)

    def test_values_that_an_edit_could_damage_are_only_shown(self):
        for key, value, shown in (
            ("controls", b"\x08\x01\x0d\x00", r"\x08\x01\x0d\x00"),
            ("ambiguous", "\r↵", r"\x0d↵"),
        ):
            self.edit(key, value, shown)
            self.assertTrue(self.page.run(f"{VALUE}.readOnly"))
            self.assertEqual(self.offers(), ["Download", "Delete"])
        self.client.kv_put("ambiguous", b"\xff")
        self.page.sees("This value is binary data.")
        self.assertEqual(self.offers(), ["Download", "Delete"])

    def test_a_reserved_key_cannot_be_saved(self):
        self.client.queue("orders").enqueue("x")
        self.client.kv_put(OwnKey("orders/steps/1"), "{}")
        self.go("keys//orders%2Fsteps%2F1")
        self.page.sees("so you cannot write it.")
        self.assertEqual(self.offers(), ["Delete"])
        self.page.click("text=Delete")
        self.page.sees("An unfinished job that needs this key")
        self.page.click("text=Cancel")

    def test_every_way_of_leaving_a_draft_asks(self):
        page = self.page
        self.client.kv_put("folder/key", "")
        self.client.kv_put("other", "another value")
        self.go("queues")
        page.wait("document.title.startsWith('Queues')")
        self.edit("draft", "stored", "stored")
        self.assertFalse(page.run(IS_UNLOAD_QUESTIONED))
        page.type("textarea.value", "typed")
        self.assertTrue(page.run(IS_UNLOAD_QUESTIONED))
        for leave in (
            lambda: page.click(".tree a[href$='/other']"),
            lambda: page.click(".folder a"),
            lambda: page.click("text=Log"),
            lambda: (page.run("document.activeElement.blur()"), page.press("Escape")),
            lambda: page.run("history.back()"),
        ):
            leave()
            page.click("text=Keep editing")
            self.is_at("keys//draft")
            self.shows_value("typed")
        page.run("history.back()")
        page.click("text=Discard")
        page.wait("document.title.startsWith('Queues')")
        self.assertFalse(page.run(IS_UNLOAD_QUESTIONED))
        self.assertEqual(self.client.kv_get("draft").text, "stored")

    def test_a_nodes_copy_is_not_the_draft(self):
        self.edit("copied", "stored", "stored")
        self.page.type("textarea.value", "typed")
        self.read_from(self.whole.cluster.addresses[0])
        self.shows_value("stored")
        self.assertEqual(self.offers(), [])
        self.read_from("")
        self.shows_value("typed")
        self.page.type("textarea.value", "stored")
        self.assertFalse(self.page.run(IS_UNLOAD_QUESTIONED))

    def test_breadcrumbs_keep_their_bytes(self):
        self.client.kv_put(b"\xff%2F//deep/", "the key ends in a slash")
        self.client.kv_put(b"\xff%2F//beside", "one level up")
        self.go("keys/%FF%252F%2F%2Fdeep%2F")
        self.page.click(".tree a[href$='deep%2F/%FF%252F%2F%2Fdeep%2F']")
        self.shows_value("the key ends in a slash")
        self.page.click(".way a:nth-of-type(3)")
        self.page.sees("one level up")
        self.page.click(".way a:nth-of-type(2)")
        self.is_at("keys/%FF%252F%2F")

    def test_enter_opens_a_key_of_the_current_search(self):
        page = self.page
        self.client.kv_put("enter/apple", "")
        self.client.kv_put("enter/pear", "")
        self.go("keys/enter%2F")
        page.sees("pear")
        page.type("#search", "apple")
        page.sees("1 match in 2 keys.")
        page.run(HOLD_SEARCHES)
        page.run("""(field => {
            field.value = "pear";
            field.dispatchEvent(new Event("input"));
            field.dispatchEvent(new KeyboardEvent("keydown", {key: "Enter"}));
        })(document.getElementById("search"))""")
        self.assertEqual(page.run("location.hash"), "#/keys/enter%2F")
        page.run("release()")
        self.is_at("keys/enter%2F/enter%2Fpear")

    def test_the_log_pages_back_to_its_first_entry(self):
        for number in range(105):
            self.client.kv_put("logged", str(number))
        self.go("log")
        rows = "[...document.querySelectorAll('.log tbody th')].map(each => +each.innerText)"
        self.page.click("text=Older")
        older = self.page.wait(f"(rows => rows.at(-1) === 1 && rows)({rows})")
        self.assertEqual(older, list(range(older[0], 0, -1)))
        self.page.wait_disabled("text=Older")
        self.page.click("text=Newer")
        newer = self.page.wait(f"(rows => rows.length === 100 && rows)({rows})")
        self.assertEqual(newer, list(range(newer[0], newer[0] - 100, -1)))
        self.assertGreater(newer[-1], older[0])


if __name__ == "__main__":
    unittest.main()
