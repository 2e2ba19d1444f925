"""The commands of docs/recovery.md undo a mistake, also after the cluster has lost the shard that had the keys."""

import pytest

from tests.support.manual import ShellBlock, shell_blocks

pytestmark = pytest.mark.real

MISTAKE = """
$ hashslot up --dir ./data --shards 2 --replicas 0 --detach
...
$ for n in 1 2 3 4 5 6; do hashslot cli set orders:$n $n; done; hashslot cli set cart tea
...
$ second=$(($(date +%s) + 1)); until [ $(date +%s) -ge $second ]; do sleep 0.1; done; export BEFORE=$(date -Iseconds)
$ hashslot scale --shards 1 --yes
...
$ hashslot cli flushall
OK
$ hashslot status
...
redis://127.0.0.1:7000: `hashslot cluster restore --until` can go back to 20...Z.
"""


def test_page_undoes_a_flushall(terminal):
    terminal.run_block(ShellBlock("", "console", MISTAKE.lstrip()))
    (undo,) = [block for block in shell_blocks("docs/recovery.md") if block.marker == "restore"]
    terminal.run_block(undo._replace(text=undo.text.replace("10m", "$BEFORE")))
    terminal.run_block(ShellBlock("", "console", "$ hashslot cli dbsize\n(integer) 6\n"))


def test_page_finds_and_undoes_bad_writes(terminal):
    next_second = "second=$(($(date +%s) + 1)); until [ $(date +%s) -ge $second ]; do sleep 0.1; done"
    damage = f"""\
$ hashslot up --dir ./data --shards 2 --replicas 0 --detach
...
$ for n in 1 2 3; do hashslot cli hset order:$n total $n; done
...
$ {next_second}; export SINCE=$(date -u +%TZ)
$ hashslot cli del order:1; hashslot cli hset order:2 total 0; hashslot cli hset order:3 total 0
...
$ {next_second}; export UNTIL=$(date -u +%TZ)
$ hashslot scale --shards 1 --yes
...
"""
    terminal.run_block(ShellBlock("", "console", damage))
    blocks = {block.marker: block.text for block in shell_blocks("docs/recovery.md")}
    history = blocks["history"].splitlines()[0]
    undo = blocks["undo"].replace("14:30:05Z", "$SINCE").replace("14:30:17Z", "$UNTIL").strip()
    repair = f"""\
{history} 2>/dev/null | grep -c 'DEL .* order:'
1
$ {undo} --yes
...
3 keys would change.
...
$ for n in 1 2 3; do hashslot cli hget order:$n total; done
"1"
"2"
"3"
"""
    terminal.run_block(ShellBlock("", "console", repair))
