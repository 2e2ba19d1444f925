"""The commands escape the text of users and clients, and quote the commands that they suggest."""

import os
import signal
import subprocess

import pytest

from tests.support.processes.polling import until
from tests.support.processes.ports import free_port
from tests.support.processes.server_run import client_of
from tests.support.processes.up import COMMAND

pytestmark = pytest.mark.real
TITLE, ESCAPED = "\x1b]0;T\a", r"\x1b]0;T\x07"


def test_no_command_prints_a_control_character_and_the_advice_can_be_pasted(tmp_path, monkeypatch):
    monkeypatch.setenv("HASHSLOT_RUN_DIR", str(tmp_path / "run"))
    directory, port, log = tmp_path / f"my data $(echo no){TITLE}", free_port(), tmp_path / "up.log"
    command = [*COMMAND, "up", "--shards", "2", "--replicas", "0", "--port", str(port), "--dir", directory]
    with log.open("w") as output, subprocess.Popen(command, stdout=output) as up, client_of(port) as client:
        try:
            until(lambda: "Ctrl-C" in log.read_text(), "ready")
            client.config_set("availability-zone", TITLE)
            client.set(f"{{b}}{TITLE}\nforged", 1)
            client.eval("redis.log(redis.LOG_WARNING, ARGV[1])", 0, TITLE)
            for arguments in ("status", "logs", "cluster info {}", "cluster check {}", "cluster call {} KEYS *"):
                text = subprocess.check_output([*COMMAND, *arguments.format(f"127.0.0.1:{port}").split()], text=True)
                assert ESCAPED in text and "\x1b" not in text, text
            assert rf"{ESCAPED}\nforged" in text
            os.kill(client.info("server")["process_id"], signal.SIGKILL)
            until(lambda: "To start it again: " in log.read_text(), "reported")
        finally:
            up.terminate()
    text = log.read_text()
    assert f"{ESCAPED}." in text and "\x1b" not in text
    advice = text.partition("To start it again: hashslot up --dir ")[2].splitlines()[0]
    assert subprocess.check_output(["bash", "-c", f"printf %s {advice}"], text=True) == str(directory)
