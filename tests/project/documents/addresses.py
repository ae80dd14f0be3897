"""Addresses: those of a page, and the free ports of loopback that take their places.

`127.0.0.1:5001` and `10.0.0.2:5001` are addresses, also where a folder is named after them
(`127.0.0.1-5001`), as two words (`127.0.0.1 5001`), and as Python has them. `localhost:8080` is
127.0.0.1:8080.
"""

import re

from tools.processes import HOST, free_ports

PLACE = re.compile(r"""(?<![\d.])(\d+(?:\.\d+){3})([: -]|", )(\d{4,5})(?!\d)""")
_LOCALHOST = re.compile(r"\blocalhost(?=:\d{4,5}\b)")
_HOST = re.compile(r"(?<![\d.])\d+(?:\.\d+){3}(?![\d.])")


class Addresses:
    """Any number of them, both ways."""

    def __init__(self):
        self._ours: dict[str, str] = {}
        self._theirs: dict[str, str] = {}

    def __bool__(self) -> bool:
        return bool(self._ours)

    def know(self, pages: list[str], ours: list[str]) -> None:
        """What stands for what."""
        self._ours |= zip(pages, ours)
        self._theirs |= zip(ours, pages)

    def of(self, address: str) -> str:
        """Ours, for that of the page."""
        if address not in self._ours:
            self.know([address], [f"{HOST}:{free_ports(1)[0]}"])
        return self._ours[address]

    def ours(self, text: str) -> str:
        """With our addresses for those of the page. Raises ValueError where another machine would
        still be asked: nothing that a page says may leave this one."""
        text = PLACE.sub(
            lambda found: self.of(f"{found[1]}:{found[3]}").replace(":", found[2]),
            _LOCALHOST.sub(HOST, text),
        )
        others = set(_HOST.findall(text)) - {HOST}
        if others:
            raise ValueError(f"{', '.join(sorted(others))}: an address with a port is needed")
        return text

    def theirs(self, text: str) -> str:
        """With the page's addresses for ours."""

        def place(found: re.Match) -> str:
            address = f"{found[1]}:{found[3]}"
            return self._theirs.get(address, address).replace(":", found[2])

        return PLACE.sub(place, text)
