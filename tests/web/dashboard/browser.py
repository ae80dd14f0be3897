"""A real browser without a screen: Debian's chromium, driven over a pipe.

Rules: standard library only. It reaches nothing but this machine. It has a profile of its own in a
temporary folder, and is always reaped: use it as a context manager.

    with Browser() as browser:
        page = browser.open("http://127.0.0.1:8080/")
        page.wait("document.querySelector('h1')")
        page.click("text=Enqueue")
"""

import base64
import json
import os
import select
import shutil
import subprocess
import tempfile
import time
from collections import deque
from typing import Any, Self

PROGRAM = shutil.which("chromium")
MISSING = "this machine has no chromium (apt-get install chromium)"
_WAIT_S = 60.0  # only a guard against hanging
_POLL_S = 0.02
_POLL_S_MAX = 0.2  # a long wait polls less often, because each poll costs the browser CPU time
_KEYS = {"Enter": 13, "Escape": 27, "ArrowDown": 40, "ArrowUp": 38, "Tab": 9, "/": 191}
_FLAGS = (
    "--headless=new",
    "--remote-debugging-pipe",
    "--disable-gpu",
    "--no-first-run",
    "--mute-audio",
    "--disable-dev-shm-usage",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--disable-extensions",
    "--disable-default-apps",
    "--no-pings",
    "--password-store=basic",
    "--hide-scrollbars",
    "--no-proxy-server",
    # The pages of the address bar take as much CPU time as all the rest of the start.
    "--disable-features=WebUIOmniboxPopup,WebUIOmniboxAimPopup",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
)


class Browser:
    """A context manager; `open` gives a tab. `flags` are added to chromium's command line."""

    def __init__(self, *flags: str):
        self._flags = flags

    def __enter__(self) -> Self:
        assert PROGRAM is not None, MISSING
        self._profile = tempfile.mkdtemp(prefix="raftnet-browser-")
        theirs_in, self._out = os.pipe()
        self._in, theirs_out = os.pipe()
        sandbox = ["--no-sandbox"] if os.geteuid() == 0 else []  # root may not have one
        # It talks at descriptors 3 and 4. dash cannot duplicate a descriptor above 9 with <&.
        script = f'exec "$0" "$@" 3</dev/fd/{theirs_in} 4>/dev/fd/{theirs_out}'
        self._process = subprocess.Popen(
            [
                "/bin/sh",
                "-c",
                script,
                PROGRAM,
                *_FLAGS,
                *self._flags,
                *sandbox,
                f"--user-data-dir={self._profile}",
                "about:blank",
            ],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            pass_fds=(theirs_in, theirs_out),
            start_new_session=True,
        )
        os.close(theirs_in)
        os.close(theirs_out)
        self._buffer = bytearray()
        self._number = 0
        self._answers: dict[int, dict] = {}
        self.pages: dict[str, Page] = {}
        return self

    def __exit__(self, *_) -> None:
        try:
            self.call("Browser.close")
            self._process.wait(_WAIT_S)
        except AssertionError, OSError, subprocess.TimeoutExpired:
            os.killpg(self._process.pid, 9)  # a session of its own, made above
            self._process.wait()
        os.close(self._in)
        os.close(self._out)
        shutil.rmtree(self._profile, ignore_errors=True)

    def send(self, method: str, session: str = "", **parameters) -> int:
        """Send a command without waiting for its answer, and return its number."""
        self._number += 1
        number = self._number
        message = {"id": number, "method": method, "params": parameters}
        if session:
            message["sessionId"] = session
        data = json.dumps(message).encode() + b"\0"
        while data:
            data = data[os.write(self._out, data) :]
        return number

    def call(self, method: str, session: str = "", **parameters) -> Any:
        """What the browser answers."""
        number = self.send(method, session, **parameters)
        deadline = time.monotonic() + 2 * _WAIT_S
        while number not in self._answers:
            assert time.monotonic() < deadline, f"no answer to {method}"
            self.read(deadline - time.monotonic())
        answer = self._answers.pop(number)
        assert "error" not in answer, f"{method}: {answer.get('error')}"
        return answer["result"]

    def read(self, wait_s: float) -> None:
        """Take what comes within that time, and note it."""
        if not select.select([self._in], [], [], max(0, wait_s))[0]:
            return
        data = os.read(self._in, 1 << 20)
        assert data, "the browser has ended"
        self._buffer += data
        while b"\0" in self._buffer:
            text, _, rest = self._buffer.partition(b"\0")
            self._buffer = rest
            message = json.loads(text)
            if "id" in message:
                self._answers[message["id"]] = message
            elif message.get("sessionId") in self.pages:
                self.pages[message["sessionId"]].note(message["method"], message["params"])

    def open(
        self,
        url: str = "about:blank",
        width: int = 1440,
        height: int = 900,
        window: bool = False,
        own_logins: bool = False,
    ) -> Page:
        """A new tab, which hides the others; or a window, which does not. With `own_logins`, it
        shares no login with the others."""
        context = self.call("Target.createBrowserContext") if own_logins else {}
        created = self.call("Target.createTarget", url="about:blank", newWindow=window, **context)
        target = created["targetId"]
        session = self.call("Target.attachToTarget", targetId=target, flatten=True)["sessionId"]
        page = self.pages[session] = Page(self, session, target)
        for domain in ("Page", "Runtime", "Log"):
            page.call(f"{domain}.enable")
        page.resize(width, height)
        if url != "about:blank":
            page.go(url)
        return page


class Page:
    """A tab. `errors`: what its console showed of errors, and what no one caught."""

    def __init__(self, browser: Browser, session: str, target: str):
        self._browser = browser
        self._session = session
        self._target = target
        self.errors: list[str] = []
        self.paused: list[tuple[str, dict]] = []  # events of the Fetch domain

    def call(self, method: str, **parameters) -> Any:
        """What the browser answers for this tab."""
        return self._browser.call(method, self._session, **parameters)

    def watch_network(self) -> None:
        """From now on, keep each request's method and address in `requests`, and allow the commands
        of the Network domain. That costs the browser about a tenth more CPU time."""
        self.requests: deque[str] = deque(maxlen=10_000)
        self.call("Network.enable")

    def note(self, method: str, told: dict) -> None:
        """An event of this tab."""
        if method == "Runtime.exceptionThrown":
            details = told["exceptionDetails"]
            self.errors.append(details.get("exception", {}).get("description") or details["text"])
        elif method == "Log.entryAdded" and told["entry"]["level"] == "error":
            self.errors.append(f"{told['entry']['text']} {told['entry'].get('url', '')}")
        elif method == "Runtime.consoleAPICalled" and told["type"] in ("error", "assert"):
            self.errors.append(
                " ".join(str(each.get("value", each.get("description"))) for each in told["args"])
            )
        elif method.startswith("Fetch."):
            self.paused.append((method, told))
        elif method == "Network.requestWillBeSent":
            self.requests.append(f"{told['request']['method']} {told['request']['url']}")

    def close(self) -> None:
        """Close the tab."""
        self._browser.call("Target.closeTarget", targetId=self._target)
        self._browser.pages.pop(self._session)

    def go(self, url: str) -> None:
        """Load that address."""
        found = self.call("Page.navigate", url=url)
        assert not found.get("errorText"), f"{url}: {found['errorText']}"

    def log_in(self, url: str, password: str) -> None:
        """Load that address, and answer the browser's own prompt for a login."""
        self.call("Fetch.enable", handleAuthRequests=True)
        self._browser.send("Page.navigate", self._session, url=url)
        deadline = time.monotonic() + _WAIT_S
        for method, answer, more in (
            ("Fetch.requestPaused", "Fetch.continueRequest", {}),
            (
                "Fetch.authRequired",
                "Fetch.continueWithAuth",
                {
                    "authChallengeResponse": {
                        "response": "ProvideCredentials",
                        "username": "me",
                        "password": password,
                    }
                },
            ),
        ):
            while not self.paused:
                assert time.monotonic() < deadline, f"no {method}"
                self._browser.read(0.02)
            event, told = self.paused.pop(0)
            assert event == method, event
            self.call(answer, requestId=told["requestId"], **more)
        self.call("Fetch.disable")

    def resize(self, width: int, height: int, scheme: str = "light", calm: bool = False) -> None:
        """The window, and what its user prefers."""
        self.call(
            "Emulation.setDeviceMetricsOverride",
            width=width,
            height=height,
            deviceScaleFactor=1,
            mobile=width < 600,
        )
        self.call(
            "Emulation.setEmulatedMedia",
            features=[
                {"name": "prefers-color-scheme", "value": scheme},
                {"name": "prefers-reduced-motion", "value": "reduce" if calm else "no-preference"},
            ],
        )

    def run(self, script: str) -> Any:
        """The value of an expression; a promise is waited for."""
        found = self.call(
            "Runtime.evaluate",
            expression=script,
            awaitPromise=True,
            returnByValue=True,
            userGesture=True,
        )
        if "exceptionDetails" in found:
            details = found["exceptionDetails"]
            raise AssertionError(details.get("exception", {}).get("description", details["text"]))
        return found["result"].get("value")

    def wait(self, script: str, wait_s: float = _WAIT_S) -> Any:
        """The first true value of an expression."""
        deadline = time.monotonic() + wait_s
        pause_s = _POLL_S
        while True:
            try:
                if found := self.run(script):
                    return found
            except AssertionError as error:
                if "Inspected target navigated" not in str(error):  # the next page is loading
                    raise
            if time.monotonic() > deadline:
                raise AssertionError(
                    f"not within {wait_s:g} s: {script}\nerrors: {self.errors}\n"
                    f"the page shows:\n{self.text}"
                )
            self._browser.read(pause_s)
            pause_s = min(1.2 * pause_s, _POLL_S_MAX)

    @property
    def text(self) -> str:
        """All that is to be read."""
        return self.run("document.body.innerText")

    def sees(self, text: str, wait_s: float = _WAIT_S) -> None:
        """Wait until the page shows a text."""
        self.wait(f"document.body?.innerText.includes({json.dumps(text)})", wait_s)

    # --- what its user does

    def find(self, selector: str, disabled: bool = False) -> str:
        """An expression for an enabled element, or for a disabled one: by CSS, or by `text=` and
        what a button or link says."""
        is_disabled = "Boolean(each.disabled || each.ariaDisabled === 'true')"
        condition = f"{is_disabled} === {json.dumps(disabled)}"
        if not selector.startswith("text="):
            first = f"document.querySelector({json.dumps(selector)})"
            return f"[{first}].find(each => each && {condition})"
        text = json.dumps(selector.removeprefix("text="))
        return (
            "[...document.querySelectorAll('button, a, summary, label')].find("
            f"each => each.checkVisibility() && {condition} && each.innerText.trim() === {text})"
        )

    def wait_enabled(self, selector: str) -> None:
        """Wait until an element is shown, and enabled."""
        self.wait(f"Boolean({self.find(selector)})")

    def wait_disabled(self, selector: str) -> None:
        """Wait until an element is shown, and disabled."""
        self.wait(f"Boolean({self.find(selector, disabled=True)})")

    def confirm(self) -> None:
        """Confirm the dialog's question, after typing the name that it asks for."""
        self.wait("document.querySelector('dialog[open] form')")
        if name := self.run("document.querySelector('dialog label .exact')?.textContent"):
            self.type("dialog input", name)
        self.click("dialog .buttons button:last-child")

    def click(self, selector: str) -> None:
        """Click an element once it is enabled and a mouse would hit it in its middle.

        One script aims and clicks, so a redraw cannot move the element in between."""
        self.wait(f"""(each => {{
            if (!each) return false;
            each.scrollIntoView({{block: 'center'}});
            const box = each.getBoundingClientRect();
            const hit = document.elementFromPoint(box.x + box.width / 2, box.y + box.height / 2);
            if (!each.contains(hit)) return false;
            each.focus();
            each.click();
            return true;
        }})({self.find(selector)})""")

    def type(self, selector: str, text: str) -> None:
        """Into a field, in the place of what is there."""
        self.wait(
            "(each => { each?.focus(); each?.select(); return each && each === document."
            f"activeElement; }})({self.find(selector)})"
        )
        self.call("Input.insertText", text=text)

    def press(self, key: str) -> None:
        """A key, where the focus is."""
        text = {"Enter": "\r"}.get(key, key if len(key) == 1 else "")
        for kind in ("keyDown", "keyUp"):
            self.call(
                "Input.dispatchKeyEvent",
                type=kind,
                key=key,
                text=text if kind == "keyDown" else "",
                windowsVirtualKeyCode=_KEYS.get(key, ord(key[0].upper())),
            )

    def picture(self, path: str, whole: bool = False) -> None:
        """What it looks like, as a PNG file; `whole`: all of it, not the window alone."""
        options = {}
        if whole:
            size = self.call("Page.getLayoutMetrics")["cssContentSize"]
            options = {
                "captureBeyondViewport": True,
                "clip": {
                    "x": 0,
                    "y": 0,
                    "width": size["width"],
                    "height": min(size["height"], 6000),
                    "scale": 1,
                },
            }
        found = self.call("Page.captureScreenshot", format="png", **options)
        with open(path, "wb") as file:
            file.write(base64.b64decode(found["data"]))
