"""The example in docs/plan.md runs as printed, from a real server's MONITOR log to a replay in the lab."""

import json
import re
import shlex
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from random import Random

import pytest
from click.testing import CliRunner

from hashslot.cli.main import main
from hashslot.client.blocking import BlockingConnection
from tests.support.manual import blocks, read_page
from tests.support.processes.polling import until
from tests.support.processes.servers import start
from tests.support.tools import ROOT

pytestmark = pytest.mark.real
PAGE = "docs/plan.md"


def read_commands(mark: str, port: int = 6379) -> list[str]:
    (lines,) = re.findall(rf"<!-- command: {mark} -->\n```sh\n(.*?)\n```", read_page(PAGE), re.DOTALL)
    return lines.replace("6379", str(port)).splitlines()


def generate_shop_requests() -> Iterator[tuple[object, ...]]:
    """Yield product views, sessions and checkouts."""
    random = Random(1)
    for _ in range(4000):
        draw, user, product = random.random(), int(random.random() * 500), int(2000 ** random.random())
        if draw < 0.7:
            yield "GET", f"product:{product}"
        elif draw < 0.9:
            yield "HINCRBY", f"user:{user}:cart", product, 1
        else:
            yield from [("MULTI",), ("RPUSH", f"user:{user}:orders", product), ("DEL", f"user:{user}:cart"), ("EXEC",)]


def run_hashslot(command: str) -> str:
    result = CliRunner().invoke(main, shlex.split(command)[1:])
    assert result.exit_code == 0, result.output
    return result.stdout


def test_example_goes_from_a_log_to_tags_shards_and_a_replay(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PYTHONPATH", str(ROOT))
    log, requests, python = tmp_path / "shop.log", list(generate_shop_requests()), shlex.quote(sys.executable)
    with start("redis", tmp_path, "--repl-diskless-sync-delay", "0") as server:
        (record,), (copy, plan_with_tag) = read_commands("record", server.port), read_commands("tag", server.port)
        with subprocess.Popen(f"exec {python} -m {record}", shell=True) as monitor:
            try:
                until(lambda: log.exists() and log.read_text() == "OK\n", "monitoring")
                with closing(BlockingConnection(server.host, server.port)) as shop:
                    shop.execute_all(requests)
                until(lambda: log.read_text().count("\n") > len(requests), "recorded")
            finally:
                monitor.kill()
        subprocess.run(f"{python} -m {copy}", shell=True, check=True)
    printed = run_hashslot(*read_commands("plan"))
    assert re.sub(r"requests( in \S+ s)?,", "requests in 60 s,", printed, count=1) == next(blocks(PAGE, "text"))
    assert "Yes, with these tags" in run_hashslot(plan_with_tag) and "memory" in Path("report.html").read_text()
    for example in blocks(PAGE, "python"):
        exec(example, {})

    command = [sys.executable, "-m", *shlex.split(*read_commands("replay")), "--json"]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as lab:
        try:
            totals = (json.loads(frame).get("log") for frame in lab.stdout or ())
            replayed = next(each for each in totals if each and each["served"] >= len(requests))
        finally:
            lab.terminate()
            lab.communicate()
    assert replayed["keys_loaded"] > 500 and not replayed["rejected"] and not replayed["error_replies"]
