"""DEBUG in process."""

from pathlib import Path

import pytest

from hashslot.node.commands.server import debug
from hashslot.node.protocol.resp import Push, encode3
from tests.support.harness import Harness

REFUSED = "ERR DEBUG command not allowed."


@pytest.fixture
def redis() -> Harness:
    return Harness(settings={"enable-debug-command": "yes"})


def test_enable_debug_command_controls_access() -> None:
    assert Harness().error("DEBUG", "JMAP").startswith(REFUSED)
    local = Harness(settings={"enable-debug-command": "local"})
    local.client.ip = "10.1.1.1"
    assert local.error("DEBUG", "JMAP").startswith(REFUSED)
    local.client.ip = "127.0.0.1"
    assert local.run("DEBUG", "JMAP") == "OK"
    local.client.ip = ""
    assert local.error("DEBUG", "JMAP").startswith(REFUSED)
    local.client.unix = True
    assert local.run("DEBUG", "JMAP") == "OK"


def test_digest_depends_on_contents_but_not_on_order(redis: Harness) -> None:
    redis.run("HSET", "h", "a", 1, "b", 2)
    redis.run("SET", "k", 12)
    first = redis.run("DEBUG", "DIGEST")
    redis.run("DEL", "h", "k")
    redis.run("SET", "k", "12")
    redis.run("HSET", "h", "b", 2, "a", 1)
    assert redis.run("DEBUG", "DIGEST") == first
    redis.run("EXPIRE", "k", 10)
    assert redis.run("DEBUG", "DIGEST") != first
    redis.run("PERSIST", "k")
    redis.run("MOVE", "k", 1)
    assert redis.run("DEBUG", "DIGEST") != first


def test_populate_keeps_existing_keys_and_is_not_propagated(redis: Harness) -> None:
    redis.run("SET", "key:1", "mine")
    assert redis.run("DEBUG", "POPULATE", 3) == "OK"
    assert redis.run("MGET", "key:0", "key:1", "key:2") == [b"value:0", b"mine", b"value:2"]
    redis.run("DEBUG", "POPULATE", 1, "p", 3)
    assert redis.run("GET", "p:0") == b"val"


def test_protocol_push_comes_before_its_reply(redis: Harness) -> None:
    sent: list[bytes] = []
    redis.client.send = sent.append
    assert redis.error("DEBUG", "PROTOCOL", "push") == "ERR RESP2 is not supported by this command"
    redis.client.set_protocol(3)
    assert redis.run("DEBUG", "PROTOCOL", "push") == b"Some real reply following the push reply"
    assert sent == [encode3(Push([b"server-cpu-usage", 42]))]
    assert redis.wire("DEBUG", "PROTOCOL", "attrib", protocol=3).startswith(b"|1\r\n$14\r\nkey-popularity\r\n*2\r\n")


def test_active_expiry_can_be_switched_off(redis: Harness) -> None:
    redis.run("SET", "k", "v", "PX", 1)
    redis.advance(5)
    redis.run("DEBUG", "SET-ACTIVE-EXPIRE", 0)
    assert redis.node.expiry.expire_keys(10) == 0
    redis.run("DEBUG", "SET-ACTIVE-EXPIRE", 1)
    assert redis.node.expiry.expire_keys(10) == 1


def test_tuning_subcommands_are_accepted(redis: Harness) -> None:
    redis.run("DEBUG", "DROP-CLUSTER-PACKET-FILTER", 3)
    redis.run("DEBUG", "CLOSE-CLUSTER-LINK-ON-PACKET-DROP", 1)
    redis.run("DEBUG", "QUICKLIST-PACKED-THRESHOLD", "1kb")
    for accepted in ("PEAK-RESET-TIME 100", "PEAK-RESET-TIME never", "RESIZING 0"):
        assert redis.run("DEBUG", "REPLYBUFFER", *accepted.split()) == "OK"
    assert redis.error("DEBUG", "REPLYBUFFER", "PEAK-RESET-TIME", "x") == "ERR value is not an integer or out of range"
    assert "unknown subcommand" in redis.error("DEBUG", "REPLYBUFFER", "x", 1)
    switches = redis.node.debug
    for name, switch in (("PAUSE-CRON", "pause_cron"), ("SET-DISABLE-DENY-SCRIPTS", "disable_deny_scripts")):
        assert redis.run("DEBUG", name, 1) == "OK"
        assert getattr(switches, switch)
        redis.run("DEBUG", name, 0)
        assert not getattr(switches, switch)
    switches = redis.node.debug
    assert (switches.drop_packet_filter, switches.close_link_on_drop) == (3, True)
    before = redis.node.replication.id
    redis.run("DEBUG", "CHANGE-REPL-ID")
    assert redis.node.replication.id != before


def test_replicate_propagates_a_command_without_running_it(redis: Harness) -> None:
    stream: list[list[bytes]] = []
    redis.node.replication.is_feeding = True
    redis.node.replication.feed = lambda database, args: stream.append(list(args))  # type: ignore[method-assign]
    redis.run("DEBUG", "REPLICATE", "SET", "a", "b")
    assert stream == [[b"SET", b"a", b"b"]] and redis.run("GET", "a") is None


def test_stringmatch(redis: Harness) -> None:
    assert redis.run("DEBUG", "STRINGMATCH-LEN", "a*c", "abbc") == 1
    assert redis.run("DEBUG", "STRINGMATCH-LEN", "a*c", "abb") == 0


def test_sleep_blocks_for_the_given_time(redis: Harness, monkeypatch: pytest.MonkeyPatch) -> None:
    slept: list[float] = []
    monkeypatch.setattr(debug.time, "sleep", slept.append)
    for text in ("0.25", "3", "-1", "x", "1e-3s"):
        assert redis.run("DEBUG", "SLEEP", text) == "OK"
    assert slept == [0.25, 3.0, 0.0, 0, 0.001]


def test_panic_ends_the_process(redis: Harness, monkeypatch: pytest.MonkeyPatch) -> None:
    ended: list[str] = []
    monkeypatch.setattr(debug.os, "abort", lambda: ended.append("abort"))
    redis.run("DEBUG", "PANIC")
    assert ended == ["abort"]


def test_restart_writes_the_settings_first(redis: Harness, tmp_path: Path) -> None:
    path = tmp_path / "redis.conf"
    redis.node.identity.config_file = str(path)
    redis.run("CONFIG", "SET", "hz", "44")
    assert redis.run("DEBUG", "RESTART", 20) == "OK"
    assert "hz 44" in path.read_text()
    assert redis.io.calls == [("call_later", 20)]


def test_listpack_and_object_describe_a_value(redis: Harness, capsys: pytest.CaptureFixture[str]) -> None:
    redis.run("HSET", "h", "f", "v")
    assert redis.run("DEBUG", "LISTPACK", "h") == "Listpack structure printed on stdout"
    assert capsys.readouterr().out.startswith('"h": ')
    redis.run("SET", "k", 12)
    assert redis.error("DEBUG", "LISTPACK", "k") == "ERR Not a listpack encoded object."
    assert " encoding:int serializedlength:2 " in redis.run("DEBUG", "OBJECT", "k")


def test_reload_loads_what_it_has_saved(tmp_path: Path) -> None:
    redis = Harness(settings={"enable-debug-command": "yes", "dir": str(tmp_path)})
    redis.run("RPUSH", "list", *range(1000))
    redis.run("HSET", "hash", "f", "v")
    redis.run("HPEXPIRE", "hash", 1000, "FIELDS", 1, "f")
    redis.run("SELECT", 2)
    redis.run("SET", "soon", 1, "PX", 1000)
    digest = redis.run("DEBUG", "DIGEST")
    assert redis.run("DEBUG", "RELOAD") == "OK"
    assert redis.run("DEBUG", "DIGEST") == digest
    redis.run("SET", "later", 1)
    assert redis.error("DEBUG", "RELOAD", "NOSAVE", "NOFLUSH").startswith("ERR Error trying to load the RDB dump")
    assert redis.run("DEBUG", "RELOAD", "NOSAVE", "NOFLUSH", "MERGE") == "OK"
    assert redis.run("EXISTS", "soon", "later") == 2
    redis.advance(1000)
    assert redis.run("DEBUG", "RELOAD", "nosave") == "OK"
    assert redis.run("EXISTS", "soon", "later") == 0
    redis.run("SELECT", 0)
    redis.advance(0)
    assert redis.run("KEYS", "*") == [b"list"]
    assert redis.error("DEBUG", "RELOAD", "x") == "ERR DEBUG RELOAD only supports the MERGE, NOFLUSH and NOSAVE options."


def test_log_writes_to_the_log(redis: Harness, caplog: pytest.LogCaptureFixture) -> None:
    assert redis.run("DEBUG", "LOG", b"caf\xc3\xa9 \xff") == "OK"
    assert caplog.messages == ["DEBUG LOG: caf\u00e9 \\xff"]


def test_help_names_every_subcommand(redis: Harness) -> None:
    lines = redis.run("DEBUG", "HELP")
    for name in debug._SUBCOMMANDS:
        assert any(line.split(" ")[0] == name.decode() for line in lines), name
    assert redis.error("DEBUG", "SLEEP").startswith("ERR unknown subcommand or wrong number of arguments for 'SLEEP'.")
