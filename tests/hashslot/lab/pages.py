"""Starts labs, opens their pages, and checks what must hold on every page. Performs I/O."""

import http.client
import json
import os
import re
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any
from urllib.parse import urlsplit

from tests.support.patience import DeadlineExceeded, scale_timeout
from tests.support.tools import ROOT

LAB = [sys.executable, "-m", "hashslot", "lab", "--no-open"]
LAPTOP = {"width": 1366, "height": 768}
PHONE = {"width": 390, "height": 844}


@contextmanager
def start_lab(*args: str, **environment: str) -> Iterator[str]:
    """Run `hashslot lab` with `args`, and yield the URL of its page. It must exit cleanly and print no error."""
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
    with subprocess.Popen([*LAB, *args], cwd=ROOT, env=os.environ | environment, text=True, **pipes) as lab:
        try:
            url = next((found[0] for line in lab.stdout if (found := re.search(r"http://\S+", line))), None)
            assert url is not None, lab.stderr.read()
            yield url
        finally:
            lab.terminate()
            _, errors = lab.communicate(timeout=60)
            print(errors)
        assert lab.returncode == 0 and "Traceback" not in errors


class LabClient:
    """Sends the page's HTTP requests without a browser. `log` has the events of the frames that were read."""

    def __init__(self, url: str) -> None:
        self._port, self._headers = urlsplit(url).port, {"X-Lab-Token": url.partition("#token=")[2]}
        self._stream = http.client.HTTPConnection("127.0.0.1", self._port, timeout=60)
        self._stream.request("GET", "/frames", headers=self._headers)
        self._frames, self.log = map(json.loads, self._stream.getresponse()), list[str]()

    def do(self, action: str, **arguments: str) -> str:
        """Perform `action`, and return its equivalent command or else the whole reply."""
        link = http.client.HTTPConnection("127.0.0.1", self._port, timeout=60)
        link.request("POST", "/ask", json.dumps({"action": action, **arguments}), self._headers)
        reply = json.loads(link.getresponse().read())
        link.close()
        return str(reply.get("command") or reply)

    def until(self, holds: Callable[[dict[str, Any]], Any], timeout_s: float = 90) -> dict[str, Any]:
        """Return the next frame of which `holds` is true.

        Raises: DeadlineExceeded, or AssertionError if the stream ends, with the events and the last frame.
        """
        deadline_s, frame = time.monotonic() + scale_timeout(timeout_s), None
        for frame in filter(None, self._frames):
            self.log.extend(event["text"] for event in frame["events"])
            if holds(frame):
                return frame
            if time.monotonic() > deadline_s:
                raise DeadlineExceeded(self._describe(frame))
        raise AssertionError(self._describe(frame))

    def _describe(self, frame: dict[str, Any] | None) -> str:
        return "\n".join([*self.log, f"The last frame: {json.dumps(frame)}"])

    def close(self) -> None:
        self._stream.close()


@contextmanager
def open_page(browser: Any, url: str, color_scheme: str = "light") -> Iterator[Any]:
    """Yield the lab's page on a laptop's screen, once it shows a cluster. It must log no error."""
    page, errors = browser.new_page(viewport=LAPTOP, color_scheme=color_scheme), []
    page.set_default_timeout(90_000)
    page.on("pageerror", errors.append)
    page.on("console", lambda message: errors.append(message.text) if message.type == "error" else None)
    try:
        page.goto(url)
        page.locator(".node").first.wait_for()
        yield page
        assert not errors
    finally:
        print(*errors, *page.locator("#events li").all_text_contents(), sep="\n")
        page.close()


def check_first_screen(page: Any) -> None:
    """Assert that every part of the dashboard is visible without scrolling, and that nothing overflows its panel."""
    script = """() => [...document.querySelectorAll("header, #dashboard section")].filter((part) =>
        part.getBoundingClientRect().bottom > innerHeight || part.scrollHeight > part.clientHeight + 1
        || part.scrollWidth > part.clientWidth + 1).map((part) => part.id || part.tagName)"""
    assert page.evaluate(script) == []
    assert page.evaluate("document.documentElement.scrollWidth <= innerWidth")
