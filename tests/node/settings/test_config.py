"""Tests of `Config`: atomic CONFIG SET, listeners and vetoes, typed attributes, and the generated settings page."""

import pytest

from hashslot.node.settings.compound_types import BufferLimit
from hashslot.node.settings.config import BY_NAME, SETTINGS, Config, ConfigError
from hashslot.node.settings.document import render_help_text, render_page


def test_attributes_are_typed_plain_values() -> None:
    config = Config("/data")
    assert (config.maxclients, config.bind, config.appendonly) == (10000, ("127.0.0.1", "-::1"), False)
    assert config.client_output_buffer_limit.replica == BufferLimit(256 << 20, 64 << 20, 60)
    assert config.get("SLAVE-PRIORITY") == config.replica_priority == 100
    assert config.dir == "/data"
    assert "maxclients" in config.__dict__
    with pytest.raises(KeyError):
        config.get("nothing")


def test_set_many_changes_nothing_if_one_value_is_invalid() -> None:
    config = Config()
    with pytest.raises(ConfigError, match=r"related to argument 'hz'\) - argument couldn't"):
        config.set_many({"timeout": "5", "maxmemory": "1gb", "hz": "x"})
    assert (config.timeout, config.maxmemory, config.hz) == (0, 0, 10)


@pytest.mark.parametrize("names", [("appendonly", "sync-eligible"), ("sync-eligible", "appendonly")])
def test_running_node_that_becomes_synchronous_with_an_aof_gets_always_unless_it_has_chosen(names) -> None:
    config, chosen = Config(), Config()
    chosen.set_many({"appendfsync": "everysec"})
    received = []
    config.on_change("appendfsync", received.append)
    for name in names:
        assert config.appendfsync == "everysec"
        config.set_many({name: "yes"})
        chosen.set_many({name: "yes"})
    assert (config.appendfsync, received, chosen.appendfsync) == ("always", ["always"], "everysec")


def test_listeners_are_called_only_for_changed_values() -> None:
    config = Config()
    received: list[object] = []
    config.on_change("slave-priority", received.append)
    config.on_change(Config.timeout, received.append)
    config.set_many({"replica-priority": "100", "timeout": "7"})
    config.set_many([("slave-priority", "5"), ("replica-priority", "6")])
    assert received == [7, 6]


def test_listener_veto_restores_all_values_and_notifies_listeners() -> None:
    config = Config()
    received: list[tuple[str, int]] = []

    def timeout(value: int) -> None:
        received.append(("timeout", value))

    def clients(value: int) -> str | None:
        received.append(("maxclients", value))
        return "Unable to set" if value > 20000 else None

    config.on_change(Config.timeout, timeout)
    config.on_change(Config.maxclients, clients)
    with pytest.raises(ConfigError) as raised:
        config.set_many({"timeout": "9", "maxclients": "30000", "hz": "50"})
    assert str(raised.value) == "ERR CONFIG SET failed (possibly related to argument 'maxclients') - Unable to set"
    assert (config.timeout, config.maxclients, config.hz) == (0, 10000, 10)
    assert received == [("timeout", 9), ("maxclients", 30000), ("timeout", 0), ("maxclients", 10000)]


@pytest.mark.parametrize(
    ("allowed", "local", "passes"), [("no", True, 0), ("local", False, 0), ("local", True, 1), ("yes", False, 1)]
)
def test_protected_settings_require_enable_protected_configs(allowed: str, local: bool, passes: int) -> None:
    config = Config()
    config.load("enable-protected-configs", [allowed])
    if passes:
        config.set_many({"dbfilename": "x"}, local=local)
        assert config.dbfilename == "x"
    else:
        with pytest.raises(ConfigError, match="can't set protected config"):
            config.set_many({"dbfilename": "x"}, local=local)


def test_two_configurations_share_nothing() -> None:
    first, other = Config(), Config()
    first.set_many({"hz": "99"})
    first.user_lines.append(("a",))
    assert (other.hz, other.user_lines) == (10, [])


def test_hidden_settings_need_their_exact_name() -> None:
    config = Config()
    assert b"key-load-delay" not in config.get_matching([b"*"])
    assert config.get_matching([b"key-load-delay"]) == {b"key-load-delay": b"0"}


def test_choices_of_newer_servers_are_accepted_but_not_listed_in_errors() -> None:
    config = Config()
    config.set_many(
        {"repl-diskless-load": "flush-before-load", "loglevel": "nothing", "shutdown-on-sigterm": "failover safe"}
    )
    assert config.shutdown_on_sigterm == "safe failover"
    with pytest.raises(ConfigError, match=r"one of the following: disabled, on-empty-db, swapdb$"):
        config.set_many({"repl-diskless-load": "x"})


@pytest.mark.parametrize(
    ("name", "value", "reason"),
    [
        ("cluster-announce-client-ipv4", "x", "Invalid IPv4 address"),
        ("cluster-announce-client-ipv6", "1.2.3.4", "Invalid IPv6"),
        ("rdma-bind", "x", "No RDMA building support."), ("locale-collate", "xx", "Invalid locale name"),
        ("slot-migration-max-failover-repl-bytes", "-2",
        "argument must be between -1 and 9223372036854775807 inclusive"),
        ("cluster-announce-human-nodename", "a b", "invalid character"),
        ("maxmemory", "18446744073709551616", "memory value"),
        ("unixsocketgroup", "x", "can't set immutable config"),
        ("maxmemory-samples", "65", "between 1 and 64 inclusive"),
    ],
)  # fmt: skip
def test_settings_of_newer_servers_are_checked(name: str, value: str, reason: str) -> None:
    with pytest.raises(ConfigError, match=reason):
        Config().set_many({name: value})


def test_settings_page_and_help_list_every_setting() -> None:
    text, help_output = render_page(), render_help_text()
    assert all(f"`{name}`" in text for name in BY_NAME)
    assert all(setting.name in help_output for setting in SETTINGS)
