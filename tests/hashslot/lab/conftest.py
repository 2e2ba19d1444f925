"""The browser in which the lab's page is tested."""

import shutil
from collections.abc import Iterator
from typing import Any

import pytest

from tests.support.tools import skip_or_fail


@pytest.fixture(scope="module")
def browser() -> Iterator[Any]:
    """The system's Chromium, driven by Playwright. Its event loop must end before other modules start their own."""
    from playwright.sync_api import sync_playwright

    program = shutil.which("chromium") or shutil.which("google-chrome")
    if program is None:
        skip_or_fail("chromium is missing: apt-get install chromium")
    with sync_playwright() as tool:
        running = tool.chromium.launch(executable_path=program, args=["--disable-gpu", "--disable-background-networking"])
        yield running
        running.close()
