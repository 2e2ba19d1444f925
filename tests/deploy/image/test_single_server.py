"""What `hashslot:server` makes of the commands, variables and mounts for the images of one server."""

import shlex
from pathlib import Path

import pytest

from deploy.image import single_server
from deploy.image.modes import BITNAMI_SERVER_COMMANDS, Mode, choose_mode
from deploy.image.mounts import BITNAMI_DIRECTORY, OFFICIAL_DIRECTORY
from deploy.image.redis_server import list_warnings
from deploy.image.variables import ContainerConfigError, Variables
from hashslot.node.runtime.configuration import read_config

RUN = BITNAMI_SERVER_COMMANDS[0]


@pytest.fixture
def start(tmp_path, monkeypatch):
    """A function that returns the configuration and the warnings of a container whose data is in `tmp_path`."""
    monkeypatch.setattr(single_server, "STACK_FILE", str(tmp_path / "stack.conf"))

    def read(command="", mounts=(), **environ):
        variables, tokens = Variables({"HASHSLOT_IMAGE": "server", **environ}), shlex.split(command)
        mode, arguments = choose_mode(tokens, variables, lambda name: True, lambda path: False)
        assert mode == Mode.SERVER
        program = tokens[0] if tokens else ""
        config = read_config(single_server.build_server_arguments(program, arguments, variables, tmp_path, mounts))
        return config, "\n".join(list_warnings(config, variables.remaining))

    return read


@pytest.mark.parametrize("command", ["", "--hz 10", "redis-server", "valkey-server", "redis-stack-server"])
def test_defaults_are_those_of_the_official_image(start, command):
    config, warnings = start(command)
    assert (config.port, config.appendonly, config.cluster_enabled, warnings) == (6379, False, False, "")
    assert config.format_value("save") == read_config([]).format_value("save")


@pytest.mark.parametrize(
    ("command", "given"),
    [
        ("", {"REDIS_PASSWORD": "pw"}),
        ("", {"VALKEY_PASSWORD": "pw"}),
        ("/run.sh --hz 5", {"REDIS_PASSWORD": "pw"}),
        ("redis-server", {"REDIS_PASSWORD": "pw", "mounts": [BITNAMI_DIRECTORY]}),
        ("", {"REDIS_ARGS": "--requirepass pw"}),
        ("", {"REDIS_EXTRA_FLAGS": "--requirepass pw"}),
        ("valkey-server --requirepass other", {"VALKEY_EXTRA_FLAGS": "--requirepass pw"}),
    ],
)
def test_password_of_each_image_is_required(start, command, given):
    config, warnings = start(command, **given)
    assert (config.requirepass, warnings) == ("pw", "")


@pytest.mark.parametrize(
    ("command", "environ", "warning"),
    [
        ("redis-server", {"REDIS_PASSWORD": "pw"}, "REDIS_PASSWORD is IGNORED"),
        ("", {"REDIS_HOST_PASSWORD": "pw"}, "REDIS_HOST_PASSWORD is IGNORED"),
        ("", {"MY_FLAGS": "--requirepass pw"}, "MY_FLAGS is IGNORED"),
        ("", {"REDIS_PASSWORD": ""}, "REDIS_PASSWORD is empty"),
    ],
)
def test_password_that_does_not_apply_is_reported(start, command, environ, warning):
    config, warnings = start(command, **environ)
    assert not config.requirepass and warning in warnings


def test_file_of_redis_stack_applies_before_its_variable(start, tmp_path):
    (tmp_path / "stack.conf").write_text("requirepass pw\nhz 20\ndaemonize yes\n")
    config, _ = start(REDIS_ARGS="--hz 30")
    assert (config.requirepass, config.hz, config.daemonize) == ("pw", 30, False)


def test_bitnami_replica_follows_its_primary(start):
    config, warnings = start(REDIS_REPLICATION_MODE="slave", REDIS_MASTER_HOST="a", REDIS_MASTER_PASSWORD="pw")
    assert (config.format_value("replicaof"), config.masterauth, warnings) == ("a 6379", "pw", "")


@pytest.mark.parametrize(
    ("command", "environ", "reason"),
    [(RUN, {}, "ALLOW_EMPTY_PASSWORD"), ("", {"REDIS_REPLICATION_MODE": "replica"}, "REDIS_MASTER_HOST")],
)
def test_incomplete_variables_are_refused(start, command, environ, reason):
    with pytest.raises(ContainerConfigError, match=reason):
        start(command, **environ)


@pytest.mark.parametrize(("files", "uses_aof"), [([], True), (["dump.rdb"], False), (["dump.rdb", "appendonlydir"], True)])
def test_bitnamis_directory_has_the_aof_on_unless_it_has_only_a_snapshot(start, tmp_path, monkeypatch, files, uses_aof):
    monkeypatch.setattr(single_server, "BITNAMI_DIRECTORIES", [tmp_path])
    for name in files:
        (tmp_path / name).touch()
    assert start()[0].appendonly == uses_aof


@pytest.mark.parametrize(
    ("command", "given"),
    [
        ("", {"REDIS_RDB_POLICY_DISABLED": "yes"}),
        ("", {"REDIS_EXTRA_FLAGS": "--save"}),
        ("", {"mounts": [Path("/opt/bitnami/redis/mounted-etc/overrides.conf")]}),
        (f"{RUN} --save ''", {"ALLOW_EMPTY_PASSWORD": "yes"}),
    ],
)
def test_aof_is_on_in_any_directory_if_bitnamis_settings_may_turn_off_snapshots(start, tmp_path, command, given):
    (tmp_path / "dump.rdb").touch()
    assert start(command, **given)[0].appendonly
    assert start(command, REDIS_DATA_DIR=str(tmp_path), **given)[0].appendonly
    assert not start(command, REDIS_AOF_ENABLED="no", **given)[0].appendonly


@pytest.mark.parametrize(
    ("mounts", "with_data", "expected"),
    [
        ([], [], OFFICIAL_DIRECTORY),
        ([BITNAMI_DIRECTORY.parent], [], BITNAMI_DIRECTORY),
        ([BITNAMI_DIRECTORY], [OFFICIAL_DIRECTORY], OFFICIAL_DIRECTORY),
        ([BITNAMI_DIRECTORY, OFFICIAL_DIRECTORY], [BITNAMI_DIRECTORY], BITNAMI_DIRECTORY),
    ],
)
def test_directory_with_data_is_preferred_to_a_mounted_one(monkeypatch, mounts, with_data, expected):
    monkeypatch.setattr(single_server, "has_data", with_data.__contains__)
    assert single_server.choose_directory(OFFICIAL_DIRECTORY, mounts) == expected
