"""List the fields of each command's JSON output, as paths such as `nodes[].keys`.

`python -m tests.system.released.json_fields` writes them to `json_fields.json`, for a release.
"""

import json
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

from tests.support.processes.ports import find_free_port_range

COMMAND = [sys.executable, "-m", "hashslot"]
RELEASED_FIELDS = Path(__file__).with_suffix(".json")
RDB_WITH_EVERY_TYPE = Path(__file__).with_name("of_0_1_0") / "dump.rdb"
MONITOR_LOG = """\
1700000000.000001 [0 127.0.0.1:50000] "SET" "user:1:name" "a"
1700000000.500001 [0 127.0.0.1:50000] "MGET" "user:1:name" "user:1:mail"
1700000001.000001 [0 127.0.0.1:50000] "MGET" "user:2:name" "user:2:mail"
"""


def list_paths(value, path=""):
    """Yield the path of every field within the JSON `value`."""
    if isinstance(value, dict):
        for name, member in value.items():
            yield (member_path := f"{path}.{name}".removeprefix("."))
            yield from list_paths(member, member_path)
    elif isinstance(value, list):
        for item in value:
            yield from list_paths(item, f"{path}[]")


def _run(*args):
    result = subprocess.run([*COMMAND, *map(str, args)], capture_output=True, text=True, timeout=60)
    assert result.stdout, result.stderr
    return result.stdout


def _read_lab_frames(address):
    with subprocess.Popen([*COMMAND, "lab", address, "--json"], stdout=subprocess.PIPE) as lab:
        try:
            return [json.loads(lab.stdout.readline()) for _ in range(5)]
        finally:
            lab.send_signal(signal.SIGINT)
            lab.communicate(timeout=30)


def collect_fields(directory, port):
    """Run each command, with a cluster from `port` on and files in `directory`, and return its sorted fields."""
    address, log = f"127.0.0.1:{port}", directory / "monitor.log"
    log.write_text(MONITOR_LOG, encoding="utf-8")
    texts = {"plan": _run("plan", log, "--json"), "rdb json": _run("rdb", "json", RDB_WITH_EVERY_TYPE)}
    _run("simulate", "failover", "--out", runs := directory / "runs.jsonl")
    texts["simulate"] = runs.read_text(encoding="utf-8").splitlines()[0]
    try:
        texts["up"] = _run("up", "--detach", "--json", "--port", port, "--nodes", 4, "--replicas", 1, "--zones", 2)
        texts["status"] = _run("status", "--json", "--port", port)
        texts["cluster info"] = _run("cluster", "info", address, "--json")
        texts["cluster check"] = _run("cluster", "check", address, "--json")
        texts["verify"] = _run("verify", address, "--json", "--for", "1s", "--seed", 1, "--rate", 200)
        outputs = {name: json.loads(text) for name, text in texts.items()} | {"lab": _read_lab_frames(address)}
    finally:
        subprocess.run([*COMMAND, "down", "--port", str(port)], capture_output=True, timeout=60)
    return {name: sorted(set(list_paths(output))) for name, output in outputs.items()}


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as scratch:
        fields = collect_fields(Path(scratch), find_free_port_range(4))
    RELEASED_FIELDS.write_text(json.dumps(fields, indent=0) + "\n", encoding="utf-8")
