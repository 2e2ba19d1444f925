"""Reads and writes lab recordings: one frame per line of JSON. Performs I/O: files."""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import IO, Any

import msgspec

from hashslot.lab.metrics import Frame

_ADVICE = "Create recordings with `hashslot lab --record`. For a MONITOR log, use `hashslot lab LOG`"


class _RequiredNodeFields(msgspec.Struct):
    """The fields that every recording has for each node."""

    id: str
    name: str
    state: str
    role: str
    follows: str
    slots: int


class _RequiredFrameFields(msgspec.Struct):
    """The fields that every recording has in each frame."""

    t: float
    nodes: list[_RequiredNodeFields]
    slots: list[list[Any]]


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
    count = 0
    with path.open(encoding="utf-8-sig", errors="replace") as file:
        for number, line in enumerate(file, 1):
            if not line.strip():
                continue
            try:
                frame: Frame = msgspec.json.decode(line)
                msgspec.convert(frame, _RequiredFrameFields)
            except msgspec.DecodeError as error:
                if count and not line.endswith("\n") and not isinstance(error, msgspec.ValidationError):
                    return
                advice = "Save the file as UTF-8, not UTF-16" if "\0" in line else _ADVICE
                raise InvalidRecordingError(f"{path}, line {number}: not a valid frame. {advice} ({error})") from None
            count += 1
            yield frame
    if not count:
        raise InvalidRecordingError(f"{path} is empty. {_ADVICE}.")
