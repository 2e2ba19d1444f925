"""The command of docs/recovery.md undoes a FLUSHALL, also after the cluster has lost the shard that had the keys."""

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
    (undo,) = [block for block in shell_blocks("docs/recovery.md") if block.marker == "undo"]
    terminal.run_block(undo._replace(text=undo.text.replace("10m", "$BEFORE")))
    terminal.run_block(ShellBlock("", "console", "$ hashslot cli dbsize\n(integer) 6\n"))
