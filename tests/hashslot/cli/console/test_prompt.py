"""The prompt, with its history, completions and hints."""

import os
import pty
import select
import signal
import subprocess
from contextlib import closing

import pytest

from hashslot.cli.console.arguments import ConsoleError, ConsoleOptions
from hashslot.cli.console.command_docs import fetch_command_docs
from hashslot.cli.console.prompt import PrivateHistory
from hashslot.cli.console.runner import run_command
from hashslot.cli.console.session import ConsoleSession
from tests.support.processes.polling import until
from tests.support.processes.servers import start
from tests.support.processes.up import COMMAND

pytestmark = pytest.mark.real


@pytest.fixture(scope="module", params=["hashslot", "redis8"])
def server(request, tmp_path_factory):
    with start(request.param, tmp_path_factory.mktemp("prompt")) as running:
        yield running


def open_session(server):
    options = ConsoleOptions(is_redis_cli=False)
    options.output = "raw"
    return closing(ConsoleSession(options, [(server.host, server.port)]))


def test_hints_and_completions_follow_what_has_been_typed(server):
    with open_session(server) as session:
        docs = fetch_command_docs(session)
    hints = {
        "get": "key",
        "get k": "",
        "nothing": "",
        "hset h": "field value [field value ...]",
        "hset h a 1": "[field value [field value ...]]",
        "client setname": "connection-name",
        "scan 0 count 5": "[MATCH pattern] [TYPE type]",
        "scan 0 type": "[TYPE type] [MATCH pattern] [COUNT count]",
        "zadd z nx gt ch incr": "score member [score member ...]",
    }
    assert {typed: docs.format_hint(typed.split()) for typed in hints} == hints
    assert docs.list_completions([], "hgeta") == ["hgetall"]
    assert docs.list_completions(["client"], "SETN") == docs.list_completions(["help", "client"], "SETN") == ["SETNAME"]
    assert docs.list_completions(["set", "k", "v"], "p") == ["px", "pxat"]
    assert docs.list_completions(["set", "k", "v", "ex", "1"], "p") == docs.list_completions(["set"], "p") == []
    assert "  GET key\n" in docs.format_help("get") and "  LPUSH key" in docs.format_help("@list")
    for name, command in docs.commands.items():  # No command's syntax can make the search for a hint fail or loop.
        tokens = [token for argument in command.arguments for token in argument.list_tokens()]
        docs.format_hint([*name.split(), "1", "1", *(each for token in tokens for each in (token, "1"))])


def test_closed_connection_is_reopened_unless_it_had_a_transaction(server, capfdbinary):
    def disconnect():
        server.execute("CLIENT", "KILL", "ID", str(session.execute([b"CLIENT", b"ID"])))

    with open_session(server) as session:
        run_command(session, [b"select", b"3"])
        disconnect()
        select.select([session.connect()], [], [], 10)
        run_command(session, [b"client", b"info"])
        assert b" db=3 " in capfdbinary.readouterr().out
        run_command(session, [b"watch", b"k"])
        disconnect()
        with pytest.raises(ConsoleError):
            run_command(session, [b"ping"])


def test_history_is_private_bounded_and_has_no_passwords(tmp_path):
    secret = ["AUTH pw", "2 'auth' pw", 'auth "pw', "hello 3 AUTH u pw", "acl setuser u >pw", "config set requirepass pw"]
    secret.append(r'migrate h 1 "a\nb" 0 5 auth pw')
    for line in [*secret, "migrate h 1 k 0 5 auth2 u pw", "get author\nauth pw", "config set hz 10"]:
        PrivateHistory().store_string(line)
    assert PrivateHistory().load_history_strings() == ["config set hz 10", "get author"]
    assert (tmp_path / "history").stat().st_mode & 0o077 == 0
    PrivateHistory().store_string("ping\n" * 3000)
    assert len(PrivateHistory().load_history_strings()) == (tmp_path / "history").read_text().count("\n") == 1000


@pytest.mark.parametrize("server", ["hashslot"], indirect=True)
def test_prompt_on_a_terminal(server, tmp_path):
    (tmp_path / "history").write_text("echo remembered\n")
    screen, device = pty.openpty()
    command = ["env", "--default-signal=INT", "PROMPT_TOOLKIT_NO_CPR=1", *COMMAND, "cli", str(server.port)]
    shown = bytearray()

    def press(keys, *expected):
        os.write(screen, keys.encode())
        for text in map(str.encode, expected):
            while text not in shown:
                assert select.select([screen], [], [], 30)[0], (text, shown)
                shown.extend(os.read(screen, 65536))
            del shown[: shown.index(text) + len(text)]

    prompt = f"{server.address}[1]>"
    with subprocess.Popen(command, stdin=device, stdout=device, stderr=device) as client:
        try:
            press("", f"{server.address}>")
            press("select 1\r", "OK\r\n", prompt)
            press("\x1b[A\x1b[A", "remembered")
            press("\r", '"remembered"\r\n', prompt)
            press("hgeta\t", "key")
            press(" h\r", "(empty array)\r\n", prompt)
            press("subscribe news\r", "Reading messages")
            until(lambda: server.client.publish("news", "hello"), "subscribed")
            press("", '3) "hello"')
            client.send_signal(signal.SIGINT)
            press("", prompt)
            press("multi\r", "OK\r\n", "[1](TX)>")
            press("\x04")
            assert client.wait(30) == 0
        finally:
            client.kill()
            os.close(device)
            os.close(screen)
    assert "hgetall h\n" in (tmp_path / "history").read_text()
