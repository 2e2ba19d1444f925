"""Generated changes of a kept cluster's settings and logins, by every way that users have, compared with a small model.

The model has two rules. The latest decision wins, on every node. An option of `up` is a decision only if it differs from
the last one of that name. HASHSLOT_SETTINGS_SEEDS=N plays N further seeds.
"""

import os
import shutil
from hashlib import sha256
from random import Random

import pytest

from hashslot.node.settings.setting_types import quote
from tests.hashslot.changes.clusters import LocalCluster, run
from tests.support.processes.polling import until
from tests.support.processes.server_run import client_of
from tests.support.seeds import FUZZ_SEED

pytestmark = [pytest.mark.real, pytest.mark.filterwarnings("ignore:subprocess .* is still running")]

STEPS = 10
SEEDS = [1, 2, *(FUZZ_SEED + index for index in range(int(os.environ.get("HASHSLOT_SETTINGS_SEEDS", "2"))))]
SHAPES = ("--{}", "--save {}", "a b{}", "it's{}", 'q"{}', "k={}", "#{}", "\\n{}", "ü{}", ">{}", "{}")
SETTINGS = ("requirepass", "maxmemory", "syslog-ident")
USERS = ("app", "ops")


class Trial:
    """A cluster of one shard. The value of a user is its password, or None once it has been deleted."""

    def __init__(self, seed, path):
        self.random, self.directory = Random(seed), path / "data"
        self.cluster = LocalCluster()
        self.values, self.line = {}, {}
        self.passwords, self.output = [], ""
        self.count = 0

    def play(self):
        self.values = {name: self.draw_value(name) for name in ("requirepass", "maxmemory", "app")}
        self.line = dict(self.values)
        options = ("--dir", self.directory, "--shards", 1, "--replicas", 1, "--repl-diskless-sync-delay", 0)
        self.cluster.start(*options, *self.format_line(self.line), access={"password": self.values["requirepass"]})
        self.ports = self.cluster.ports
        steps = (self.start_again, self.restart, self.run_commands, self.miss_commands, self.miss_commands)
        for _ in range(STEPS):
            self.random.choice(steps)()
            self.check()
        self.start_again()
        self.check()
        self.cluster.assert_complete()

    def draw_value(self, name):
        self.count += 1
        if name == "maxmemory":
            return str((500 + self.count) << 20)
        value = self.random.choice(SHAPES).format(f"Xk{self.count}_")
        if name != "syslog-ident":
            self.passwords.append(f"Xk{self.count}_")
        return value

    def draw_changes(self, names, least=1):
        return {name: self.draw_value(name) for name in self.random.sample(names, self.random.randint(least, 2))}

    def format_option(self, name, value):
        return ("user", f"{name} on {quote('>' + value)} ~* +@read") if name in USERS else (name, value)

    def format_line(self, values):
        options = [self.format_option(name, value) for name, value in values.items()]
        return [argument for name, value in options for argument in (f"--{name}", value)]

    def run(self, *arguments):
        print("hashslot", *arguments)
        self.output += run(*arguments)

    def execute(self, port, *request):
        with client_of(port, password=self.values["requirepass"]) as client:
            return client.execute_command(*request)

    # Steps ------------------------------------------------------------------------------------------------------------

    def start_again(self):
        """Stop the cluster, and start it with a line that repeats, forgets and changes options."""
        self.run("down")
        changes = self.draw_changes(SETTINGS + USERS, least=0)
        repeated = {name: value for name, value in self.line.items() if self.random.random() < 0.6}
        self.run("up", "--detach", "--dir", self.directory, *self.format_line(repeated | changes))
        self.line |= changes
        self.values |= changes

    def restart(self):
        changes = self.draw_changes(SETTINGS + USERS)
        if changes.keys() & {"maxmemory", "syslog-ident"}:  # A restart does not undo CONFIG SET of this one unasked.
            changes = {"maxmemory": self.values["maxmemory"]} | changes
        settings = ["=".join(self.format_option(name, value)) for name, value in changes.items()]
        self.run("restart", "--yes", *(f"--setting={setting}" for setting in settings))
        self.values |= changes

    def run_commands(self, ports=None):
        changes = self.draw_changes(("requirepass", *USERS) if ports else ("requirepass", "maxmemory", *USERS))
        for name, value in changes.items():
            request = ("CONFIG", "SET", name, value)
            if name in USERS and self.random.random() < 0.5:
                request, value = ("ACL", "DELUSER", name), None
            elif name in USERS:
                request = ("ACL", "SETUSER", name, "reset", "on", f">{value}", "~*", "+@read")
            print(*request)
            for port in ports or self.ports:
                self.execute(port, *request)
            self.values[name] = value

    def miss_commands(self):
        """Change logins while the replica is down, and perhaps lose its files. Then start it, or the whole cluster."""
        primary, replica = sorted(self.ports, key=lambda port: self.execute(port, "INFO", "replication")["role"])
        self.cluster.kill(replica)
        print("kill", replica)
        self.run_commands([primary])
        if self.random.random() < 0.4:
            print("lose", replica)
            shutil.rmtree(self.directory / str(replica))
        if self.random.random() < 0.4:
            self.start_again()
        else:
            self.run("up", "--detach", "--dir", self.directory)

    def check(self):
        self.cluster.access["password"] = self.values["requirepass"]
        settings = {name: value for name, value in self.values.items() if name in SETTINGS}
        passwords = {name: value for name, value in self.values.items() if name in USERS and value is not None}
        passwords["default"] = self.values["requirepass"]
        digests = {name: [f"#{sha256(value.encode()).hexdigest()}"] for name, value in passwords.items()}
        for port in self.ports:
            assert self.execute(port, "CONFIG GET", *settings) == settings
            users = [line.split(" ") for line in self.execute(port, "ACL LIST")]
            assert {name: [rule for rule in rules if rule[0] == "#"] for _, name, *rules in users} == digests
        until(lambda: "No problem found." in run("cluster", "check"), "healthy, with the login that the tool finds")
        assert [password for password in self.passwords if password in self.output] == []


@pytest.mark.parametrize("seed", SEEDS)
def test_every_node_has_the_settings_and_logins_of_the_model(seed, tmp_path, monkeypatch):
    monkeypatch.setenv("HASHSLOT_RUN_DIR", str(tmp_path / "run"))
    try:
        Trial(seed, tmp_path).play()
    finally:
        run("down", "--all")
