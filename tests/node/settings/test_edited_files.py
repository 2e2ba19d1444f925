"""Each text file that a node reads gives the same result however an editor has saved it, or an error with the cause."""

import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from hashslot.node.access.file import AclFileError
from hashslot.node.aof.manifest import ManifestError, parse_manifest
from hashslot.node.runtime.configuration import read_config
from hashslot.node.runtime.process import StartError, _load_cluster
from hashslot.node.settings.config import SETTINGS, Config
from hashslot.node.settings.config_file import ConfigFileError
from hashslot.node.settings.setting_types import SettingError
from tests.support.harness import Harness

CONFIG = '# Größe\nport 7001\nsave 3600 1\nmasterauth "grüße x"\nuser ann on >pw ~app:* +@read\nrequirepass secret\n'
USERS = "# shop\n  # 名前\nuser default on nopass ~* &* +@all\nuser ann on >grüße ~app:* +@read (~tmp:* +set)\n"
MANIFEST = "file a.1.base.rdb seq 1 type b\nfile a.2.incr.aof seq 2 type i\n"
NODES = f"{'a' * 40} 127.0.0.1:7000@17000 myself,master - 0 0 3 connected 0-99\nvars currentEpoch 4 lastVoteEpoch 0\n"

EDITS: dict[str, Callable[[str], bytes]] = {
    "bom": lambda text: text.encode("utf-8-sig"),
    "crlf": lambda text: text.replace("\n", "\r\n").encode(),
    "mixed line ends": lambda text: text.replace("\n", "\r\n", 1).encode(),
    "no final newline": lambda text: text.rstrip().encode(),
    "blank lines": lambda text: text.replace("\n", "\n  \n\n").encode(),
    "trailing spaces": lambda text: text.replace("\n", "  \n").encode(),
}


def describe_config(*arguments: str) -> object:
    config = read_config(arguments)
    return [config.get(setting.name) for setting in SETTINGS], config.user_lines


def read_users(path: Path) -> object:
    redis = Harness(settings={"aclfile": str(path)})
    redis.node.users.load()
    return redis.run("ACL", "LIST")


def read_cluster(path: Path) -> object:
    cluster = _load_cluster(Config(), path, Harness().node.random)
    return cluster.myself.id, cluster.myself.slot_count, cluster.myself.config_epoch


READERS: dict[str, tuple[str, Callable[[Path], object]]] = {
    "config": (CONFIG, lambda path: describe_config(str(path))),
    "include": (CONFIG, lambda path: describe_config("--include", str(path))),
    "acl": (USERS, read_users),
    "manifest": (MANIFEST, lambda path: parse_manifest(path.read_bytes())),
    "nodes.conf": (NODES, read_cluster),
}


@pytest.mark.parametrize("kind", READERS)
def test_edited_file_gives_the_same_result(kind: str, tmp_path: Path) -> None:
    text, read = READERS[kind]
    clean, edited = tmp_path / "clean", tmp_path / "größe (copy) [2].CONF"
    clean.write_bytes(text.encode())
    for name, edit in EDITS.items():
        edited.write_bytes(edit(text))
        assert read(edited) == read(clean), name


@pytest.mark.parametrize("kind", READERS)
def test_utf_16_and_cr_line_endings_are_named_in_the_error(kind: str, tmp_path: Path) -> None:
    text, read = READERS[kind]
    for data, cause in ((text.encode("utf-16"), "UTF-16"), (text.replace("\n", "\r").encode(), "CR line endings")):
        (tmp_path / "file").write_bytes(data)
        with pytest.raises((ConfigFileError, AclFileError, ManifestError, StartError), match=cause):
            read(tmp_path / "file")


@pytest.mark.parametrize("kind", READERS)
def test_no_break_space_is_named_in_the_error(kind: str, tmp_path: Path) -> None:
    text, read = READERS[kind]
    (tmp_path / "file").write_bytes(text.replace(" ", "\xa0").encode())
    cause = "not printable ASCII" if kind == "nodes.conf" else r"column \d+ has a no-break space, U\+00A0"
    with pytest.raises((ConfigFileError, AclFileError, ManifestError, StartError), match=cause):
        read(tmp_path / "file")


def test_tab_in_the_acl_file_is_named_in_the_error(tmp_path: Path) -> None:
    (tmp_path / "file").write_text("user ann\ton\n")
    with pytest.raises(AclFileError, match="column 9 has a tab"):
        read_users(tmp_path / "file")


def test_acl_file_keeps_password_hashes_although_they_start_like_comments(tmp_path: Path) -> None:
    (tmp_path / "file").write_text(f"#user bob on\nuser ann on #{'a' * 64}\n")
    users = read_users(tmp_path / "file")
    assert len(users) == 2 and b"#" + b"a" * 64 in users[0]


def test_include_pattern_is_expanded_in_a_directory_with_brackets(tmp_path: Path) -> None:
    (directory := tmp_path / "data [old]").mkdir()
    (directory / "a.conf").write_text("port 7001")
    assert read_config(["--dir", str(directory), "--include", "*.conf"]).port == 7001


@pytest.mark.parametrize(
    "rules", [['~a"b'], ["~a'b", "&'"], ['~"x"'], ["~a\\b", "~größe"], ['(~a"b +get)', "(+set &')"], ["+select|'"]]
)
@pytest.mark.parametrize("name", ["app", 'a"p', "'app'"])
def test_users_are_the_same_after_config_rewrite_and_a_restart(name: str, rules: list[str], tmp_path: Path) -> None:
    redis, path = Harness(), tmp_path / "node.conf"
    redis.node.config.file = str(path)
    redis.run("ACL", "SETUSER", name, "on", ">pw", *rules)
    assert redis.run("CONFIG", "REWRITE") == "OK"
    restarted = Harness()
    for line in read_config([str(path)]).user_lines:
        restarted.run("ACL", "SETUSER", *line)
    assert restarted.run("ACL", "LIST") == redis.run("ACL", "LIST")


@pytest.mark.parametrize("setting", ["dbfilename", "appendfilename", "appenddirname"])
@pytest.mark.parametrize("name", ["..\\x", "C:x"])
def test_windows_path_is_rejected_as_a_file_name_only_on_windows(
    setting: str, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    config = Config()
    with monkeypatch.context() as patch:
        patch.setattr(sys, "platform", "linux")
        config.load(setting, [name])
        patch.setattr(sys, "platform", "win32")
        with pytest.raises(SettingError, match="can't be a path"):
            config.load(setting, [name])
    assert config.get(setting) == name
