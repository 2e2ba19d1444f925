"""A real cluster in the background, for the tests of the commands that change it."""

import json
import os
import signal
import threading
from contextlib import contextmanager
from pathlib import Path

from click.testing import CliRunner
from redis.cluster import RedisCluster

from hashslot.cli.main import main
from tests.support.processes.polling import until
from tests.support.processes.ports import find_free_port_range
from tests.support.processes.server_run import client_of
from tests.support.processes.up import is_alive

KEYS = {f"key {number}": str(number).encode() for number in range(300)}


def run(*arguments, status=0):
    result = CliRunner().invoke(main, list(map(str, arguments)), catch_exceptions=False)
    assert result.exit_code == status, result.output
    return result.output


class LocalCluster:
    """The only cluster of a test, in the background."""

    def start(self, *options, port=None, password=None, access=None):
        port = find_free_port_range(12) if port is None else port
        login = ("--requirepass", password) if password else ()
        result = CliRunner().invoke(main, ["up", "--detach", "--json", *map(str, ("--port", port, *login, *options))])
        self.description = json.loads(result.stdout)
        self.port, self.directory = self.description["port"], Path(self.description["directory"])
        tls = self.description["tls"]
        self.access = {"password": password} | ({"ssl": True, "ssl_ca_certs": tls["cacert"]} if tls else {})
        self.access |= access or {}
        with self.connect() as client:
            client.mset_nonatomic(KEYS)

    def connect(self):
        return RedisCluster("127.0.0.1", self.port, **self.access)

    @property
    def ports(self):
        return [node["port"] for node in json.loads(run("status", "--json"))[0]["nodes"]]

    def execute(self, port, *request):
        with client_of(port, **self.access) as client:
            return client.execute_command(*request)

    def read_info(self, field):
        return [self.execute(port, "INFO")[field] for port in self.ports]

    def read_stored(self):
        return (self.directory / "cluster.json").read_text()

    def kill(self, port):
        os.kill(pid := self.execute(port, "INFO")["process_id"], signal.SIGKILL)
        until(lambda: not is_alive(pid), "killed")

    def reboot(self):
        run("down")
        run("up", "--detach", "--dir", self.directory)
        self.assert_complete()

    def assert_complete(self):
        with self.connect() as client:
            assert client.mget_nonatomic(list(KEYS)) == list(KEYS.values())

    @contextmanager
    def keep_writing(self):
        stop, errors, written = threading.Event(), [], []

        def write(client):
            try:
                while not stop.wait(0.005):
                    client.set(f"written {len(written)}", 1)
                    written.append(f"written {len(written)}")
            except Exception as error:
                errors.append(error)

        with self.connect() as client:
            (thread := threading.Thread(target=write, args=[client])).start()
            try:
                yield
            finally:
                stop.set()
                thread.join()
        with self.connect() as client:  # mget_nonatomic does not follow slots that have left a removed node.
            assert written and not errors and all(client.mget_nonatomic(written))
        self.assert_complete()
