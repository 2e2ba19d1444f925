"""The progress bar of all tools."""

import io
import sys

import pytest

from hashslot.formats.progress import ProgressBar


class Terminal(io.StringIO):
    def isatty(self):
        return True


@pytest.mark.parametrize(("unit", "amount"), [("count", "5/10"), ("percent", "50%"), ("bytes", "5/10 bytes")])
def test_terminal_shows_the_amount_and_the_description_as_text(monkeypatch, unit, amount):
    monkeypatch.setattr(sys, "stderr", terminal := Terminal())
    monkeypatch.setenv("TERM", "xterm")
    with ProgressBar("first", None, unit) as bar:
        bar.update(2, 10, "[red]\x07")
        bar.advance(3)
    assert amount in terminal.getvalue() and "[red]" in terminal.getvalue() and "\x07" not in terminal.getvalue()


def test_bar_only_counts_without_a_terminal(capsys):
    with ProgressBar("work", 10, "count") as bar:
        bar.advance(3)
    assert (bar.is_shown, bar.completed, capsys.readouterr()) == (False, 3, ("", ""))
