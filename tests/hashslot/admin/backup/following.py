"""Runs `restore --follow` step by step."""

from hashslot.admin.backup.finish_request import FinishRequest
from tests.support.admin_tool import run

COMPLETE = "The copy is complete"
NO_REPLICATION = ("--rename-command", "PSYNC", "", "--rename-command", "SYNC", "")


def follow(monkeypatch, steps, *arguments, status=0):
    """Run `restore --follow`, with one round of copying at each `yield` of `steps`, and finish after the last."""
    monkeypatch.setattr(FinishRequest, "is_made", lambda _: next(steps, True) is True)
    return run("restore", *arguments, "--follow", "--yes", status=status).output
