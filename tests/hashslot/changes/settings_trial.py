"""Takes one small cluster through `restart --setting`, `scale`, `down` and its original `up` line, and checks each step.

A step either is refused and leaves the cluster as it was, or ends with all keys, the new values on every node, the same
logins, and a client that works.
"""

import json
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

import redis
from click.testing import CliRunner, Result

from hashslot.cli.main import main
from hashslot.node.settings.config import BY_NAME
from hashslot.node.settings.descriptions import UNSUPPORTED
from tests.support.certificates import create_certificates
from tests.support.processes.ports import find_free_port_range
from tests.support.processes.server_run import client_of

STATES = ("plain", "synchronous", "users", "tls", "full")
_USERS = ("default off", "admin on >admin ~* &* +@all", "node on >node ~* &* +@all", "shop on >shop ~shop:* +@read +ping")
_LOGINS = [(None, None), (None, "old"), (None, "new"), ("shop", "wrong")]
_LOGINS += [(name, name) for name in ("admin", "node", "shop", "report")]
_GAINED_LOGINS = {"requirepass": {(None, "new")}, "user": {("report", "report")}, "aclfile": {("report", "report")}}
"""The logins that a setting may add. Only `requirepass` and `aclfile` may also remove some."""


def run(*arguments: object) -> Result:
    return CliRunner().invoke(main, list(map(str, arguments)), catch_exceptions=False)


def format_as_reply(name: str, value: str) -> str:
    """Return `value` as CONFIG GET shows it."""
    setting = BY_NAME[name]
    return setting.format(setting.parse(value.split() if setting.multi_argument else [value], setting.default))


class SettingsTrial:
    """One shard with a replica in `state`. Its `up` line gives the settings `named` their defaults."""

    def __init__(self, files: Path, state: str, named: list[str]) -> None:
        self._files, self._state = files, state
        self._directory = files / "data"
        self._port = find_free_port_range(5)
        self._keys: dict[str, bytes] = {}
        self._expected: dict[str, str] = {}
        self._tls: dict[str, object] = {}
        self._login: tuple[str | None, str | None] = (None, None)
        self._logins: set[tuple[str | None, str | None]] = set()
        self.refused: list[str] = []
        self._line = ["up", "--detach", "--dir", self._directory, "--port", self._port, "--shards", 1, "--replicas", 1]
        for name in named:
            self._line += [f"--{name}", BY_NAME[name].format(BY_NAME[name].default)]
        self._line += ["--appendonly", "yes", "--sync" if state == "synchronous" else "--async", *self._prepare_state()]

    def _prepare_state(self) -> list[str]:
        """Create the files that settings name, and return the options of the state."""
        certificates = create_certificates(self._files / "tls")
        (self._files / "users.acl").write_text("".join(f"user {user}\n" for user in _USERS))
        if self._state == "tls":
            create_certificates(self._files / "other")
            certificates.sign("renewed")
            certificates.create_hashed_ca_directory(self._files / "authorities")
            self._tls = dict(certificates.build_client_options("node"))
            return certificates.build_server_options(cluster=True)
        if self._state == "users":
            self._login = ("admin", "admin")
            return ["--masteruser", "node", "--masterauth", "node", *(part for user in _USERS for part in ("--user", user))]
        if self._state == "synchronous":
            self._login = (None, "old")
            return ["--requirepass", "old"]
        return ["--maxmemory", "8mb"] if self._state == "full" else []

    @contextmanager
    def running(self) -> Iterator[None]:
        """Start the cluster, and stop it after the block."""
        try:
            self._run(*self._line)
            self._logins = self._list_logins(self._port)
            self._write(100, b"value")
            if self._state == "full":
                self._write(1000, bytes(50_000))
            yield
        finally:
            run("down", "--dir", self._directory)

    # Steps ------------------------------------------------------------------------------------------------------------

    def change_together(self, values: Mapping[str, str]) -> None:
        """Give `values` to one restart, apart from those that its plan refuses, which are tried alone."""
        accepted = self._select_accepted([(name, value) for name, value in values.items() if name not in UNSUPPORTED])
        before = self._read_configuration()
        for name in sorted(values.keys() - accepted.keys()):
            assert run(*self._build_restart({name: values[name]}), "--yes").exit_code, f"{name} is not refused alone"
            self.refused.append(name)
        assert self._read_configuration() == before, f"half changed by one of {self.refused}"
        if accepted:
            self._run(*self._build_restart(accepted), "--yes")
            self._expect(accepted)
            self._check("restart")

    def _select_accepted(self, pairs: list[tuple[str, str]]) -> dict[str, str]:
        if not pairs or run(*self._build_restart(dict(pairs)), "--dry-run").exit_code == 0:
            return dict(pairs)
        half = len(pairs) // 2
        return self._select_accepted(pairs[:half]) | self._select_accepted(pairs[half:]) if half else {}

    def change(self, name: str, value: str) -> None:
        """Restart with one setting. If that fails, all nodes must have their previous settings."""
        value = value.format(files=self._files, port=self._port + 4)
        before = self._read_configuration()
        result = run(*self._build_restart({name: value}), "--yes")
        step = f"restart --setting {name}={value}, which printed:\n{result.output}"
        if result.exit_code:
            self.refused.append(name)
            assert self._read_configuration() == before, f"half changed by {step}"
        else:
            self._expect({name: value})
            if name in _GAINED_LOGINS:
                self._follow_logins(name, step)
        self._check(step)

    def grow_and_reboot(self) -> None:
        """Add a shard, stop the cluster, and start it with its first line."""
        before = self._read_configuration()
        result = run("scale", "--dir", self._directory, "--shards", 2, "--yes")
        if result.exit_code:
            self.refused.append("scale")
            assert self._read_configuration() == before, f"half changed by scale:\n{result.output}"
        ports = self._list_ports()
        self._check("scale")
        self._run("down", "--dir", self._directory)
        self._run(*self._line)
        assert self._list_ports() == ports
        self._check("up")

    def _build_restart(self, values: Mapping[str, str]) -> list[object]:
        return ["restart", "--dir", self._directory, *(f"--setting={name}={value}" for name, value in values.items())]

    def _run(self, *arguments: object) -> str:
        result = run(*arguments)
        assert result.exit_code == 0, f"{arguments[0]} has failed:\n{result.output[:300]}\n...\n{result.output[-1000:]}"
        return result.stdout

    # Checks -----------------------------------------------------------------------------------------------------------

    def _expect(self, values: Mapping[str, str]) -> None:
        self._expected |= {name: format_as_reply(name, value) for name, value in values.items() if name in BY_NAME}
        if values.get("tls-cluster") == "no":
            self._tls = {}

    def _follow_logins(self, name: str, step: str) -> None:
        """Make the present logins the expected ones, after checking that the setting `name` explains the difference."""
        logins = self._list_logins(self._port)
        if name == "aclfile":
            self._login = ("admin", "admin")
            assert logins == {(user, user) for user in ("admin", "node", "shop")}, step
        else:
            assert logins - self._logins <= _GAINED_LOGINS[name], f"opened by {step}"
            assert all(name == "requirepass" and user is None for user, _ in self._logins - logins), f"closed by {step}"
            if name == "user" or self._login[0] is None:
                assert _GAINED_LOGINS[name] <= logins, step
            if name == "requirepass" and self._login[0] is None:
                self._login = (None, "new")
        self._logins = logins

    def _check(self, step: str) -> None:
        for port in self._list_ports():
            assert self._list_logins(port) == self._logins, f"the logins of {port} differ after {step}"
            with self._connect_node(port) as client:
                hosts = {node[0] for _, _, *nodes in client.execute_command("CLUSTER", "SLOTS") for node in nodes}
            assert hosts <= {b"127.0.0.1", b"localhost"}, f"{port} sends clients to {hosts} after {step}"
            values = self._read_settings(port)
            wrong = {name: values[name] for name, value in self._expected.items() if values.get(name, value) != value}
            assert not wrong, f"{port} has {wrong} after {step}"
            is_emulating = self._expected.keys() & {"redis-version", "valkey-version"}  # It hides later settings.
            assert is_emulating or self._expected.keys() <= values.keys()
        with self._connect() as client:
            assert client.mget_nonatomic(list(self._keys)) == list(self._keys.values()), f"keys are lost after {step}"
        self._write(10, b"value")

    def _write(self, count: int, value: bytes) -> None:
        """Write `count` new keys, or as many as a full cluster takes."""
        with self._connect() as client:
            for number in range(len(self._keys), len(self._keys) + count):
                try:
                    client.set(f"key {number}", value)
                except redis.OutOfMemoryError:
                    assert self._state == "full" and "maxmemory" not in self._expected
                    return
                self._keys[f"key {number}"] = value

    def _connect(self) -> redis.RedisCluster:
        user, password = self._login
        return redis.RedisCluster("127.0.0.1", self._port, username=user, password=password, socket_timeout=20, **self._tls)

    def _connect_node(self, port: int) -> redis.Redis:
        user, password = self._login
        return client_of(port, host="127.0.0.1", username=user, password=password, **self._tls)

    def _list_ports(self) -> list[int]:
        return [member["port"] for member in json.loads((self._directory / "cluster.json").read_text())["members"]]

    def _read_settings(self, port: int) -> dict[str, str]:
        with self._connect_node(port) as client:
            return client.config_get("*", *self._expected)

    def _read_configuration(self) -> object:
        """Return the stored options and each node's settings. Roles may change without harm."""
        settings = {port: self._read_settings(port) | {"replicaof": "", "slaveof": ""} for port in self._list_ports()}
        return json.loads((self._directory / "cluster.json").read_text())["options"], settings

    def _list_logins(self, port: int) -> set[tuple[str | None, str | None]]:
        accepted = set()
        for user, password in _LOGINS:
            with client_of(port, host="127.0.0.1", username=user, password=password, **self._tls) as client:
                try:
                    client.ping()
                except redis.AuthenticationError:
                    continue
            accepted.add((user, password))
        return accepted
