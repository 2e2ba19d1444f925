"""Record a server's requests as a user would: with `redis-cli monitor > FILE`."""

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.support.processes.polling import until
from tests.support.processes.servers import ServerProcess, program
from tests.support.tools import require_tool

_END = "end of the recording"


@contextmanager
def record_monitor_log(server: ServerProcess, path: Path) -> Iterator[None]:
    """Write the requests that `server` runs inside the block, and the client's own output, to `path`. The last is ECHO."""
    own_client = program(server.kind)[0].replace("-server", "-cli")
    client = own_client if own_client.endswith("-cli") else require_tool("redis-cli", "redis-tools")
    login = ["-a", server.password] if server.password else []
    with path.open("wb") as file:
        process = subprocess.Popen([client, "-p", str(server.port), *login, "monitor"], stdout=file, stderr=file)
    try:
        until(lambda: b"OK\n" in path.read_bytes(), "monitoring")
        yield
        server.execute("ECHO", _END)
        until(lambda: f'"{_END}"\n'.encode() in path.read_bytes(), "recorded")
    finally:
        process.kill()
        process.wait()
