"""Operates the console in Chromium; elements are found by their names."""

from __future__ import annotations

import base64
import json
import tempfile
from pathlib import Path
from typing import Any

from tests.chaos.report.browser import BrowserFailed, Page
from tests.kvstore.console.members import PASSWORD, TIMEOUT_S
from tests.waiting import wait_until_sync

SCOPE = "([...document.querySelectorAll('dialog[open]')].at(-1) ?? document)"
KEY_CODES = {"Enter": 13, "Tab": 9, "Escape": 27, "Backspace": 8}
COUNT_NAVIGATIONS = """
    window.pendingNavigations = 0;
    navigation.addEventListener('navigate', (event) => {
        if (event.hashChange) window.pendingNavigations += 1;
    });
    addEventListener('hashchange', () => (window.pendingNavigations -= 1));
"""


def named(selector: str, name: str) -> str:
    """Return an expression for the visible element with this name; a dialog hides all others."""
    return f"""[...{SCOPE}.querySelectorAll({json.dumps(selector)})].find((e) =>
        e.checkVisibility() && !e.ariaBusy && {json.dumps(name)} ===
        (e.ariaLabel ?? (e.labels?.[0]?.querySelector('span') ?? e).textContent))"""


class Tab:
    """Every method waits for the element that it needs, and for the navigation that it causes."""

    def __init__(self, page: Page, directory: Path) -> None:
        self.page = page
        self._directory = directory
        # The browser does not know the authority that a test has created.
        page.call("Security.setIgnoreCertificateErrors", ignore=True)
        page.call("Emulation.setFocusEmulationEnabled", enabled=True)
        page.call("Page.addScriptToEvaluateOnNewDocument", source=COUNT_NAVIGATIONS)

    def leave(self) -> None:
        # Unsaved edits would make the browser ask before it leaves the page.
        self.page.evaluate("Event.prototype.preventDefault = () => {}")
        self.page.call("Page.navigate", url="about:blank")

    def open(self, url: str, fragment: str = "") -> None:
        self.leave()
        self.page.call("Page.navigate", url=f"{url}/ui/#{fragment}")
        self.wait("document.querySelector('main > :not(noscript), dialog')")

    def go(self, fragment: str) -> None:
        self.page.evaluate(f"location.hash = {json.dumps(fragment)}")
        self._settle()

    def _settle(self) -> None:
        """Wait until the page has handled a new address, and has removed a closed dialog.

        The browser queues ``hashchange`` and ``close``, and a test's next step can overtake them.
        """
        self.wait("!window.pendingNavigations && !document.querySelector('dialog:not([open])')")

    def resize(self, width: int, height: int) -> None:
        metrics = {"width": width, "height": height, "deviceScaleFactor": 1, "mobile": False}
        self.page.call("Emulation.setDeviceMetricsOverride", **metrics)

    def wait(self, expression: str) -> None:
        try:
            self.page.wait_for(f"Boolean({expression})")
        except BrowserFailed as error:
            raise BrowserFailed(f"{error}\n{self.texts('body')}\n{self.errors()}") from None

    def texts(self, selector: str) -> list[str]:
        return self.page.evaluate(self._texts(selector))

    def _texts(self, selector: str) -> str:
        return f"[...document.querySelectorAll({json.dumps(selector)})].map((e) => e.innerText)"

    def see(self, text: str, selector: str = "body") -> None:
        self.wait(f"{self._texts(selector)}.some((text) => text.includes({json.dumps(text)}))")

    def see_all(self, selector: str, texts: list[str]) -> None:
        """Wait until the elements have exactly these texts."""
        self.wait(f"JSON.stringify({self._texts(selector)}) == JSON.stringify({json.dumps(texts)})")

    def click(self, name: str, selector: str = "button, a, input") -> None:
        """Click an element that nothing covers, in one step, because live content may move it."""
        self.wait(f"""(() => {{
            const target = {named(selector, name)};
            if (!target) return false;
            target.scrollIntoView({{block: 'center'}});
            const [box] = target.getClientRects();
            const top = document.elementFromPoint(box.x + box.width / 2, box.y + box.height / 2);
            if (!target.contains(top)) return false;
            target.focus();
            top.click();
            return true;
        }})()""")
        self._settle()

    def confirm(self, name: str) -> None:
        """Click a dialog's button, and wait until the dialog is closed."""
        self.click(name, "dialog button")
        self.wait("!document.querySelector('dialog')")
        self._settle()

    def type(self, name: str, text: str) -> None:
        self.click(name, "input, textarea")
        self.page.evaluate("document.activeElement.select()")
        self.page.call("Input.insertText", text=text)

    def choose(self, name: str, value: str) -> None:
        select = named("select", name)
        self.wait(select)
        self.page.evaluate(f"{select}.value = {json.dumps(value)}")
        self.page.evaluate(f"{select}.dispatchEvent(new Event('change'))")

    def press(self, *keys: str) -> None:
        for key in keys:
            event = {"key": key, "windowsVirtualKeyCode": KEY_CODES.get(key, 0)}
            text = "\r" if key == "Enter" else ""
            self.page.call("Input.dispatchKeyEvent", type="keyDown", text=text, **event)
            self.page.call("Input.dispatchKeyEvent", type="keyUp", **event)
            self._settle()

    def focused(self) -> str:
        return self.page.evaluate("document.activeElement.textContent")

    def sign_in(self, name: str) -> None:
        self.type("User", name)
        self.type("Password", PASSWORD)
        self.confirm("Sign in")

    def upload(self, path: Path) -> None:
        self.wait(named("input", "File"))
        found = self.page.call("Runtime.evaluate", expression=named("input", "File"))["result"]
        self.page.call("DOM.setFileInputFiles", files=[str(path)], objectId=found["objectId"])

    def download(self, name: str, pattern: str) -> Path:
        """Click a button, and return the file that the browser saves."""
        directory = Path(tempfile.mkdtemp(dir=self._directory))
        self.page.call("Browser.setDownloadBehavior", behavior="allow", downloadPath=str(directory))
        self.click(name)
        wait_until_sync(lambda: any(f.stat().st_size for f in directory.glob(pattern)), TIMEOUT_S)
        return next(directory.glob(pattern))

    def run(self, module: str, expression: str) -> Any:
        """Return the value of an expression in which ``m`` is a module of the console."""
        code = f"import('./{module}.js').then((m) => {expression})"
        answer = self.page.call(
            "Runtime.evaluate", expression=code, awaitPromise=True, returnByValue=True
        )
        assert "exceptionDetails" not in answer, answer
        return answer["result"].get("value")

    def errors(self) -> list[dict[str, Any]]:
        """Return exceptions and policy violations, but not failed requests."""
        return [
            event
            for event in self.page.problems()
            if event["params"].get("entry", {}).get("source") not in ("network", "recommendation")
        ]

    def screenshot(self, path: Path) -> None:
        image = self.page.call("Page.captureScreenshot", format=path.suffix[1:], quality=85)
        path.write_bytes(base64.b64decode(image["data"]))
