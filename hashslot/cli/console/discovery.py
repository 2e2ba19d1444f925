"""Find the local cluster or server that `hashslot cli` connects to by default. Performs I/O: the run directory."""

from __future__ import annotations

from pathlib import Path

from hashslot.cli.console.arguments import ConsoleError, ConsoleOptions
from hashslot.cli.console.connection import Endpoint
from hashslot.client.defaults import get_default_port
from hashslot.local.run_directory import LocalServerError, read_records


def find_local_endpoints(options: ConsoleOptions) -> list[Endpoint]:
    """Return the nodes of this user's cluster or server, or only the one on the port of `options`.

    If it needs TLS, its files are stored in `options`. If none is known, the result is the given or default port. That is
    never 6379, so that a command for a test cluster that has exited cannot reach a real Redis.

    Raises: ConsoleError if several match, or none has the directory of `options`.
    """
    try:
        records = read_records()
    except (LocalServerError, OSError):  # Windows has no run directory.
        records = []
    matching = [
        record
        for record in records
        if options.port in (None, *(node["port"] for node in record["nodes"]))
        and (not options.directory or Path(options.directory).resolve() == Path(record["directory"]).resolve())
    ]
    if not matching:
        if options.directory:
            raise ConsoleError(f"Nothing is running in {options.directory}. `hashslot status` lists what is.")
        return [("127.0.0.1", options.port or get_default_port())]
    if len(matching) > 1:
        urls = ", ".join(sorted(record["url"] for record in matching))
        raise ConsoleError(f"Several are running: {urls}. Choose one with -p or by its URL.")
    (record,) = matching
    if record["url"].startswith("unix://"):
        return [(record["url"].removeprefix("unix://"), 0)]
    if record.get("tls") and not options.tls:
        options.tls = options.is_local_tls = True
        vars(options).update(record["tls"])
    return [(node["host"], node["port"]) for node in record["nodes"] if options.port in (None, node["port"])]
