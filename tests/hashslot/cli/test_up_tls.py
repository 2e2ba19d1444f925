"""`hashslot up --tls`: the printed client commands work, and so does a restart."""

import re
import shlex
import subprocess
from pathlib import Path
from typing import Any

import pytest
import redis
from redis.cluster import RedisCluster

from tests.support.processes.up import COMMAND, UpProcess

pytestmark = pytest.mark.real


def create_printed_client(cluster: UpProcess, password: str = "") -> Any:
    """Evaluate the `RedisCluster(...)` line that `hashslot up` printed, with `password` for its placeholder."""
    found = re.search(r"RedisCluster\(.*\)", cluster.text())
    assert found is not None
    return eval(found[0], {"RedisCluster": RedisCluster, "PASSWORD": password})


def test_printed_client_commands_work() -> None:
    with UpProcess("--tls", "--cluster-node-timeout", "5000") as cluster:
        with create_printed_client(cluster) as client:
            assert client.set("k", "v") and client.get("k") == b"v"
        shell = re.search(r"shell: +hashslot (cli .*)", cluster.text())
        assert shell is not None
        command = [*COMMAND, *shlex.split(shell[1]), "get", "k"]
        done = subprocess.run(command, capture_output=True, text=True, timeout=20, check=False)
        assert done.stdout == "v\n", done.stderr


def test_persistent_cluster_stays_encrypted_can_grow_and_can_drop_tls(tmp_path: Path) -> None:
    directory = str(tmp_path / "kept")
    with UpProcess("--tls", "--dir", directory, "--requirepass", "secret", "--tls-auth-clients", "yes", nodes=1) as cluster:
        port = cluster.port
        with create_printed_client(cluster, password="secret") as client:
            client.set("k", "v")
    with UpProcess("--dir", directory, port=port, nodes=2) as cluster, redis.RedisCluster(
        host="127.0.0.1", port=port, password="secret", ssl=True, ssl_ca_certs=f"{directory}/tls/ca.crt",
        ssl_certfile=f"{directory}/tls/node.crt", ssl_keyfile=f"{directory}/tls/node.key",
    ) as client:  # fmt: skip
        assert client.get("k") == b"v" and len(client.get_primaries()) == 2
    with UpProcess("--dir", directory, "--no-tls", port=port, nodes=2):
        assert redis.RedisCluster(host="127.0.0.1", port=port, password="secret").get("k") == b"v"
