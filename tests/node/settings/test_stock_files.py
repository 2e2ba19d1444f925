"""A node accepts the active lines of the redis.conf files that ship with Redis 2.8 to 8.0."""

import shutil
import subprocess
from pathlib import Path

import pytest

from hashslot.node.runtime.configuration import read_config
from hashslot.node.settings.config import list_ineffective_settings
from tests.support.tools import skip_or_fail

FIRST = """
daemonize no
pidfile /var/run/redis.pid
port 6379
tcp-backlog 511
timeout 0
tcp-keepalive 0
loglevel notice
logfile ""
databases 16
save 900 1
save 300 10
save 60 10000
stop-writes-on-bgsave-error yes
rdbcompression yes
rdbchecksum yes
dbfilename dump.rdb
dir ./
slave-serve-stale-data yes
slave-read-only yes
repl-diskless-sync no
repl-diskless-sync-delay 5
repl-disable-tcp-nodelay no
slave-priority 100
appendonly no
appendfilename "appendonly.aof"
appendfsync everysec
no-appendfsync-on-rewrite no
auto-aof-rewrite-percentage 100
auto-aof-rewrite-min-size 64mb
aof-load-truncated yes
lua-time-limit 5000
slowlog-log-slower-than 10000
slowlog-max-len 128
latency-monitor-threshold 0
notify-keyspace-events ""
hash-max-ziplist-entries 512
hash-max-ziplist-value 64
list-max-ziplist-entries 512
list-max-ziplist-value 64
set-max-intset-entries 512
zset-max-ziplist-entries 128
zset-max-ziplist-value 64
hll-sparse-max-bytes 3000
activerehashing yes
client-output-buffer-limit normal 0 0 0
client-output-buffer-limit slave 256mb 64mb 60
client-output-buffer-limit pubsub 32mb 8mb 60
hz 10
aof-rewrite-incremental-fsync yes
"""

SINCE = {
    "3.2": "bind 127.0.0.1\nprotected-mode yes\nsupervised no\npidfile /var/run/redis_6379.pid\ntcp-keepalive 300\n"
    "list-max-ziplist-size -2\nlist-compress-depth 0\n",
    "4.0": "always-show-logo yes\naof-use-rdb-preamble no\nlazyfree-lazy-eviction no\nlazyfree-lazy-expire no\n"
    "lazyfree-lazy-server-del no\nslave-lazy-flush no\n",
    "5.0": "replica-serve-stale-data yes\nreplica-read-only yes\nreplica-priority 100\nreplica-lazy-flush no\n"
    "aof-use-rdb-preamble yes\nstream-node-max-bytes 4096\nstream-node-max-entries 100\ndynamic-hz yes\n"
    "client-output-buffer-limit replica 256mb 64mb 60\nrdb-save-incremental-fsync yes\n",
    "6.0": "rdb-del-sync-files no\nrepl-diskless-load disabled\nacllog-max-len 128\nlazyfree-lazy-user-del no\n"
    "jemalloc-bg-thread yes\n",
    "6.2": "bind 127.0.0.1 -::1\nalways-show-logo no\nset-proc-title yes\nlazyfree-lazy-user-flush no\noom-score-adj no\n"
    'oom-score-adj-values 0 200 800\ndisable-thp yes\nproc-title-template "{title} {listen-addr} {server-mode}"\n',
    "7.0": 'repl-diskless-sync yes\nappenddirname "appendonlydir"\naof-timestamp-enabled no\n'
    "hash-max-listpack-entries 512\n"
    "hash-max-listpack-value 64\nlist-max-listpack-size -2\nzset-max-listpack-entries 128\nzset-max-listpack-value 64\n",
    "7.2": 'locale-collate ""\nset-max-listpack-entries 128\nset-max-listpack-value 64\n',
    "8.0": "replica-full-sync-buffer-limit 0\n",
    "8.10": 'backupdirname "backupdir"\n',
    "8.12": "backup-sealed-ttl 0\noff-cpu-tracking yes\nhash-min-template-entries 0\nhash-max-template-entries 0\n"
    "hash-rdb-load-min-template-entries 0\nhash-rdb-load-max-template-entries 0\n"
    "hash-rdb-load-template-disassembly-threshold 0\n",
    "valkey-9.2": "repl-compression no\nrepl-throttling-enabled no\n",
}


def build_stock_config(version: str) -> str:
    """Return the active lines of the stock redis.conf of `version`. Later lines override earlier ones."""
    count = ["2.8", *SINCE].index(version)
    return FIRST + "".join(list(SINCE.values())[:count])


@pytest.mark.parametrize("version", ["2.8", *SINCE])
def test_stock_config_of_each_version_loads(version: str, tmp_path: Path) -> None:
    (tmp_path / "redis.conf").write_text(build_stock_config(version))
    config = read_config([str(tmp_path / "redis.conf"), "--dir", str(tmp_path)])
    assert (config.port, len(config.save), config.tcp_keepalive) == (6379, 3, 0 if version == "2.8" else 300)
    assert set(list_ineffective_settings(config)) <= {"always-show-logo", "aof-use-rdb-preamble"}, "defaults ask for nothing"


def test_system_redis_conf_loads(tmp_path: Path) -> None:
    """Load the file that the redis-server package installs, if it is readable."""
    path = Path("/etc/redis/redis.conf")
    try:
        text = path.read_text()
    except OSError:
        pytest.skip("there is none")
    (tmp_path / "redis.conf").write_text(text)
    assert read_config([str(tmp_path / "redis.conf"), "--dir", str(tmp_path)]).port == 6379


@pytest.mark.real
def test_file_rewritten_by_redis_loads(tmp_path: Path) -> None:
    """CONFIG REWRITE adds lines that people do not write, such as the default user with its password hash."""
    program = shutil.which("redis-server")
    if program is None:
        skip_or_fail("redis-server is missing")
    path = tmp_path / "redis.conf"
    path.write_text("port 0\nrequirepass secret\nsave ''\n")
    command = [program, str(path), "--unixsocket", str(tmp_path / "s"), "--daemonize", "no", "--dir", str(tmp_path)]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as server:
        assert server.stdout is not None
        for line in server.stdout:
            if "Ready to accept" in line or "ready to accept" in line:
                break
        asked = ["redis-cli", "-s", str(tmp_path / "s"), "-a", "secret", "CONFIG", "REWRITE"]
        said = subprocess.run(asked, capture_output=True, text=True, check=True)
        server.terminate()
        server.stdout.read()
    assert said.stdout.strip() == "OK"
    assert "user default on" in path.read_text()
    assert read_config([str(path)]).requirepass == "secret"
