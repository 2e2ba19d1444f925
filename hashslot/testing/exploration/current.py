"""Connects `explore()` to the test that is running. The pytest plugin imports this for any test, so it imports nothing."""

from collections.abc import Callable
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from hashslot.testing.exploration.runs import Run

RUN_GETTERS: list[Callable[[], Run]] = []
"""For each test or loop that is in progress, outermost first, a function that returns its current run."""
