"""The preparation of cgroup v2 for a nested Docker engine, on a directory that follows the kernel's rules."""

import errno
from pathlib import Path

import pytest

from tests.support.containers.cgroups import LEAF, enable_nesting


class FakeCgroup:
    """The top cgroup of a container, with the processes 1, 7 and 8. It handles every `Path.write_text`."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.processes = ["1", "7", "8"]
        self.moved: list[str] = []
        self.exiting: set[str] = set()
        """Processes that exit just before they are moved."""
        self.children: dict[str, str] = {}
        """The child that a process forks just before it is moved."""
        self.subtree_control = ""
        (path / "cgroup.type").write_bytes(b"domain\n")
        (path / "cgroup.controllers").write_bytes(b"cpu memory pids\n")
        self._list_processes()

    def write(self, path: Path, text: str) -> None:
        if path == self.path / "cgroup.subtree_control":
            if self.processes:
                raise OSError(errno.EBUSY, "Device or resource busy")
            self.subtree_control = text
        else:
            assert path == self.path / LEAF / "cgroup.procs" and path.parent.is_dir()
            self._move(text)

    def _move(self, pid: str) -> None:
        self.processes.remove(pid)
        if pid in self.children:
            self.processes.append(self.children[pid])
        self._list_processes()
        if pid in self.exiting:
            raise OSError(errno.ESRCH, "No such process")
        self.moved.append(pid)

    def _list_processes(self) -> None:
        (self.path / "cgroup.procs").write_bytes("\n".join(self.processes).encode())


@pytest.fixture
def cgroup(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> FakeCgroup:
    fake = FakeCgroup(tmp_path)
    monkeypatch.setattr(Path, "write_text", lambda path, text: fake.write(path, text))
    return fake


def test_processes_move_to_a_child_and_all_controllers_are_passed_on(cgroup: FakeCgroup) -> None:
    enable_nesting(cgroup.path)
    assert cgroup.moved == ["1", "7", "8"]
    assert cgroup.subtree_control == "+cpu +memory +pids"


def test_second_call_changes_nothing(cgroup: FakeCgroup) -> None:
    enable_nesting(cgroup.path)
    enable_nesting(cgroup.path)
    assert cgroup.moved == ["1", "7", "8"]
    assert cgroup.subtree_control == "+cpu +memory +pids"


def test_nesting_is_enabled_although_processes_exit_and_fork_meanwhile(cgroup: FakeCgroup) -> None:
    cgroup.exiting = {"7"}
    cgroup.children = {"8": "9"}
    enable_nesting(cgroup.path)
    assert cgroup.moved == ["1", "8", "9"]
    assert cgroup.subtree_control == "+cpu +memory +pids"


def test_error_is_raised_if_the_cgroup_never_becomes_empty(cgroup: FakeCgroup) -> None:
    cgroup.children = {"8": "9", "9": "8"}
    with pytest.raises(OSError, match="busy"):
        enable_nesting(cgroup.path)


@pytest.mark.parametrize(
    "absent",
    [["cgroup.type"], ["cgroup.type", "cgroup.controllers", "cgroup.procs"]],
    ids=["the host's root cgroup", "cgroup v1"],
)
def test_other_cgroups_are_not_touched(cgroup: FakeCgroup, absent: list[str]) -> None:
    for name in absent:
        (cgroup.path / name).unlink()
    enable_nesting(cgroup.path)
    assert not cgroup.moved and not cgroup.subtree_control
    assert not (cgroup.path / LEAF).exists()
