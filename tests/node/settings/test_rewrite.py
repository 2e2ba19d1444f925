"""CONFIG REWRITE produces the same file as redis-server 7.0, and writes it atomically."""

import os
import shlex
import stat
from pathlib import Path
from unittest.mock import patch

import pytest

from hashslot.node.settings.config import BY_NAME, SETTINGS, Config
from hashslot.node.settings.config_file import ConfigFileError, ConfigLoader, load_command_line
from hashslot.node.settings.config_rewrite import SIGNATURE, rewrite_config_file, rewrite_config_text
from tests.support import harness
from tests.support.harness import Harness
from tests.support.processes.servers import start

OLD_FILE = """# top comment
port 24555


slave-priority 50
save 900 1
save 300 10
# mid
appendonly no
maxmemory 100mb
client-output-buffer-limit normal 0 0 0
client-output-buffer-limit pubsub 1mb 1mb 60
requirepass "a b"
  hz   10
timeout 0
timeout 5
list-max-ziplist-entries 3
rename-command FLUSHALL ""
lua-time-limit 100
bind 127.0.0.1
# end
"""

CHANGES: list[dict[str, str]] = [
    {},
    {"maxmemory": "3gb", "maxmemory-clients": "5%", "loglevel": "debug", "requirepass": ""},
    {"maxmemory": "3221225473", "notify-keyspace-events": "KEA", "oom-score-adj-values": "1 2 3", "appendfsync": "no"},
    {"masterauth": 'x\n"y\x01\u00e9', "repl-backlog-size": "2mb", "shutdown-on-sigint": "save now", "timeout": "0"},
    {"save": "", "latency-tracking-info-percentiles": "", "slave-priority": "100", "lua-time-limit": "5000"},
    {"client-output-buffer-limit": "normal 1kb 2mb 3 pubsub 32mb 8mb 60", "hash-max-ziplist-entries": "7"},
    {
        "proc-title-template": "{title} {port}",
        "ignore-warnings": "x",
        "maxmemory": "0",
        "save": "1 2 3 4 5 6",
        "hz": "500",
    },
    {
        "cluster-announce-ip": "1.2.3.4",
        "dir": "/",
        "latency-tracking-info-percentiles": "1.5 100",
        "key-load-delay": "-3",
    },
]


def sorted_tail(text: str) -> tuple[list[str], list[str]]:
    """Return the preserved lines in order and the appended lines sorted (Redis appends in hash order), without users."""
    lines = [line for line in text.split("\n") if not line.startswith("user ")]
    at = lines.index(SIGNATURE)
    return lines[:at], sorted(line for line in lines[at + 1 :] if line)


@pytest.mark.real
@pytest.mark.parametrize("changes", CHANGES, ids=lambda changes: ",".join(changes) or "none")
def test_rewritten_file_matches_redis(changes: dict[str, str], tmp_path: Path) -> None:
    theirs, mine = tmp_path / "theirs.conf", tmp_path / "mine.conf"
    theirs.write_text(OLD_FILE)
    options = ["--enable-protected-configs", "yes", "--requirepass", ""]
    with start("redis", tmp_path, *options, in_place=True, file=theirs) as server:
        mine.write_text(OLD_FILE)
        config = Config(str(tmp_path))
        wanted = ["--port", str(server.port), "--bind", "127.0.0.1", "--save", "", "--dir", str(tmp_path), *options]
        load_command_line([str(mine), *wanted], config, ConfigLoader(config, command_exists=lambda name: True))
        for _ in range(2):
            rest = {name: value for name, value in changes.items() if name != "requirepass"}
            if rest:
                server.client.execute_command("CONFIG", "SET", *[word for pair in rest.items() for word in pair])
            config.set_many(rest)
            server.client.execute_command("CONFIG", "REWRITE")
            rewrite_config_file(str(mine), config, ["default on nopass"])
            assert sorted_tail(mine.read_text()) == sorted_tail(theirs.read_text())


def test_every_setting_survives_rewrite_and_reload() -> None:
    config = Config("/")
    for setting in SETTINGS:
        config.__dict__[setting.attribute] = pick_non_default_value(setting.name, config)
    again = Config("/tmp")
    ConfigLoader(again).load_text(rewrite_config_text("", config).replace("replicaof", "# replicaof"))
    different = [
        setting.name
        for setting in SETTINGS
        if setting.name != "replicaof" and config.format_value(setting.name) != again.format_value(setting.name)
    ]
    assert different == []


CANDIDATES = [
    "yes", "no", "17", "77", 'odd "name"\x7f', "1.2.3.4", "::1", "1 2", "1 2 3", "x", "{port}", "/", "KEA", "always",
    "local", "swapdb", "debug", "ip", "save now", "hostname", "clients", "CN", "json", "iso8601", "relaxed", "upstart",
    "best-effort", "allkeys-lru", "allchannels", "panic", "optional", "local1", "normal 1 2 3",
]  # fmt: skip


def pick_non_default_value(name: str, config: Config) -> object:
    """Return a non-default value for the setting `name` if one of `CANDIDATES` parses. It need not be sensible."""
    setting = BY_NAME[name]
    for text in CANDIDATES:
        try:
            value = setting.parse(text.split(" ") if setting.multi_argument else [text], setting.default)
        except ValueError:
            continue
        if value != setting.default:
            return value
    return config.get(name)


def test_empty_file_gets_the_non_default_settings() -> None:
    config = Config("/")
    config.set_many({"maxclients": "77"})
    lines = rewrite_config_text("", config).split("\n")
    assert lines[0] == SIGNATURE
    assert set(lines[1:]) == {
        "maxclients 77", 'dir "/"', "save 3600 1", "save 300 100", "save 60 10000",
        "latency-tracking-info-percentiles 50 99 99.9", "",
    }  # fmt: skip


def test_user_lines_are_replaced_only_if_given() -> None:
    old = "user a on\nport 1\nuser b off\n"
    assert "user a on\nport 6379\nuser b off\n" in rewrite_config_text(old, Config("/"))
    assert rewrite_config_text(old, Config("/"), ["c on"]).startswith("user c on\nport 6379\n\n# Generated")


def test_a_rewrite_is_atomic_and_keeps_the_mode(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    path = tmp_path / "node.conf"
    path.write_text("# old\n")
    path.chmod(0o600)
    rewrite_config_file(str(path), Config("/"))
    assert path.read_text().startswith("# old\n\n# Generated")
    assert stat.S_IMODE(path.stat().st_mode) == 0o600
    before = path.read_text()

    def broken(_handle: int) -> None:
        raise OSError("disk full")

    monkeypatch.setattr(os, "fsync", broken)
    config = Config("/")
    config.set_many({"hz": "99"})
    with pytest.raises(OSError, match="disk full"):
        rewrite_config_file(str(path), config)
    assert path.read_text() == before
    assert sorted(entry.name for entry in tmp_path.iterdir()) == ["node.conf"]


def test_missing_file_is_created(tmp_path: Path) -> None:
    path = tmp_path / "new.conf"
    rewrite_config_file(str(path), Config("/"))
    assert path.read_text().startswith(SIGNATURE)


def restart_after_rewrite(directory: Path, files: dict[str, str], options: str, *requests: str) -> tuple[Harness, Harness]:
    """Start a node from node.conf, and return it and its successor, after `requests` and two rewrites."""
    for name, text in files.items():
        (directory / name).parent.mkdir(exist_ok=True)
        (directory / name).write_text(text)
    nodes = []
    for _ in range(3):
        config = Config(str(directory))
        load_command_line([str(directory / "node.conf"), *shlex.split(options)], config)
        with patch.object(harness, "Config", lambda config=config: config), patch.object(Config, "load"):
            nodes.append(node := Harness())
        for request in requests if len(nodes) == 1 else ():
            node.run(*shlex.split(request))
        node.run("CONFIG", "REWRITE")
    return nodes[0], nodes[-1]


SHARED = "save 900 1\nsave 300 10\nmaxclients 77\nuser ann on >x ~* +@all\n"
PROMOTE = ("REPLICAOF 127.0.0.1 2", "REPLICAOF NO ONE")
CHANGE_SHARED = ("CONFIG SET save '60 5' maxclients 10000", "ACL SETUSER ann off")


@pytest.mark.parametrize(
    ("files", "options", "requests"),
    [
        ({"node.conf": ""}, "--user app on >x ~* +@all --user 'default on nopass ~* +@all'", ()),
        ({"node.conf": "save 900 1\n"}, "--save '300 10'", ()),
        ({"node.conf": "", "data/keep": ""}, "--dir data", ()),
        ({"node.conf": "", "shared": SHARED}, "--include shared --dir /", ()),
        ({"node.conf": "include shared\n", "shared": SHARED}, "--dir /", ()),
        ({"node.conf": "include shared\n", "shared": SHARED}, "", CHANGE_SHARED),
        ({"node.conf": "maxclients 5\nsave 1 1\nuser bob on\ninclude shared\n", "shared": SHARED}, "", CHANGE_SHARED),
        ({"node.conf": "dir data\ninclude shared\n", "data/shared": SHARED}, "--dir /", ()),
        ({"node.conf": "include-shared shared\n", "shared": SHARED + "rename-command KEYS ''\n"}, "", CHANGE_SHARED),
        ({"node.conf": "include shared\n", "shared": "replicaof 127.0.0.1 1\n"}, "", PROMOTE),
    ],
)  # fmt: skip
def test_same_start_after_a_rewrite_gives_the_same_settings_and_users(files, options, requests, tmp_path: Path) -> None:
    before, after = restart_after_rewrite(tmp_path, files, options, *requests)
    for request in (("CONFIG", "GET", "*"), ("ACL", "LIST"), ("COMMAND", "COUNT")):
        assert after.run(*request) == before.run(*request)


def test_deleted_user_of_an_included_file_cannot_log_in_after_a_rewrite(tmp_path: Path) -> None:
    _, after = restart_after_rewrite(tmp_path, {"node.conf": "include shared\n", "shared": SHARED}, "", "ACL DELUSER ann")
    assert after.error("AUTH", "ann", "x").startswith("WRONGPASS")


@pytest.mark.parametrize(
    ("text", "options"), [("user a on\nuser a off\n", ""), ("include shared\n", "--user ann"), ("", "--user a --user a")]
)
def test_user_is_declared_at_most_once_in_the_main_file_and_once_elsewhere(text: str, options: str, tmp_path: Path) -> None:
    with pytest.raises(ConfigFileError, match="Duplicate user found"):
        restart_after_rewrite(tmp_path, {"node.conf": text, "shared": SHARED}, options)
