"""A recording gives the same frames however an editor has saved it, or an error with the line and the cause."""

from pathlib import Path

import pytest

from hashslot.lab.recording import InvalidRecordingError, read_frames
from tests.support.tools import ROOT

RECORDING = ROOT / "tests/system/released/of_0_2_0_dev1/lab.jsonl"
TEXT = "".join(RECORDING.read_text(encoding="utf-8").splitlines(keepends=True)[:3])


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
@pytest.mark.parametrize("end", ["\n", "\r\n", "\r", " \n\n"])
def test_frames_are_the_same_and_a_truncated_last_line_is_skipped(encoding: str, end: str, tmp_path: Path) -> None:
    (tmp_path / "lab.jsonl").write_bytes((TEXT.replace("\n", end) + TEXT[:50]).encode(encoding))
    assert list(read_frames(tmp_path / "lab.jsonl")) == list(read_frames(RECORDING))[:3]


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        (TEXT[:-2] + ",}\n", "line 3: .*trailing comma"),
        (TEXT.replace('"t":0.01', '"t":"0.01"'), r"line 1: .*got `str` - at `\$.t`"),
        (TEXT.replace('"t":0.01', '"t":NaN'), "line 1: .*malformed"),
        (TEXT.replace('"role":"primary",', ""), "line 1: .*missing required field `role`"),
        (TEXT.encode("utf-16").decode(errors="replace"), "line 1: .*not UTF-16"),
        ("", "is empty"),
    ],
    ids=["trailing comma", "number as text", "nan", "missing field", "utf-16", "empty"],
)
def test_invalid_recording_is_rejected_with_the_cause(text: str, cause: str, tmp_path: Path) -> None:
    (tmp_path / "lab.jsonl").write_text(text, encoding="utf-8")
    with pytest.raises(InvalidRecordingError, match=cause):
        list(read_frames(tmp_path / "lab.jsonl"))
