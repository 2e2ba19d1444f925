"""Generated starts of `hashslot up --dir` after the directories of a shard have been lost, cut, outdated or restored.

Each round disturbs one shard of a real cluster, stops the cluster, damages that shard's directories, and starts it again:

1. The shard serves the best copy that is left.
2. A start without --accept-data-loss serves every acknowledged write. As the manual says, a restored directory voids
   this, and so does the loss of every nodes.conf that knows of a takeover.
3. A start needs no such option while a copy is left that is known to be complete.

Keys are numbered in the order of their writes, so the best copy is the one with the highest key.
HASHSLOT_START_SEEDS=N plays N further seeds.
"""

import os
import shutil
import signal
from random import Random

import pytest
from click.testing import CliRunner

from hashslot.cli.main import main
from hashslot.formats.aof_files import list_aof_files
from hashslot.local.records.run_directory import has_launcher
from tests.support.processes.polling import until
from tests.support.processes.ports import find_free_port_range
from tests.support.processes.server_run import client_of
from tests.support.processes.up import is_alive
from tests.support.seeds import FUZZ_SEED

pytestmark = [pytest.mark.real, pytest.mark.filterwarnings("ignore:subprocess .* is still running")]

TAG = "{06S}"
"""Belongs to slot 0."""
ROUNDS = 2
SEEDS = [1, 10, 16, 29, *(FUZZ_SEED + index for index in range(int(os.environ.get("HASHSLOT_START_SEEDS", "3"))))]
"""Version 0.7.0 fails the fixed ones. It ranks by offset in 1 and 29, loses writes in 10, and refuses a start in 16."""


def run(*arguments):
    return CliRunner().invoke(main, list(map(str, arguments)), catch_exceptions=False)


def execute(port, *request):
    with client_of(port) as client:
        return client.execute_command(*request)


class Trial:
    """One cluster, and what each node of its first shard should have. A node is named by its port."""

    def __init__(self, seed, path):
        self.random = random = Random(seed)
        self.path, self.directory = path, path / "data"
        self.is_synchronous = random.random() < 0.5
        self.shards, self.replicas = random.choice((1, 2, 3)), random.choice((1, 2, 2))
        count = self.shards * (1 + self.replicas)
        first = find_free_port_range(count)
        self.ports = range(first, first + count)
        self.shard = list(self.ports[:: self.shards])
        self.running, self.primary = list(self.shard), first
        self.copies = dict.fromkeys(self.shard, ())
        self.backups = {}
        self.next_key = 0

    def play(self):
        options = ("--shards", self.shards, "--replicas", self.replicas, "--port", self.ports[0])
        options += ("--sync-eligible", "yes" if self.is_synchronous else "no", "--cluster-node-timeout", 2000)
        print(*options)
        assert self.up(*options, "--repl-diskless-sync-delay", 0).exit_code == 0
        for _ in range(ROUNDS):
            self.write()
            for _ in range(self.random.randint(1, 3)):
                self.random.choice((self.back_up, self.stop_replica, self.hand_over, self.abandon_primary))()
                self.write()
            self.restart()

    def up(self, *options):
        result = run("up", "--detach", "--dir", self.directory, *options)
        print("up", *options, f"has status {result.exit_code}:\n{result.output}")
        return result

    def list_replicas(self):
        return [node for node in self.running if node != self.primary]

    def write(self):
        """Write two keys to the running nodes, so that a copy which loses one still shows its history."""
        keys = (self.next_key, self.next_key + 1)
        self.next_key += len(keys)

        def are_replicas_linked():
            links = [execute(node, "INFO", "replication") for node in self.list_replicas()]
            wanted = self.primary, "up", "in-sync" if self.is_synchronous else None
            return all((link["master_port"], link["master_link_status"], link.get("sync_state")) == wanted for link in links)

        until(are_replicas_linked, "replicating", 30)
        for key in keys:
            until(lambda key=key: execute(self.primary, "SET", f"{TAG}{key}", key), "writable", 30)
        until(lambda: all(self.read(node)[-1:] == keys[-1:] for node in self.running), "replicated", 30)
        self.copies |= dict.fromkeys(self.running, self.copies[self.primary] + keys)

    def read(self, node):
        return tuple(sorted(int(key[len(TAG) :]) for key in execute(node, "KEYS", "*")))

    def kill(self, nodes):
        pids = [execute(node, "INFO", "server")["process_id"] for node in nodes]
        for pid in pids:
            os.kill(pid, signal.SIGKILL)
        until(lambda: not any(map(is_alive, pids)), "killed")
        self.running = [node for node in self.running if node not in nodes]

    def wait_for_files(self, node):
        until(lambda: not execute(node, "INFO", "persistence")["aof_rewrite_in_progress"], "rewritten")

    # Disturbances -----------------------------------------------------------------------------------------------------

    def back_up(self):
        node = self.random.choice(self.running)
        print("back up", node)
        self.wait_for_files(node)
        backup = self.path / f"backup-{self.next_key}"
        shutil.copytree(self.directory / str(node), backup, ignore=shutil.ignore_patterns("*.tmp"))
        self.backups[node] = backup, self.copies[node]

    def stop_replica(self):
        if replicas := self.list_replicas():
            node = self.random.choice(replicas)
            print("kill", node)
            self.wait_for_files(node)
            self.kill([node])

    def hand_over(self):
        if self.running == self.shard:
            self.promote(self.random.choice(self.list_replicas()))

    def abandon_primary(self):
        """Let an operator give up the primary, which alone has some writes, and so a higher offset than its successor."""
        if not (replicas := self.list_replicas()):
            return
        for node in replicas:
            execute(node, "CONFIG SET", "masterauth", "wrong")
        execute(self.primary, "CLIENT KILL", "TYPE", "replica")
        until(lambda: execute(self.primary, "SET", f"{TAG}{self.next_key}", bytes(20_000)), "writable", 30)
        self.copies[self.primary] += (self.next_key,)
        self.next_key += 1
        self.kill([self.primary])
        self.promote(self.random.choice(replicas), "TAKEOVER")
        for node in replicas:
            execute(node, "CONFIG SET", "masterauth", "")

    def promote(self, node, *option):
        print("promote", node, *option)
        execute(node, "CLUSTER FAILOVER", *option)
        self.primary = node
        others = [port for port in self.ports if port in self.running or port not in self.shard]

        def is_known():
            return all(execute(port, "CLUSTER SLOTS")[0][2][1] == node for port in others)

        until(is_known, "promoted", 30)

    # The restart ------------------------------------------------------------------------------------------------------

    def restart(self):
        acknowledged, were_running = self.copies[self.primary], self.running
        for node in self.running:
            self.wait_for_files(node)
        if is_orderly := self.random.random() < 0.7:
            run("down", "--dir", self.directory)
        else:
            self.kill([port for port in self.ports if port in self.running or port not in self.shard])
            until(lambda: not has_launcher(self.directory), "ended")
        damages = {node: self.damage(node, may_cut=is_orderly and node in were_running) for node in self.shard}
        print("down" if is_orderly else "kill all", damages, self.copies)
        may_fail_over = self.is_synchronous and (self.shards > 1 or damages[self.primary] != "lost")
        is_provable = any(damages[node] == "intact" for node in (were_running if may_fail_over else [self.primary]))
        is_forgotten = self.shards == 1 and all(damages[node] == "lost" for node in were_running)
        may_go_unnoticed = is_forgotten or "restored" in damages.values()
        best = max(self.copies.values(), key=lambda copy: copy[-1:])

        result = self.up()
        if has_consent := result.exit_code == 2:
            assert "--accept-data-loss" in result.output
            assert not is_provable, "a complete copy is left"
            result = self.up("--accept-data-loss")
        assert result.exit_code == 0
        (self.primary,) = [node for node in self.shard if execute(node, "INFO", "replication")["role"] == "master"]
        served = self.read(self.primary)
        assert served == best, "the best copy has not won"
        assert has_consent or may_go_unnoticed or served == acknowledged, "acknowledged writes are lost without consent"
        self.running, self.copies = list(self.shard), dict.fromkeys(self.shard, served)
        if served != acknowledged:
            self.backups.clear()  # They may have writes that have just been given up.

    def damage(self, node, *, may_cut):
        """Do something or nothing to the directory of the stopped `node`, and return what."""
        directory = self.directory / str(node)
        kinds = ["lost", "lost", "emptied", *["cut"] * may_cut, *["restored"] * (3 if node in self.backups else 0)]
        kind = self.random.choice(kinds) if self.random.random() < (0.8 if node == self.primary else 0.3) else "intact"
        if kind == "cut":
            path = list_aof_files(directory / "appendonlydir")[-1]
            os.truncate(path, path.read_bytes().rindex(b"*3\r\n$3\r\nSET\r\n"))
            self.copies[node] = self.copies[node][:-1]
        elif kind == "emptied":
            shutil.rmtree(directory / "appendonlydir")
            (directory / "dump.rdb").unlink(missing_ok=True)
            self.copies[node] = ()
        elif kind != "intact":
            shutil.rmtree(directory)
            self.copies[node] = ()
            if kind == "restored":
                backup, self.copies[node] = self.backups[node]
                shutil.copytree(backup, directory)
        return kind


@pytest.mark.parametrize("seed", SEEDS)
def test_start_serves_the_best_copy_and_loses_writes_only_with_consent(seed, tmp_path, monkeypatch):
    monkeypatch.setenv("HASHSLOT_RUN_DIR", str(tmp_path / "run"))
    try:
        Trial(seed, tmp_path).play()
    finally:
        run("down", "--all")
