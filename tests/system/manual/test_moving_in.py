"""The commands of docs/moving-in.md move a running shop from Redis 8.8, and lose none of its writes."""

import shlex
import sys

import pytest

from tests.support.manual import SavedFile, ShellBlock, list_steps
from tests.support.processes.servers import program

pytestmark = pytest.mark.real

SHOP = """
import itertools, os, time
import redis

shop, cache = redis.Redis(), redis.Redis(db=1)
for order in itertools.count(1):
    user = order % 500
    shop.sadd(f"user:{user}:cart", "tea")
    shop.pipeline().rpush(f"user:{user}:orders", order).delete(f"user:{user}:cart").execute()
    cache.set(f"page:{user}", order, ex=1 + order % 600)
    if order == 500:
        open("ready", "w").close()
    if os.path.exists("stop"):
        break
    time.sleep(0.001)
with open("orders.tmp", "w") as file:
    file.write(str(order))
os.rename("orders.tmp", "orders")
"""
CHECK = """
import redis

cluster, count = redis.RedisCluster("127.0.0.1", 7000), int(open("orders").read())
orders = [int(order) for user in range(500) for order in cluster.lrange(f"user:{{{user}}}:orders", 0, -1)]
assert sorted(orders) == list(range(1, count + 1)) and cluster.get("cache:page:499")
"""
OPERATOR = (
    "< <(until hashslot cli exists 'user:{1}:orders' | grep -q 1; do sleep 0.1; done; "
    "touch stop; until [ -e orders ]; do sleep 0.1; done; echo finish)"
)
"""Stops the shop once the copy has begun, and then types `finish`."""


def test_page_moves_a_running_shop(terminal):
    python = shlex.quote(sys.executable)
    terminal.save_file(SavedFile("shop.py", SHOP))
    terminal.save_file(SavedFile("check.py", CHECK))
    given = (
        f"{shlex.join(program('redis8'))} --daemonize yes\n"
        "until hashslot cli -p 6379 ping; do sleep 0.1; done\n"
        f"setsid -f {python} shop.py > shop.log 2>&1\n"
        "until [ -e ready ]; do sleep 0.1; done\n"
    )
    terminal.run_block(ShellBlock("", "sh", given))
    steps = list(list_steps("docs/moving-in.md"))
    markers = [step.marker for step in steps if isinstance(step, ShellBlock)]
    assert markers == ["plan", "test", "start", "check", "follow", "switch"]
    for step in steps:
        if isinstance(step, SavedFile):
            terminal.save_file(step)
        else:
            terminal.run_block(step._replace(text=step.text.replace("--follow --yes", f"--follow --yes {OPERATOR}")))
    terminal.run_block(ShellBlock("", "sh", f"{python} check.py\n"))
