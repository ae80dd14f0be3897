"""What is cut out of a document, and what counts as the same."""

import unittest

from tests.project.documents.addresses import Addresses
from tests.support import blocks
from tests.support.blocks import Block, Step


class Parts(unittest.TestCase):
    """By hand."""

    def test_blocks(self):
        text = "# A\n```sh\nx\n```\n## B c\n1. d\n\n   ```python\n   if y:\n       z\n   ```\n"
        self.assertEqual(
            blocks.blocks("p", text),
            [Block("p", "A", "sh", "x\n", 3), Block("p", "B c", "python", "if y:\n    z\n", 9)],
        )

    def test_steps(self):
        block = Block("p", "A", "console", "$ a <<END  # x\n{}\nEND\nout\n$ b \\\n   c\n1\n2\n")
        self.assertEqual(
            blocks.steps(block),
            [Step("a <<END  # x\n{}\nEND\n", "out\n"), Step("b    c", "1\n2\n")],
        )
        block = Block("p", "A", "sh", "a \\\n  b\n\n# not this\nc\n")
        self.assertEqual(blocks.steps(block), [Step("a    b", None), Step("c", None)])
        block = Block("p", "A", "console", "$ a\nno\n$ echo $?\n3\nentry$ b\n")
        self.assertEqual(blocks.steps(block), [Step("a", "no\n", 3), Step("b", "", 0, "entry")])

    def test_what_comes(self):
        for shown, came, same in (
            ("1.0 ...\n", "1.0 x\ny\n", True),
            ("1.0\n", "1.0 x\n", False),
            ("1.0 ...\n", "1x0 x\n", False),
            ("a\tb\n", "a\tb\n", True),
            ("A B\n", "A    B\n", True),
        ):
            self.assertEqual(blocks.comes(came, shown), same, shown)

    def test_what_python_prints(self):
        block = Block("p", "A", "python", "print(f(x))   # 1 2\ny = 3  # no\n    print(z)  # a\n")
        self.assertEqual(blocks.printed(block), "1 2\na\n")
        self.assertIsNone(blocks.printed(Block("p", "A", "python", "print(x)\n")))

    def test_addresses(self):
        addresses = Addresses()
        addresses.know(["10.0.0.1:5001"], ["127.0.0.1:20000"])
        for text in (
            "-s 10.0.0.1:5001",
            "10.0.0.1-5001/log",
            "nc 10.0.0.1 5001",
            '("10.0.0.1", 5001)',
        ):
            ours = addresses.ours(text)
            self.assertIn("20000", ours)
            self.assertEqual(addresses.theirs(ours), text)
        self.assertRegex(addresses.ours("0.0.0.0:5001"), r"^127\.0\.0\.1:\d+$")
        self.assertEqual(addresses.ours("raftnet 0.1.0-2000"), "raftnet 0.1.0-2000")

    def test_nothing_leaves_this_machine(self):
        for text in ("ping 10.0.0.1", "-s 10.0.0.1:80", "--bind 0.0.0.0", "10.0.0.1:5001,10.0.0.2"):
            with self.subTest(text), self.assertRaises(ValueError):
                Addresses().ours(text)


if __name__ == "__main__":
    unittest.main()
