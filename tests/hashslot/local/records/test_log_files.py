"""Reading, merging and following log files."""

import pytest

from hashslot.local.records.log_files import LogReader, merge_new_lines
from hashslot.local.supervisor import SupervisedProcess


@pytest.mark.parametrize("tail", [0, 1, 150, 200, 201])
def test_reader_starts_at_the_last_lines(tmp_path, tail):
    lines = [f"{number:01000}" for number in range(200)]
    (tmp_path / "log").write_text("\n".join([*lines, "unfinished"]))
    assert list(merge_new_lines([LogReader("", str(tmp_path / "log"), tail)])) == lines[max(0, 200 - tail) :]


def test_logs_are_merged_by_time_and_followed_through_rotation(tmp_path):
    (tmp_path / "a").write_text("1:M 01 Feb 2026 00:00:00.000 * third\nfou")
    (tmp_path / "b").write_text("2:M 31 Jan 2026 00:00:00.000 * first\nsecond\n")
    readers = [LogReader(name, str(tmp_path / name), 10) for name in "abc"]
    assert [line.split()[-1] for line in merge_new_lines(readers)] == ["first", "second", "third"]
    with open(tmp_path / "a", "a") as file:
        file.write("rth\n")
    (tmp_path / "b").rename(tmp_path / "b.1")
    (tmp_path / "b").write_text("new\n")
    assert sorted(merge_new_lines(readers)) == ["a | fourth", "b | new"]


def test_exit_message_quotes_the_fatal_error_of_that_process_only(tmp_path):
    log = tmp_path / "node.log"
    log.write_text("7:M # The file cannot be loaded\n7:M # Shutting down after an error...\n7:M # bye\n8:M * Ready\n")
    assert SupervisedProcess("a", str(log), 7).record_exit(1).endswith("cannot be loaded")
    assert SupervisedProcess("a", str(log), 8).record_exit(1).endswith("Ready")
