"""The warnings about mounted passwords and data that a container's server does not use."""

from pathlib import Path

import pytest

from deploy.image import hashslot_program, ignored_files
from deploy.image.mounts import parse_mounts
from deploy.image.redis_server import list_file_warnings
from hashslot.node.runtime.configuration import read_config


@pytest.fixture
def volume(tmp_path, monkeypatch):
    """An empty directory beside the working directory."""
    monkeypatch.setattr(ignored_files, "DATA_DIRECTORIES", ())
    for name in ("volume", "data"):
        (tmp_path / name).mkdir()
    monkeypatch.chdir(tmp_path / "data")
    return tmp_path / "volume"


def report(mounts, *arguments):
    arguments = list(map(str, arguments))
    return "\n".join(list_file_warnings(read_config(arguments), arguments, mounts))


def test_only_the_users_mounts_are_listed():
    mountinfo = f"""\
1 0 0:1 / / rw - overlay overlay rw
2 1 0:2 / /tmp rw - tmpfs tmpfs rw
3 1 8:1 /docker/volumes/{"a" * 64}/_data /data rw - ext4 /dev/sda rw
4 1 8:1 /docker/hosts /etc/hosts rw - ext4 /dev/sda rw
5 1 8:1 /docker/volumes/store/_data /my\\040data rw master:1 - ext4 /dev/sda rw
"""
    assert parse_mounts(mountinfo) == [Path("/my data")]


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
@pytest.mark.parametrize("line", ['RequirePass "s3 cret"', "user default on >cret"])
def test_password_in_a_file_is_reported_unless_the_server_reads_it(volume, encoding, line):
    (file := volume / "any.conf").write_text(f"{line}\r\n", encoding=encoding)
    for mount in (file, volume):
        assert f"The password in {file} is IGNORED" in report([mount])
        assert report([mount], file) == report([mount], "--include", file) == ""


def test_file_in_utf_16_is_reported_as_unreadable(volume):
    (file := volume / "any.conf").write_text("requirepass secret", encoding="utf-16")
    assert "IGNORED, because the server cannot read it: it has text in UTF-16" in report([volume])
    assert ignored_files.list_named_paths([str(file)]) == {file}


def test_empty_volume_is_reported_unless_it_has_a_use_or_the_data_is_in_another(volume):
    assert f"The volume at {volume} is IGNORED" in report([volume])
    assert report([volume], "--dir", volume) == report([volume], "--logfile", volume / "log") == ""
    assert report([volume, Path.cwd()]) == ""


@pytest.mark.parametrize("name", ["dump.rdb", "appendonlydir", "data/dump.rdb"])
def test_data_in_another_directory_is_reported(volume, name):
    (file := volume / name).parent.mkdir(exist_ok=True)
    file.touch()
    assert f"The data in {file.parent} is IGNORED" in report([volume, Path.cwd()])
    assert report([volume], "--dir", file.parent) == ""


def test_whole_cluster_names_the_other_tag_only_if_it_finds_signs_of_one_server(volume):
    def names_tag(*options, mounts=(), **environ):
        return "hashslot:server" in "".join(hashslot_program.list_warnings(["up", *options], environ, mounts))

    assert not names_tag() and not names_tag(SENTINEL="true") and not names_tag("--dir", str(volume), mounts=[volume])
    assert names_tag("--port", "6379") and names_tag(REDIS_ARGS="--hz 5") and names_tag(mounts=[volume])
    (volume / "dump.rdb").touch()
    assert names_tag("--dir", str(volume), mounts=[volume])
