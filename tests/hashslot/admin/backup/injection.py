"""Runs a fault in the middle of a command."""

import itertools


def inject(monkeypatch, owner, name, fault, call=1):
    """Run `fault` once, just before the function `name` of `owner` is called for the time number `call`."""
    original, calls = getattr(owner, name), itertools.count(1)

    def call_after_fault(*args, **options):
        if next(calls) == call:
            fault()
        return original(*args, **options)

    monkeypatch.setattr(owner, name, call_after_fault)
