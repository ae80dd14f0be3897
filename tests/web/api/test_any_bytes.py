"""Names and bodies of any bytes come back the same through every route, as text and as JSON, over
real sockets."""

import base64
import json
import random
import unittest
from typing import Any
from unittest import mock

from raftnet.config import WireConfig
from tests.thorough import runs
from tests.web.api.asking import ApiCase
from tests.web.http import serving

_NAME_MAX, _BODY_MAX = WireConfig().queue_name_bytes_max, WireConfig().message_bytes_max
_PLAIN = b"abcXYZ019-._~:@!$&'()*+,;="  # need no escape in a path
_NAMES = (
    b"take",
    b"messages",
    b"a/b",
    b"a%2Fb",
    b"..",
    b".",
    b"/",
    b"//",
    b"+",
    b"\0",
    b"%00",
    b"?peek",
    b"#",
    b" ",
    b"a\nb",
    b"a\tb",
    b"\\",
    "größe".encode(),
    b"\xff",
    b"\xed\xa0\x80",
)
_ALPHABETS = (bytes(range(256)), b"%/?#+ .2Ff\n\r\t\0", "aé€𝄞\u202e".encode())
_JSON = "application/json"
LIMIT_S = 300.0  # for all of a test


def bytes_in(found: dict[str, Any], name: str) -> bytes:
    """What a JSON object says of them."""
    encoded = found.get("base64" if name == "text" else f"{name}_base64")
    return found[name].encode() if encoded is None else base64.b64decode(encoded)


class AnyBytesTest(ApiCase):
    """With a fixed seed."""

    async def asyncSetUp(self) -> None:
        await super().asyncSetUp()
        self.rng = random.Random(22)
        self.enterContext(mock.patch.object(serving, "LIMIT_S", LIMIT_S))
        self.served = await self.enterAsyncContext(serving.serving(self.api.begin))
        self.peer = await self.served.connect()

    async def send(
        self, method: str, target: str, body: bytes = b"", headers: str = "", status: int = 200
    ) -> tuple[dict[str, str], bytes]:
        """An answer with that status: its headers and its body."""
        head = (
            f"{method} {target} HTTP/1.1\r\nHost: localhost\r\n{headers}"
            f"Content-Length: {len(body)}\r\n\r\n"
        )
        found, its_headers, answer = await self.peer.ask(head.encode() + body, method)
        self.assertEqual(found, status, (method, target[:300], body[:100], answer[:300]))
        return its_headers, answer

    async def json(self, method: str, target: str, body: bytes = b"") -> Any:
        """The same as JSON."""
        _, answer = await self.send(method, target, body, f"Accept: {_JSON}\r\n")
        return json.loads(answer)

    def path(self, name: bytes, slashes: bool = False) -> str:
        """One of the ways to write it. `slashes` may stand as they are."""
        plain = _PLAIN + (b"/" if slashes else b"")
        return "".join(
            chr(byte)
            if byte in plain and self.rng.random() < 0.9
            else self.rng.choice(("%{:02x}", "%{:02X}")).format(byte)
            for byte in name
        )

    def some(self, most: int, least: int = 0) -> bytes:
        """Some bytes."""
        length = self.rng.choice((least, 1, self.rng.randrange(least, 20), most))
        return bytes(self.rng.choices(self.rng.choice(_ALPHABETS), k=length))

    async def test_messages(self) -> None:
        names = [*_NAMES, *(self.some(_NAME_MAX, 1) for _ in range(runs(20, 300)))]
        for place, name in enumerate(names):
            body, queue = self.some(300), f"/queues/{self.path(name)}"
            text = {
                "name": name.decode("utf-8", "surrogateescape"),
                "body": body.decode("utf-8", "surrogateescape"),
            }
            await self.send("POST", queue, body, status=201)
            (found,) = await self.json("GET", f"{queue}?peek")
            self.assertEqual(bytes_in(found, "text"), body)
            self.assertEqual(bytes_in(await self.json("GET", queue), "queue"), name)
            _, line = await self.send("GET", "/queues")
            self.assertEqual(line.count(b"\t"), 1)
            listed = f"/queues/{line.decode().partition(chr(9))[0]}"
            self.assertEqual(bytes_in((await self.json("GET", "/queues"))[0], "queue"), name)
            headers, answer = await self.send("POST", f"{listed}/lease")
            self.assertEqual(answer, body)
            await self.send("POST", f"/nack/{headers['receipt']}?delay=0", status=204)
            (found,) = await self.json("POST", f"{queue}/lease")
            self.assertEqual(bytes_in(found, "text"), body)
            await self.send("POST", f"/ack/{found['receipt']}", status=204)
            # in lists, and with a key
            await self.json(
                "POST",
                "/execute",
                json.dumps([{"enqueue": text["name"], "messages": [text["body"]] * 2}]).encode(),
            )
            (found,) = await self.json(
                "POST", "/execute", json.dumps([{"dequeue": text["name"]}]).encode()
            )
            self.assertEqual(bytes_in(found["messages"][0], "text"), body)
            for _ in range(2):
                _, answer = await self.send(
                    "POST", f"{queue}/take", headers=f"Idempotency-Key: {place}\r\n"
                )
                self.assertEqual(answer, body)
            await self.send("DELETE", queue, status=404)

    async def test_keys(self) -> None:
        names = [*_NAMES, *(self.some(_NAME_MAX, 1) for _ in range(runs(20, 300)))]
        for name in names:
            value, key = self.some(300), f"/kv/{self.path(name, slashes=True)}"
            await self.send("PUT", key, value)
            self.assertEqual((await self.send("GET", key))[1], value)
            found = await self.json("GET", key)
            self.assertEqual((bytes_in(found, "key"), bytes_in(found, "value")), (name, value))
            (found,) = await self.json("GET", "/kv/")
            self.assertEqual((bytes_in(found, "key"), bytes_in(found, "value")), (name, value))
            _, line = await self.send("GET", "/kv/")
            self.assertEqual((await self.send("GET", f"/kv/{line.decode()[:-1]}"))[1], value)
            text = name.decode("utf-8", "surrogateescape")
            (found,) = await self.json("POST", "/execute", json.dumps([{"get": text}]).encode())
            self.assertEqual(bytes_in(found, "value"), value)
            await self.send("DELETE", key, status=204)

    async def test_limits(self) -> None:
        body, name = self.rng.randbytes(_BODY_MAX), "%00" * _NAME_MAX
        await self.send("POST", f"/queues/{name}", body, status=201)
        self.assertEqual((await self.send("POST", f"/queues/{name}/take"))[1], body)
        await self.send("PUT", f"/kv/{name}", body)
        self.assertEqual((await self.send("GET", f"/kv/{name}"))[1], body)
        self.assertEqual(bytes_in(await self.json("GET", f"/kv/{name}"), "value"), body)
        for method, target in (("POST", "/queues/a"), ("PUT", "/kv/a")):
            await self.send(method, f"{target}%00{name}", b"x", status=400)
            await self.send(method, target, body + b"x", "Connection: close\r\n", status=413)
            self.peer = await self.served.connect()  # the server did not read that body


if __name__ == "__main__":
    unittest.main()
