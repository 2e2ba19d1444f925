"""The manual's commands change the Compose cluster while applications write, on the host and in a container."""

import json
import os
import re
import shutil
import subprocess
import sys
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import pytest
import redis

from tests.support.certificates import create_certificates
from tests.support.faults.clocks import pass_second
from tests.support.manual import blocks, shell_blocks
from tests.support.processes.polling import until
from tests.support.tools import IN_CI, ROOT, skip_or_fail

if not IN_CI:
    pytest.importorskip("testcontainers", reason="pip install testcontainers")

from tests.deploy.containers.compose import HOST, INSTALL
from tests.support.containers.engine import compose_commands

pytestmark = pytest.mark.containers

PAGE = "docs/containers.md"
COMMANDS = {block.marker: block.text for block in shell_blocks(PAGE)}
CONTAINER_CLIENT = next(blocks(PAGE, "python"))
HOST_CLIENT = 'from redis import RedisCluster\nclient = RedisCluster(host="127.0.0.1", port=7000)\n'
WRITER = Path(__file__).with_name("writer.py").read_text()
DATA = {f"key:{number}": b"%d" % number for number in range(3000)}
SYNCHRONOUS = ["active"] * 3 + ["in-sync"] * 3


class Checkout:
    """A copy of docker-compose.yml that a test edits, as its user would."""

    def __init__(self, directory):
        self.directory = directory
        self.project = f"hashslot-test-changes-{os.getpid()}"
        self.file = directory / "docker-compose.yml"
        self.file.write_text((ROOT / "docker-compose.yml").read_text())
        self.edit("context: .", f"context: {ROOT}")
        shutil.copytree(ROOT / "deploy", directory / "deploy", ignore=shutil.ignore_patterns("*.py", "__pycache__"))
        self.client_options = {}

    def edit(self, old, new):
        text = self.file.read_text()
        assert old in text
        self.file.write_text(text.replace(old, new))

    def set_variables(self, **variables):
        (self.directory / ".env").write_text("".join(f"{name}={value}\n" for name, value in variables.items()))

    def paste_services(self):
        self.run("deploy/add_shard --edit-only node-6 node-7")

    def run(self, script):
        environment = {name: value for name, value in os.environ.items() if not name.startswith("HASHSLOT_")}
        done = subprocess.run(
            ["sh", "-ec", script],
            cwd=self.directory,
            env=environment | {"COMPOSE_PROJECT_NAME": self.project},
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            check=False,
        )
        assert done.returncode == 0, done.stdout
        return done.stdout

    def connect(self):
        return redis.RedisCluster(host=HOST, port=7000, **self.client_options)

    def call(self, port, *request):
        with redis.Redis(HOST, port, **self.client_options) as client:
            return client.execute_command(*request)

    def write_data(self):
        with self.connect() as client:
            client.mset_nonatomic(DATA)

    def assert_serves_data(self, shards):
        with self.connect() as client:
            assert len(client.get_primaries()) == shards
            assert client.mget_nonatomic(list(DATA)) == list(DATA.values())


@pytest.fixture
def checkout(engine, base, tmp_path):
    if "v2" not in compose_commands():
        skip_or_fail(INSTALL["v2"])
    copy = Checkout(tmp_path)
    yield copy
    print(copy.run("docker compose logs --tail 40"))
    copy.run("docker compose kill; docker compose --profile backup down --volumes --remove-orphans")


class Writer:
    """A running `writer.py`. `read_output` returns all that it has printed."""

    def __init__(self, read_output, terminate):
        self._read_output = read_output
        self._terminate = terminate

    def list_events(self, kind):
        lines = self._read_output().split("\n")[:-1]
        events = [json.loads(line) for line in lines if line.startswith("{")]
        return [event for event in events if kind in event]

    def wait_for_writes(self):
        before = len(self.list_events("written"))
        until(lambda: len(self.list_events("written")) > before + 1, "writes", 90, interval_s=0.2, details=self._read_output)

    def assert_loses_nothing(self):
        self.wait_for_writes()
        self._terminate()
        (result,) = until(lambda: self.list_events("lost"), "the result", 60, interval_s=0.2, details=self._read_output)
        print(f"The longest wait for a write was {result['longest_wait_s']:.2f} s.")
        assert result["lost"] == []


def build_program(client, checkout, prefix):
    options = "".join(f", {name}={value!r}" for name, value in checkout.client_options.items())
    return f"{client.rstrip().removesuffix(')')}{options})\n{WRITER}\nwrite_until_stopped(client, {prefix!r})"


@contextmanager
def write_in_container(checkout, engine, image):
    command = ["/client/bin/python3", "-c", build_program(CONTAINER_CLIENT, checkout, "inside")]
    container = engine.client.containers.run(image, command, network=f"{checkout.project}_default", detach=True)
    try:
        writer = Writer(lambda: container.logs().decode(), lambda: container.kill("SIGTERM"))
        writer.wait_for_writes()
        yield writer
    finally:
        container.remove(force=True)


@contextmanager
def write_on_host(checkout):
    log = checkout.directory / "writer.log"
    command = [sys.executable, "-c", build_program(HOST_CLIENT, checkout, "outside")]
    with log.open("w") as output, subprocess.Popen(command, stdout=output, stderr=output) as process:
        try:
            writer = Writer(log.read_text, process.terminate)
            writer.wait_for_writes()
            yield writer
        finally:
            process.kill()


@pytest.mark.parametrize(("sync", "password"), [("no", ""), ("", "secret")])
def test_applications_do_not_notice_a_new_shard_an_upgrade_and_a_removal(checkout, engine, client_image, sync, password):
    checkout.set_variables(HASHSLOT_SYNC=sync, HASHSLOT_PASSWORD=password)
    checkout.client_options = {"password": password} if password else {}
    checkout.run(COMMANDS["compose"])
    checkout.write_data()
    with write_on_host(checkout) as outside, write_in_container(checkout, engine, client_image) as inside:
        checkout.run(COMMANDS["add-shard"])
        checkout.assert_serves_data(shards=4)

        checkout.edit('"failover",', '"failover", "--maxclients", "777",')
        output = checkout.run(COMMANDS["upgrade"])
        assert [checkout.call(port, "INFO", "clients")["maxclients"] for port in range(7000, 7008)] == [777] * 8, output

        checkout.run(COMMANDS["del-shard"])
        for writer in (outside, inside):
            writer.assert_loses_nothing()
            assert writer.list_events("error") == []
    checkout.assert_serves_data(shards=3)
    checkout.run("docker compose exec node-0 hashslot cluster check")


def list_sync_states(checkout):
    return sorted(checkout.call(port, "INFO", "replication").get("sync_state", "off") for port in range(7000, 7006))


def test_mode_stays_without_its_variable_and_changes_in_an_upgrade(checkout):
    checkout.set_variables(HASHSLOT_SYNC="no")
    checkout.run(COMMANDS["compose"])
    checkout.write_data()
    checkout.set_variables()
    checkout.run(COMMANDS["compose"])
    assert list_sync_states(checkout) == ["off"] * 6

    checkout.run("for n in 0 1 2 3 4 5; do docker compose exec -T node-$n rm sync-eligible; done")  # As in version 0.7.
    checkout.edit('"failover",', '"failover", "--maxclients", "777",')
    with write_on_host(checkout) as writer:
        checkout.run(COMMANDS["upgrade"])
        until(lambda: list_sync_states(checkout) == SYNCHRONOUS, "synchronous", 60)
        writer.assert_loses_nothing()
        assert writer.list_events("error") == []
    assert checkout.run("docker compose logs").count("becomes synchronous") == 6
    checkout.assert_serves_data(shards=3)

    checkout.edit('"777"', '"many"')  # Although it is restarted, a node that cannot start ends the loop.
    assert "loop has failed" in checkout.run(f"{COMMANDS['upgrade'].rstrip()} || echo loop has failed")
    assert [checkout.call(port, "INFO", "clients")["maxclients"] for port in range(7001, 7006)] == [777] * 5


def test_nodes_that_end_abruptly_return_unaided_with_all_writes(checkout):
    checkout.run(COMMANDS["compose"])
    until(lambda: list_sync_states(checkout) == SYNCHRONOUS, "synchronous", 60)
    with write_on_host(checkout) as writer:
        for ports in ([7000], range(7000, 7006)):
            run_ids = {port: checkout.call(port, "INFO", "server")["run_id"] for port in ports}
            for port in ports:
                with redis.Redis(HOST, port, retry=None) as client:
                    client.shutdown(nosave=True, now=True, force=True)
            for port, old in run_ids.items():
                until(lambda port=port, old=old: checkout.call(port, "INFO", "server")["run_id"] != old, "restarted", 60)
            until(lambda: list_sync_states(checkout) == SYNCHRONOUS, "synchronous", 120)
            writer.wait_for_writes()
        writer.assert_loses_nothing()


def test_applications_do_not_notice_a_new_password_although_its_rotation_is_interrupted(checkout):
    def list_accepted(password):
        accepted = []
        for port in range(7000, 7006):
            with redis.Redis(HOST, port, password=password, retry=None) as client, suppress(redis.AuthenticationError):
                client.ping()
                accepted.append(port)
        return accepted

    old = "old $ecret #1"
    checkout.set_variables(HASHSLOT_SYNC="true", HASHSLOT_PASSWORD=f"'{old}'")
    checkout.client_options = {"password": old}
    checkout.run(COMMANDS["compose"])
    checkout.write_data()
    assert checkout.call(7000, "CONFIG GET", "sync-eligible") == {"sync-eligible": "yes"}
    with write_on_host(checkout) as writer:
        checkout.run(COMMANDS["accept-password"])
        writer.assert_loses_nothing()
        assert writer.list_events("error") == []
    assert [len(list_accepted(password)) for password in (old, "new-secret", None)] == [6, 6, 0]

    checkout.client_options = {"password": "new-secret"}
    with write_on_host(checkout) as writer:
        # Stop when half of the nodes send the new password.
        checkout.run(
            f"setsid {COMMANDS['finish-password'].strip()} >first.log 2>&1 &\n"
            "until grep -q 'node-3 sends the new' first.log; do kill -0 $!; sleep 0.1; done\n"
            "kill -TERM -$!; wait"
        )
        assert "HASHSLOT_OLD_PASSWORD" in (checkout.directory / ".env").read_text()
        checkout.run(COMMANDS["finish-password"])
        writer.assert_loses_nothing()
        assert writer.list_events("error") == []
    assert [len(list_accepted(password)) for password in (old, "new-secret", None)] == [0, 6, 0]
    assert (checkout.directory / ".env").read_text() == "HASHSLOT_SYNC=true\nHASHSLOT_PASSWORD='new-secret'\n"
    checkout.assert_serves_data(shards=3)
    checkout.run("docker compose exec node-0 hashslot cluster check")

    # A node rejects the revoked password. The script must then accept the correction.
    variables = {"HASHSLOT_SYNC": "true", "HASHSLOT_PASSWORD": "new-secret"}
    checkout.set_variables(**variables, HASHSLOT_NEW_PASSWORD=f"'{old}'")
    output = checkout.run("deploy/rotate_password accept || docker compose logs node-0")
    assert "has been revoked" in output and "HASHSLOT_NEW_PASSWORD" in output
    checkout.set_variables(**variables, HASHSLOT_NEW_PASSWORD="third")
    checkout.run("deploy/rotate_password accept")
    assert [len(list_accepted(password)) for password in (old, "new-secret", "third")] == [0, 6, 6]


def test_node_needs_its_password_variable_until_the_password_is_removed(checkout):
    checkout.set_variables(HASHSLOT_PASSWORD="secret")
    checkout.client_options = {"password": "secret"}
    checkout.run(COMMANDS["compose"])
    checkout.write_data()
    checkout.set_variables()
    output = checkout.run("docker compose stop; docker compose run --rm --no-deps node-0 || echo status $?")
    assert "status 2" in output and "HASHSLOT_NO_PASSWORD=yes" in output
    checkout.set_variables(HASHSLOT_NO_PASSWORD="yes")
    checkout.client_options = {}
    checkout.run(COMMANDS["compose"])
    checkout.assert_serves_data(shards=3)


def test_copied_service_that_keeps_a_host_name_or_a_volume_is_refused(checkout):
    def start_mistaken_copy(right, wrong):
        checkout.edit(right, f"{wrong}  # Mistaken.")
        output = checkout.run("docker compose run --rm node-7 || echo status $?")
        checkout.edit(f"{wrong}  # Mistaken.", right)
        assert "status 2" in output
        return output

    checkout.paste_services()
    checkout.run(COMMANDS["compose"])
    checkout.run(COMMANDS["add-shard"])
    checkout.run(f"docker compose rm --stop --force node-7; docker volume rm {checkout.project}_node-7")
    assert "has the host name node-6 too" in start_mistaken_copy("hostname: node-7", "hostname: node-6")
    assert "belongs to node-6" in start_mistaken_copy('["node-7:/data"]', '["node-6:/data"]')


def use_tls(checkout):
    """Make every node use TLS on its port, and return the options with which the tool in a container does."""
    certificates = create_certificates(checkout.directory / "tls")
    certificates.directory.chmod(0o755)
    for path in certificates.directory.iterdir():
        path.chmod(0o644)
    options = [*certificates.build_server_options(cluster=True), "--port", "0"]
    text = checkout.file.read_text().replace('volumes: ["node-', f'volumes: ["./tls:{certificates.directory}:ro", "node-')
    command = re.search(r"  command: \[\n(.*?)\n  \]", text, re.DOTALL)[1].replace("\n", "")
    arguments = rf'{command} {json.dumps(options)[1:-1]}, "--tls-port", "\1"'
    own_command = rf'HASHSLOT_PORT: "\1", HASHSLOT_TLS: "yes"}}\n    command: [{arguments}]'
    checkout.file.write_text(re.sub(r'HASHSLOT_PORT: "(\d+)"}', own_command, text))
    checkout.client_options = certificates.build_client_options()
    return "--tls --insecure"


@pytest.mark.parametrize(("sync", "has_tls"), [("no", False), ("", True)])
def test_enlarged_cluster_survives_down_and_lost_volumes(checkout, sync, has_tls):
    checkout.set_variables(HASHSLOT_SYNC=sync)
    checkout.paste_services()
    tool_options = use_tls(checkout) if has_tls else ""
    checkout.run(COMMANDS["compose"])  # The added nodes start while the cluster forms.
    checkout.write_data()
    checkout.run(f"{COMMANDS['add-shard'].rstrip()} {tool_options}")
    # The primary of the new shard, a founder, and with the others running, the node that has replaced that primary.
    for stop, lost in [("down", None), ("down", 6), ("down", 1), ("rm --stop --force node-7", 7)]:
        checkout.run(f"docker compose {stop}")
        if lost is not None:
            checkout.run(f"docker volume rm {checkout.project}_node-{lost}")
        checkout.run("docker compose up --wait --no-build")
        until(lambda: sum(checkout.call(port, "DBSIZE") for port in range(7000, 7008)) == 2 * len(DATA), "copied", 60)
        checkout.assert_serves_data(shards=4)


def test_client_in_a_container_finds_the_nodes_when_all_have_new_addresses(checkout, engine, client_image):
    def list_addresses():
        output = checkout.run(
            "docker inspect --format '{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}' $(docker compose ps -q)"
        )
        return set(output.split())

    checkout.run(COMMANDS["compose"])
    with write_in_container(checkout, engine, client_image) as writer, ExitStack() as held:
        before = list_addresses()
        checkout.run("docker compose stop")
        exit_codes = checkout.run("docker inspect --format '{{.State.ExitCode}}' $(docker compose ps -aq)")
        assert exit_codes.split() == ["0"] * 6, "no node was killed at the end of its grace period"
        checkout.run("docker compose rm --force")
        for _ in before:  # Other containers take the addresses.
            other = engine.client.containers.run(
                client_image, ["sleep", "600"], network=f"{checkout.project}_default", detach=True
            )
            held.callback(other.remove, force=True)
        checkout.run("docker compose up --wait --no-build")
        assert list_addresses().isdisjoint(before)
        writer.assert_loses_nothing()


def test_added_shard_is_covered_by_history_undo_and_backups(checkout):
    def list_backups():
        return sorted(checkout.directory.glob("backups/*/manifest.json"))

    checkout.set_variables(HASHSLOT_PASSWORD="secret")
    checkout.client_options = {"password": "secret"}
    checkout.run(COMMANDS["compose"])
    checkout.run(COMMANDS["add-shard"])
    checkout.write_data()
    since = pass_second()
    with checkout.connect() as client:
        client.delete(*DATA)
    end = pass_second()
    recovery = {block.marker: block.text for block in shell_blocks("docs/recovery.md")}
    assert re.search(r"DEL +\| key:\*", checkout.run(recovery["history-in-compose"]))
    undo = recovery["undo-in-compose"].replace("14:30:05Z", since).replace("14:30:17Z", end).replace("order:", "key:")
    checkout.run(f"{undo.rstrip()} --yes")
    checkout.assert_serves_data(shards=4)

    os.chown(checkout.file, 1234, 1234)
    checkout.run(COMMANDS["backups"])
    (manifest,) = until(list_backups, "a backup", 90, details=lambda: checkout.run("docker compose logs backup"))
    assert {path.stat().st_uid for path in (manifest.parent, *manifest.parent.iterdir())} == {1234}
    assert sum(shard["keys"]["0"] for shard in json.loads(manifest.read_text())["shards"]) == len(DATA)
    checkout.run("docker compose restart backup")
    with checkout.connect() as client:
        client.flushall()
    (restore,) = [block.text for block in shell_blocks(PAGE) if block.marker == "restore-backup"]
    checkout.run(restore.replace("2027-01-05T120000Z", manifest.parent.name).rstrip() + " --yes")
    checkout.assert_serves_data(shards=4)
    assert list_backups() == [manifest]
