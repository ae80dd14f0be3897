"""The generated reference is current and complete."""

import re
import unittest
from pathlib import Path

from raftnet import App, Client
from tools.lookup import pages, python
from tools.processes import ROOT


def read(page):
    return pages.path_of(page).read_text("utf-8")


class ReferenceTest(unittest.TestCase):
    def test_each_page_is_current(self):
        for page in pages.PAGES:
            with self.subTest(page):
                text = read(page)
                self.assertTrue(
                    pages.current_text(page, text) == text, "run `python3 tools/reference.py`"
                )

    def test_each_page_has_generated_parts(self):
        for page in pages.PAGES:
            with self.subTest(page):
                text = read(page)
                stale = text.replace("<!-- end -->", "an outdated line\n<!-- end -->")
                self.assertNotEqual(stale, text)
                self.assertNotIn("an outdated line", pages.current_text(page, stale))

    def test_each_public_method_has_a_description(self):
        lacking = re.findall(rf"`(.+)`<br>\n  {python.UNDESCRIBED}", read("reference/python.md"))
        self.assertEqual(lacking, [], "describe these in reference/python.md")

    def test_an_app_has_no_public_name_that_the_page_lacks(self):
        page = read("reference/python.md")
        public = {name for name in dir(App("shop")) if not name.startswith("_")}
        lacking = {name for name in public if f"`App.{name}" not in page}
        self.assertEqual(lacking, {"name", "around", "headers"})  # arguments of App

    def test_a_new_method_lacks_a_description(self):
        self.addCleanup(delattr, Client, "novelty")
        Client.novelty = lambda self, count=1: None
        text = pages.current_text("reference/python.md", read("reference/python.md"))
        self.assertIn(f"- `Client.novelty(count=1)`<br>\n  {python.UNDESCRIBED}\n", text)
        self.assertEqual(text.count(python.UNDESCRIBED), 1)

    def test_each_environment_variable_is_listed(self):
        used = set()
        for path in Path(ROOT, "raftnet").rglob("*.py"):
            used.update(re.findall(r"\bRAFTNET_[A-Z_]+\b", path.read_text("utf-8")))
        listed = re.findall(r"(?m)^\| `(RAFTNET_\w+)`", read("reference/options.md"))
        self.assertCountEqual(listed, used)


if __name__ == "__main__":
    unittest.main()
