"""The manual's six nodes on three hosts serve a client on a fourth, and survive the loss and return of a host."""

from contextlib import ExitStack

import pytest
import redis

from tests.support.manual import ShellBlock, shell_blocks
from tests.support.processes.namespaces import NamespaceHosts, missing_requirement
from tests.support.processes.polling import until
from tests.support.tools import skip_or_fail
from tests.system.manual.terminal import Terminal, link_common_programs

pytestmark = pytest.mark.real
COMMANDS = {block.marker: block.text for block in shell_blocks("docs/running.md")}
KEYS = {f"key {number}": b"%d" % number for number in range(100)}


def test_cluster_on_three_hosts_survives_the_loss_of_one(tmp_path_factory):
    def run(host, marker):
        text = COMMANDS[marker].replace("ADDRESS=10.0.0.1", f"ADDRESS={hosts.ip(host)}")
        for index in range(3):
            text = text.replace(f"10.0.0.{index + 1}", hosts.ip(index))
        terminals[host].run_block(ShellBlock("", "sh", text))

    def connect():
        return redis.RedisCluster(hosts.ip(2), 7000, password="secret", socket_timeout=1, socket_connect_timeout=1)

    def serves_all_keys():
        try:
            with hosts.entered(3), connect() as client:
                values = [client.getset(key, value) for key, value in KEYS.items()]
        except redis.RedisError, redis.exceptions.RedisClusterException:
            return False
        assert values == list(KEYS.values())
        return True

    if reason := missing_requirement():
        skip_or_fail(reason)
    programs = link_common_programs(tmp_path_factory.mktemp("bin"))
    with NamespaceHosts(4) as hosts, ExitStack() as stack:
        terminals = [
            stack.enter_context(Terminal(hosts, tmp_path_factory.mktemp("host"), programs, host)) for host in range(3)
        ]
        for host in range(3):
            run(host, "host")
        run(0, "join-hosts")
        with hosts.entered(3), connect() as client:
            client.mset_nonatomic(KEYS)

        hosts.partition([0])
        terminals[0].close()
        until(serves_all_keys, "serving without the first host", 90, interval_s=0.5)

        hosts.heal()
        run(0, "host")
        terminals[1].run_block(ShellBlock("", "sh", f"hashslot cluster check {hosts.ip(0)}:7000  # after the sync\n"))
        assert serves_all_keys()

        terminals[1].run_block(ShellBlock("", "sh", f"hashslot cluster failover {hosts.ip(0)}:7000 {hosts.ip(0)}:7000\n"))
        hosts.partition([1])
        terminals[1].close()
        until(serves_all_keys, "serving without the host that had two primaries", 90, interval_s=0.5)
