"""Replay the lab recordings of released versions."""

import json
import subprocess
import sys


def check_replay(recording):
    """Assert that replaying `recording` gives every field of every frame, and return the replayed frames."""
    command = [sys.executable, "-m", "hashslot", "lab", "--json", "--replay", str(recording), "--speed", "100"]
    output = subprocess.run(command, capture_output=True, text=True, timeout=60, check=True).stdout
    recorded = [json.loads(line) for line in recording.read_text(encoding="utf-8").splitlines()]
    replayed = [json.loads(line) for line in output.splitlines()]
    assert [{key: frame[key] for key in old} for frame, old in zip(replayed, recorded, strict=True)] == recorded
    return replayed
