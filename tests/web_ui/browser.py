"""Drives Chromium's headless shell over the DevTools protocol, on pipes. It needs no driver and opens no port."""

import base64
import itertools
import json
import os
import subprocess
import time

OPTIONS = [
    "--disable-gpu",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--no-proxy-server",
    "--disable-lcd-text",
    "--remote-debugging-pipe",
]
DESKTOP, TABLET, PHONE = 1366, 800, 390
IS_LOADED = "document.querySelector('main[aria-busy=false]')"


class Browser:
    """One tab. `errors` collects uncaught exceptions, dialogs and violations of the Content Security Policy."""

    def __init__(self, directory):
        sandbox = ["--no-sandbox"] if os.geteuid() == 0 else []  # Chromium refuses to run as root with it
        # Chromium reads commands from descriptor 3, and writes to 4.
        shell = ["sh", "-c", 'exec chromium-headless-shell "$@" 3<&0 4>&1 </dev/null >&2', "sh"]
        self.log = directory / "chromium.log"
        with self.log.open("w") as log:
            command = [*shell, *OPTIONS, *sandbox, f"--user-data-dir={directory / 'profile'}"]
            self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log)
        self.ids, self.unread, self.session, self.errors = itertools.count(1), b"", {}, []
        target = self.call("Target.createTarget", url="about:blank")["targetId"]
        self.session = {"sessionId": self.call("Target.attachToTarget", targetId=target, flatten=True)["sessionId"]}
        for domain in ("Runtime", "Page", "Log"):
            self.call(f"{domain}.enable")

    def close(self):
        self.process.stdin.close()  # Chromium exits when the pipe closes
        try:
            self.process.wait(30)
        finally:
            self.process.kill()

    def call(self, method, **params):
        id = next(self.ids)
        self.process.stdin.write(json.dumps({"id": id, "method": method, "params": params} | self.session).encode() + b"\0")
        self.process.stdin.flush()
        while (message := self.receive()).get("id") != id:
            is_violation = message.get("params", {}).get("entry", {}).get("source") == "security"
            if is_violation or message.get("method") == "Runtime.exceptionThrown":
                self.errors.append(message["params"])
            assert message.get("method") != "Page.javascriptDialogOpening", "a script from the data has run"
        assert "error" not in message, f"{method}: {message['error']}"
        return message["result"]

    def receive(self):
        while b"\0" not in self.unread:
            more = self.process.stdout.read1()
            assert more, f"Chromium has exited: {self.log.read_text()}"
            self.unread += more
        message, self.unread = self.unread.split(b"\0", 1)
        return json.loads(message)

    def evaluate(self, expression):
        result = self.call("Runtime.evaluate", expression=expression, returnByValue=True)
        assert "exceptionDetails" not in result, result
        return result["result"].get("value")

    def until(self, expression):
        deadline = time.monotonic() + 60
        while not self.evaluate(f"Boolean({expression})"):
            assert time.monotonic() < deadline, f"still false: {expression}\n{self.text('body')}\n{self.errors}"
            time.sleep(0.05)

    def open(self, url, width=DESKTOP):
        """Returns once the page has its first data, or an error."""
        self.call("Emulation.setDeviceMetricsOverride", width=width, height=800, deviceScaleFactor=1, mobile=False)
        for step, is_loaded in (
            ("about:blank", "!document.querySelector('main')"),
            (url, IS_LOADED),
        ):
            self.call("Page.navigate", url=step)
            self.until(is_loaded)

    def reload(self):
        self.evaluate("document.querySelector('main').remove()")
        self.call("Page.reload")
        self.until(IS_LOADED)

    def text(self, selector="main"):
        """The visible text, with tabs between table cells."""
        return self.evaluate(f"document.querySelector({json.dumps(selector)})?.innerText")

    def texts(self, selector):
        return self.evaluate(f"[...document.querySelectorAll({json.dumps(selector)})].map((it) => it.textContent)")

    def table(self, first_title):
        """The rows of the tables whose first column has this title, each by column title."""
        cells = "[...table.rows].map((row) => [...row.cells].map((cell) => cell.textContent))"
        tables = self.evaluate(f"[...document.querySelectorAll('table')].map((table) => {cells})")
        return [dict(zip(titles, row)) for titles, *rows in tables if titles[0] == first_title for row in rows]

    def click(self, selector):
        find = f"const it = document.querySelector({json.dumps(selector)}); it.scrollIntoView({{block: 'center'}})"
        x, y = self.evaluate(f"{{ {find}; const box = it.getClientRects()[0]; [box.x + 5, box.y + box.height / 2] }}")
        for event in ("mousePressed", "mouseReleased"):
            self.call("Input.dispatchMouseEvent", type=event, x=x, y=y, button="left", clickCount=1)

    def type(self, selector, text):
        """Replaces the content of a text field."""
        self.click(selector)
        self.evaluate("document.activeElement.select()")
        self.call("Input.insertText", text=text)

    def screenshot(self):
        """The whole page as a PNG."""
        width, height = self.evaluate("[innerWidth, document.documentElement.offsetHeight]")
        clip = {"x": 0, "y": 0, "width": width, "height": height, "scale": 1}
        return base64.b64decode(self.call("Page.captureScreenshot", clip=clip, captureBeyondViewport=True)["data"])
