"""Reads and writes lab recordings: one frame per line of JSON. Performs I/O: files."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path
from typing import IO, Any

from hashslot.lab.metrics import Frame


class InvalidRecordingError(Exception):
    """The file is not a lab recording. The message names the offending line."""


def write_frame(frame: Frame, file: IO[str]) -> None:
    """Write `frame`, one snapshot of the cluster, as a line of JSON, and flush so that a reader sees it at once."""
    file.write(json.dumps(frame, separators=(",", ":"), ensure_ascii=False) + "\n")
    file.flush()


def read_frames(path: Path) -> Iterator[Frame]:
    """Yield the frames (snapshots of the cluster, one per line of JSON) of the lab recording at `path`.

    A truncated last line, as left by a killed lab, is skipped.

    Raises: InvalidRecordingError if another line is invalid or there are no frames; OSError if the file cannot be read.
    """
    with path.open(encoding="utf-8-sig", errors="replace") as file:
        count, invalid_line = 0, 0
        for number, line in enumerate(file, 1):
            if not line.strip():
                continue
            if invalid_line:
                break
            try:
                frame: Any = json.loads(line)
                float(frame["t"])
                frame["nodes"], frame["slots"]
            except (ValueError, KeyError, TypeError):
                invalid_line = number
                continue
            count += 1
            yield frame
        else:
            if count:
                return
    raise InvalidRecordingError(
        f"{path}, line {invalid_line or 1}: not a valid frame. Create recordings with `hashslot lab --record`."
    )
