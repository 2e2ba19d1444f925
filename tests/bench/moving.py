"""The time of `hashslot cluster restore --follow` from Redis 8.8 into a kept cluster, beside `backup` and `restore`.

    python -m tests.bench.moving [--keys 2000000] [--only-strings] [--large-mb 0] [--without-backup]

Half the keys are strings of 32 bytes, of which a fifth have a TTL. The others are hashes, lists, sets and sorted sets of
three elements. Throughout, a client makes 5,000 writes per second to random keys. --large-mb adds a string, a list and a
hash of that size. The target is `hashslot up --dir` with its defaults. The peak memory is that of the command.
"""

import argparse
import itertools
import multiprocessing
import os
import random
import re
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import psutil
import redis

from hashslot.node.protocol.resp import encode_request
from tests.bench.tables import ResultTable
from tests.support.processes.servers import start
from tests.support.processes.up import UpProcess

_CLUSTER_COMMAND = [sys.executable, "-m", "hashslot", "cluster"]
_RULES = ["--tag", "user:{*}:*"]
_WRITES_PER_S, _BATCH = 5000, 50
_LAG_REPORTS, _LAG_REPORTS_MAX = 4, 24


def build_write(number: int, only_strings: bool) -> list[bytes]:
    """Return a request that creates or changes the key with this `number`."""
    key, text = b"user:%d:%d" % divmod(number, 8), random.randbytes(16).hex().encode()
    if only_strings or number % 8 < 4:
        return [b"SET", key, text, *([b"EX", b"9000"] if number % 5 == 0 else [])]
    return [
        [b"HSET", key, b"name", text, b"visits", b"%d" % number, b"city", b"London"],
        [b"RPUSH", key, text, b"%d" % number, b"tea"],
        [b"SADD", key, text, b"%d" % number, b"tea"],
        [b"ZADD", key, b"1", text, b"2.5", b"coffee", b"%d" % number, b"tea"],
    ][number % 4]


def load(port: int, options: argparse.Namespace) -> None:
    requests = (build_write(number, options.only_strings) for number in range(options.keys))
    large = (
        request
        for index in range(options.large_mb * 1000)
        for request in (
            [b"APPEND", b"large:string", os.urandom(1000)],
            [b"RPUSH", b"large:list", os.urandom(1000)],
            [b"HSET", b"large:hash", b"%d" % index, os.urandom(1000)],
        )
    )
    with subprocess.Popen(
        ["redis-cli", "-p", str(port), "--pipe"], stdin=subprocess.PIPE, stdout=subprocess.DEVNULL
    ) as pipe:
        pipe.stdin.writelines(map(encode_request, itertools.chain(requests, large)))


def keep_writing(port: int, options: argparse.Namespace) -> None:
    client, started_s = redis.Redis(port=port), time.monotonic()
    for batch in itertools.count(1):
        pipeline = client.pipeline(transaction=False)
        for _ in range(_BATCH):
            pipeline.execute_command(*build_write(random.randrange(options.keys), options.only_strings))
        pipeline.execute()
        time.sleep(max(0.0, started_s + batch * _BATCH / _WRITES_PER_S - time.monotonic()))


def follow(target: str, source: str, writer: multiprocessing.Process) -> dict[str, float]:
    """Follow `source`, stop the `writer`, finish, and return the measurements."""
    command, started_s = [*_CLUSTER_COMMAND, "restore", target, source, *_RULES, "--follow", "--yes"], time.monotonic()
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        lines, usage = iter(process.stdout.readline, ""), psutil.Process(process.pid)
        next(line for line in lines if "keys restored" in line)
        results = {"first copy, s": time.monotonic() - started_s}
        lags = (float(match[1]) for line in lines if (match := re.search(r"lag is up to ([\d.]+)", line)))
        next((lag for lag in itertools.islice(lags, _LAG_REPORTS_MAX) if lag < 1), None)
        results["until a report of a lag below 1 s, s"] = time.monotonic() - started_s - results["first copy, s"]
        results["highest lag in the next 20 s, s"] = max(itertools.islice(lags, _LAG_REPORTS))
        writer.terminate()
        writer.join()
        started_s = time.monotonic()
        print("finish", file=process.stdin, flush=True)
        last = next(line for line in lines if "Following" not in line)
        assert "The copy is complete" in last, last
        results["comparison, s"] = time.monotonic() - started_s
        results["peak memory, MB"] = os.wait4(usage.pid, 0)[2].ru_maxrss * 1024 / 1e6
    return results


def time_backup_and_restore(source: str, directory: str) -> float:
    with UpProcess("--dir", str(Path(directory, "first"))) as cluster:
        started_s, backup = time.monotonic(), f"{directory}/backup"
        for step in (["backup", source, backup], ["restore", f"127.0.0.1:{cluster.port}", backup, *_RULES, "-y"]):
            subprocess.run([*_CLUSTER_COMMAND, *step], check=True, stdout=subprocess.DEVNULL)
        return time.monotonic() - started_s


def measure(options: argparse.Namespace) -> ResultTable:
    with tempfile.TemporaryDirectory() as directory, start("redis8", directory, "--repl-diskless-sync-delay", "0") as source:
        load(source.port, options)
        results = {"memory of the source, MB": source.info("memory")["used_memory"] / 1e6}
        writer = multiprocessing.Process(target=keep_writing, args=(source.port, options), daemon=True)
        writer.start()
        if not options.without_backup:
            results["`backup` and `restore`, s"] = time_backup_and_restore(source.address, directory)
        with UpProcess("--dir", str(Path(directory, "second"))) as cluster:
            results |= follow(f"127.0.0.1:{cluster.port}", source.address, writer)
    return ResultTable(
        f"{options.keys:,} keys", ["", "measured"], [[name, f"{value:.2f}"] for name, value in results.items()]
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--keys", type=int, default=2_000_000)
    parser.add_argument("--only-strings", action="store_true")
    parser.add_argument("--large-mb", type=int, default=0)
    parser.add_argument("--without-backup", action="store_true")
    print(measure(parser.parse_args()).to_markdown())


if __name__ == "__main__":
    main()
