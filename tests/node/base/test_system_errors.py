"""A port in use has the same message on every system, and a missing package is named."""

import errno
import os
import socket
import subprocess
import sys

import pytest
import redis

from hashslot import Server
from hashslot.gossip.ids import Address
from hashslot.local import ports
from hashslot.local.errors import LaunchError
from hashslot.local.launching.launch_options import LaunchOptions
from hashslot.local.launching.launcher import Launcher
from hashslot.local.remote_control import control
from hashslot.node.base.system_errors import ADDRESS_IN_USE, describe_missing_package
from hashslot.node.net.transport.sockets import ListenError, bind_sockets

WORDS_BY_SYSTEM = {"musl": "Address in use", "Windows": "Only one usage of each socket address is normally permitted"}


@pytest.fixture(params=WORDS_BY_SYSTEM)
def taken_ports(request, monkeypatch):
    """Make every port seem to be in use, in the words of another system."""

    def refuse(*_):
        raise OSError(errno.EADDRINUSE, WORDS_BY_SYSTEM[request.param])

    monkeypatch.setattr(socket.socket, "bind", refuse)


def test_node_and_launcher_report_a_port_in_use_in_the_same_words(taken_ports):
    with pytest.raises(ListenError, match=ADDRESS_IN_USE):
        bind_sockets(["127.0.0.1"], 1, "TCP")
    assert ADDRESS_IN_USE in ports.find_bind_problem(Address("127.0.0.1", 1, 2))


def test_start_is_retried_after_a_chosen_port_was_taken(taken_ports, monkeypatch):
    attempts = []

    def lose_port(launcher):
        attempts.append(launcher)
        raise LaunchError(ports.find_bind_problem(Address("127.0.0.1", 1, 2)))

    monkeypatch.setattr(Launcher, "prepare", lose_port)
    monkeypatch.setattr(control.signal, "signal", lambda *_: None)
    with pytest.raises(LaunchError):
        control._start_cluster(LaunchOptions(port=0), None)
    assert len(attempts) == 3


@pytest.mark.real
def test_commands_name_their_missing_package(tmp_path, monkeypatch):
    for module in ("orjson", "Stemmer"):
        (tmp_path / f"{module}.py").write_text("raise ModuleNotFoundError(name=__name__)\n")
    monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=os.pathsep)
    message = "this command needs the Python package {0}: run pip install {0} in this node's Python environment"
    with Server() as server, server.get_client() as client:
        client.execute_command("VADD", "vectors", "VALUES", 1, 1, "a")
        needs_orjson = ("VSIM", "vectors", "ELE", "a", "FILTER", ".n > 1")
        with pytest.raises(redis.ResponseError, match=message.format("orjson")):
            client.execute_command(*needs_orjson)
        with pytest.raises(redis.ResponseError, match=message.format("orjson")):
            client.eval("return redis.call(unpack(ARGV))", 0, *needs_orjson)
        with pytest.raises(redis.ResponseError, match=message.format("orjson")):
            client.pipeline(transaction=True).execute_command(*needs_orjson).execute()

        client.execute_command("FT.CREATE", "words", "SCHEMA", "text", "TEXT")
        with pytest.raises(redis.ResponseError, match=message.format("pystemmer")):
            client.execute_command("FT.SEARCH", "words", "running")
        print(
            "PROBE",
            client.pipeline(transaction=False)
            .hset("d", "text", "running")
            .hgetall("d")
            .execute_command("FT.SEARCH", "words", "running")
            .execute_command("FT.SEARCH", "words", "*")
            .ping()
            .execute(raise_on_error=False),
        )


def test_other_import_errors_are_not_blamed_on_a_package():
    assert describe_missing_package(ModuleNotFoundError(name="hashslot.typo")) is None
    assert describe_missing_package(ImportError(name="orjson")) is None


@pytest.mark.real
def test_program_needs_orjson_only_for_the_subcommand_that_uses_it(tmp_path):
    program = [sys.executable, "-c", "import sys; sys.modules['orjson'] = None; from hashslot.__main__ import main; main()"]
    assert "rdb" in subprocess.check_output([*program, "--help"], text=True)
    (tmp_path / "dump.rdb").touch()
    result = subprocess.run([*program, "rdb", "json", tmp_path / "dump.rdb"], capture_output=True, text=True)
    assert result.returncode == 1
    assert result.stderr == "hashslot: this command needs the Python package orjson: run pip install orjson\n"
