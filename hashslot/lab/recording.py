"""Frames as lines of JSON: written while a lab runs, read again later. I/O."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path
from typing import IO, Any

from hashslot.lab.metrics import Frame


class InvalidRecordingError(Exception):
    """The file holds no frames; the text names the line."""


def write_frame(frame: Frame, file: IO[str]) -> None:
    """One line, which is there for whoever reads along."""
    file.write(json.dumps(frame, separators=(",", ":"), ensure_ascii=False) + "\n")
    file.flush()


def read_frames(path: Path) -> Iterator[Frame]:
    """All frames, in their order. NoRecording, OSError. A last line that is cut off, as a kill leaves it, is left out."""
    with path.open(encoding="utf-8-sig", errors="replace") as file:
        count, bad = 0, 0
        for number, line in enumerate(file, 1):
            if not line.strip():
                continue
            if bad:
                break
            try:
                frame: Any = json.loads(line)
                float(frame["t"])
                frame["nodes"], frame["slots"]
            except (ValueError, KeyError, TypeError):
                bad = number
                continue
            count += 1
            yield frame
        else:
            if count:
                return
    raise InvalidRecordingError(f"{path}, line {bad or 1}: this is not what `hashslot lab --record` writes")
