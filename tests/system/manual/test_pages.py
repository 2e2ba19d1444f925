"""The shell blocks of each user page run as printed. A page has its own network namespace, so its ports are free."""

import re

import pytest

from tests.support.manual import (
    ABOUT_REDIS_PROGRAMS,
    REDIS_PROGRAM,
    USER_PAGES,
    SavedFile,
    ShellBlock,
    list_steps,
    shell_blocks,
)
from tests.system.manual.terminal import Terminal

pytestmark = pytest.mark.real

SHOP_FILES = """
hashslot node --port 6379 --save ''
hashslot cli set user:1:name Ada && hashslot cli save
echo '1700000000.000001 [0 127.0.0.1:50000] "GET" "user:1:name"' > shop.log
"""
EMERGENCIES = """
hashslot up --detach --dir data --sync --cluster-node-timeout 2000
hashslot cli set greeting hello
first=$(hashslot cli -p 7000 cluster myid) third=$(hashslot cli -p 7002 cluster myid)
hashslot cli -p 7000 cluster setslot 12714 node $first
hashslot cluster list-discarded 7000 | grep 'saved in'  # after the claim has spread
hashslot cli -p 7002 cluster setslot 866 importing $first
hashslot cli -p 7000 cluster setslot 866 migrating $third
primary=$(hashslot cli -p 7001 info server | sed -n 's/^process_id:\\([0-9]*\\).*/\\1/p')
replica=$(hashslot cli -p 7004 info server | sed -n 's/^process_id:\\([0-9]*\\).*/\\1/p')
kill -STOP $replica && hashslot cli -p 7001 set apple red && kill -KILL $primary && kill -CONT $replica
rm -r data/7001
hashslot logs | grep 'not in the in-sync set'  # after the node timeout
hashslot cli -p 7000 cluster info | grep cluster_state:fail  # after the failure has spread
"""
"""A cluster with discarded keys, an open slot, and a shard whose replica has missed the last write of its lost primary."""
SEPARATE_NODES = """
for port in 7000 7001 7002 7003 7004 7005; do
  mkdir $port && printf 'port %s\\ndir %s\\ncluster-enabled yes\\n' $port $port > $port.conf
  hashslot node $port.conf --daemonize yes
done
hashslot cluster create 7000 7001 7002 --replicas 0 --yes
for n in 0 1 2; do hashslot cluster add-node 700$((n + 3)) 7000 --replica-of 127.0.0.1:700$n --yes; done
"""
GIVEN = {
    "README.md": "hashslot up\n",
    "docs/lab.md": SHOP_FILES + "hashslot up --nodes 3\n",
    "docs/plan.md": "".join(
        f"echo '1700000000.000000 [0 127.0.0.1:5000] {request}' >> catalog.log\n"
        for request in ('"KEYS" "*"', '"MGET" "product:1" "product:2"')
    ),
    "docs/recovery.md": EMERGENCIES,
    "docs/simulation.md": "hashslot up\nhashslot cli set cart:1 tea\n",
    "docs/upgrading.md": SEPARATE_NODES,
    "docs/verify.md": "hashslot up\n",
}
"""For each page, commands that provide the files and servers which it assumes that the reader has."""


def list_unmarked_blocks(page: str) -> list[ShellBlock]:
    """Return the shell blocks of `page` that no other test runs."""
    return [block for block in shell_blocks(page) if not block.marker]


@pytest.mark.parametrize("page", [page for page in USER_PAGES if list_unmarked_blocks(page)])
def test_commands_run_as_printed(page: str, terminal: Terminal) -> None:
    for step in [ShellBlock("", "sh", GIVEN.get(page, "")), *list_steps(page)]:
        if isinstance(step, SavedFile):
            terminal.save_file(step)
        elif not step.marker:
            terminal.run_block(step)


def test_only_the_blocks_about_redis_programs_need_them() -> None:
    """This also covers the blocks that other tests run. A program inside a container is not at the start of a command."""
    call = re.compile(rf"(^|[$|;&(]|\b(do|then|until|while|if|xargs)) *{REDIS_PROGRAM}", re.M)
    found = {(page, block.marker) for page in USER_PAGES for block in shell_blocks(page) if call.search(block.text)}
    assert found == ABOUT_REDIS_PROGRAMS


@pytest.mark.parametrize(
    ("language", "text", "error"),
    [
        ("sh", "true\nfalse | cat\n", "status 1"),
        ("sh", "true  # exit status 1\n", "status 0"),
        ("sh", "false && true\n", "status 1"),
        ("sh", "echo '(error)' NO''AUTH\n", "NOAUTH"),
        ("sh", "hashslot node --no-such-setting 1\n", "not started"),
        ("sh", "redis-cli --version\n", "status 127"),
        ("console", "$ N=1\n$ echo $N 2 3\n1 ... 3\n$ echo 4\n5\n", "The page shows:\n5"),
    ],
)
def test_failing_command_fails_its_page(terminal: Terminal, language: str, text: str, error: str) -> None:
    with pytest.raises(AssertionError, match=error):
        terminal.run_block(ShellBlock("", language, text))
