"""Find the local cluster or server that `hashslot cli` connects to by default. Performs I/O: the run directory."""

from pathlib import Path
from typing import Any

from hashslot.cli.console.arguments import ConsoleError, ConsoleOptions
from hashslot.cli.console.connection import Endpoint
from hashslot.client.defaults import get_default_port
from hashslot.local.records.run_directory import LocalServerError, read_records


def find_local_endpoints(options: ConsoleOptions) -> list[Endpoint]:
    """Return the nodes of this user's cluster or server, or only the one at the address in `options`.

    If it needs TLS, its files are stored in `options`. Without a host, the default port is not 6379, so that a command for
    a test cluster that has exited cannot reach a real Redis.

    Raises: ConsoleError if several match, or none has the directory of `options`.
    """
    port = options.port or (6379 if options.host else None)
    try:
        records = read_records()
    except LocalServerError, OSError:  # Windows has no run directory.
        records = []
    if options.directory:
        records = [each for each in records if Path(each["directory"]).resolve() == Path(options.directory).resolve()]
    matching = [(record, found) for record in records if (found := _list_endpoints(record, options.host, port))]
    if not matching:
        if options.directory:
            raise ConsoleError(f"No such node is running in {options.directory}. `hashslot status` lists those that are.")
        return [(options.host or "127.0.0.1", port or get_default_port())]
    if len(matching) > 1:
        urls = ", ".join(sorted(record["url"] for record, _ in matching))
        raise ConsoleError(f"Several are running: {urls}. Choose one with -p or by its URL.")
    ((record, endpoints),) = matching
    if record.get("tls"):
        options.tls = options.is_local_tls = True
        if not (options.cacert or options.cacertdir or options.cert):
            vars(options).update(record["tls"])
    return endpoints


def _list_endpoints(record: dict[str, Any], host: str, port: int | None) -> list[Endpoint]:
    """Return the endpoints of the cluster or server in `record` that match `host` and `port`.

    An empty `host` or a `port` of None matches any. The control port is included only if `port` names it.
    """
    if record["url"].startswith("unix://"):
        return [] if port else [(record["url"].removeprefix("unix://"), 0)]
    listeners = [*record["nodes"], record["control"]] if port and record.get("control") else record["nodes"]
    hosts = (host, "127.0.0.1") if host == "localhost" else (host,)
    endpoints = [(each["host"], each["port"]) for each in listeners]
    return [each for each in endpoints if (not host or each[0] in hosts) and port in (None, each[1])]
