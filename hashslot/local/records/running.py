"""Finds this user's running clusters and servers, and checks their health. Performs I/O: files and sockets."""

from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from msgspec import Struct, convert

from hashslot.client.options import ConnectOptions, StoredLogin, TlsOptions
from hashslot.health.summary import HealthSummary
from hashslot.local.launching.children import LOG_FILE, SECRET_FILE
from hashslot.local.observer import LocalObserver
from hashslot.local.records.detached import find_detached
from hashslot.local.records.run_directory import LocalServerError, has_launcher, read_own_record, read_records
from hashslot.local.spec.tool_login import find_tool_login

if TYPE_CHECKING:
    from hashslot.node.settings.config import Config


class RunningNode(Struct, frozen=True):
    """A node's address and log file. `port` is 0 if it has only a Unix socket, and `log` None if it has no such file."""

    host: str
    port: int
    log: str | None


class RunningServer(Struct, frozen=True):
    """A cluster or server, as it was started.

    Attributes:
        kind: "cluster", "server" or "cluster node".
        command: "up", "up --detach" or "node".
        pid: The process to signal, or None for a node that has daemonized.
        tls: The files that a client needs, by redis-cli's option names, or None without TLS.
        log: The file with the output of `up --detach`.
    """

    url: str
    nodes: list[RunningNode]
    directory: str
    pid: int | None
    command: str
    kind: str = "cluster"
    tls: dict[str, str] | None = None
    log: str | None = None

    def has_node(self, host: str | None, port: int | None) -> bool:
        """Return whether one of the nodes is at `host` and `port`. None matches any."""
        hosts = ("localhost", "127.0.0.1", "::1") if host == "localhost" else (host,)
        return any(port in (None, node.port) and (host is None or node.host in hosts) for node in self.nodes)

    def explain_stop(self) -> str:
        """Return the command or keys that stop this cluster or server, as text that completes "stop it with ..."."""
        if self.command == "up --detach":
            return f"`hashslot down {self.url}`"
        return f"Ctrl-C or `kill {self.pid}`" if self.pid else "SHUTDOWN"


def find_running(host: str | None = None, port: int | None = None, directory: Path | None = None) -> list[RunningServer]:
    """Return this user's running clusters and servers, sorted by port.

    `host` and `port` select those with a node at that address, and `directory` selects the one that uses that directory.

    Raises: LocalServerError if there is no usable run directory.
    """
    if directory is not None and (own_record := read_own_record(directory)):
        command = "up --detach" if own_record.get("log") else "up"
        server = convert(own_record | {"command": command}, RunningServer)
        return [server] if server.has_node(host, port) else []
    records = read_records()
    for cluster, description in find_detached().items():
        record = next((record for record in records if record["pid"] == description["pid"]), None)
        if record is None and any(other["directory"] == description["directory"] for other in records):
            continue  # Its launcher has died, and another has adopted the nodes that were left.
        if record is None:  # Its launcher has died.
            logs = Path(description["directory"])
            nodes = [node | {"log": str(logs / str(node["port"]) / LOG_FILE)} for node in description["nodes"]]
            records.append(record := description | {"nodes": nodes})
        record |= {"command": "up --detach", "log": str(cluster.log_path)}
    return [
        server
        for server in sorted(convert(records, list[RunningServer]), key=lambda server: server.nodes[0].port)
        if server.has_node(host, port) and (directory is None or directory.resolve() == Path(server.directory).resolve())
    ]


def refuse_unlisted_cluster(directory: Path | None) -> None:
    """Raise LocalServerError if a launcher runs the cluster in `directory`, but `find_running` does not find it."""
    if directory is not None and has_launcher(directory) and not find_running(directory=directory):
        raise LocalServerError(
            f"A `hashslot up` uses {directory}, but is still starting, or belongs to another user, container or version. "
            "Wait for it, or run this command where that one was started."
        )


def explain_conflict(host: str | None = None, port: int | None = None, directory: Path | None = None) -> str:
    """Return an error message if one of this user's running clusters or servers uses the address or `directory`.

    The message names it and suggests a remedy. Returns "" if there is no conflict.
    """
    with suppress(LocalServerError):
        for server in find_running(host, port, directory):
            place, option = (f"in {directory}", "--dir") if directory else (f"on port {port}", "--port")
            conflict = (
                f"Your {server.kind} {server.url} is already running {place}. "
                f"See `hashslot status`, stop it with {server.explain_stop()}, or choose another {option}."
            )
            if server.kind == "cluster":
                conflict += " To change it while it runs, use `hashslot scale` or `hashslot restart --setting NAME=VALUE`."
            return conflict
    return ""


def _read_settings(server: RunningServer) -> Config | None:
    """Return the stored settings of `server`, or None if it stores none, or they are invalid."""
    # Imported late, because they load a whole node.
    from hashslot.local.launching.cluster_dir import CorruptManifestError, read_manifest
    from hashslot.node.runtime.configuration import read_config
    from hashslot.node.settings.config_file import ConfigFileError

    try:
        if (stored := read_manifest(Path(server.directory))) is None:
            return None
        return read_config(["--cluster-enabled", "yes", *stored.options.share_includes().arguments])
    except OSError, CorruptManifestError, ConfigFileError:
        return None


def read_connect_options(server: RunningServer) -> ConnectOptions | None:
    """Return the TLS options and the stored login of `server`, or None unless this user's `hashslot up` still runs it."""
    if not read_own_record(Path(server.directory)):
        return None
    login = find_tool_login(Path(server.directory), _read_settings(server))
    addresses = {(node.host, node.port) for node in server.nodes}
    return ConnectOptions(tls=_build_tls_options(server), stored_login=StoredLogin(*login, addresses))


def _build_tls_options(server: RunningServer) -> TlsOptions | None:
    """Return the TLS options for the nodes of `server`, or None without TLS."""
    if not (files := server.tls):
        return None
    has_authority = "cacert" in files or "cacertdir" in files
    key_password = ""
    if "key" in files and (config := _read_settings(server)) is not None:  # The record does not hold the key's password.
        from hashslot.node.net.transport.tls import get_outbound_identity

        key_password = get_outbound_identity(config).key_password
    return TlsOptions(files, "authority" if has_authority else "nothing", key_password)


def check_health(server: RunningServer, login: Sequence[str] = ()) -> HealthSummary:
    """Query the nodes of `server`, and return the result of `summarize_health`. `login` holds the arguments of AUTH."""
    if not server.nodes[0].port:
        return HealthSummary("unknown", "it has no TCP port")
    try:
        options = _build_tls_options(server)
        tls = None if options is None else options.context
    except OSError as error:
        return HealthSummary("unknown", f"its TLS files cannot be loaded ({error})")
    logins: list[Sequence[str]] = [(), login] if login else [()]  # Only a node that asks for a password is sent one.
    if server.command != "node":
        directory = Path(server.directory)
        config = None if (directory / SECRET_FILE).exists() else _read_settings(server)  # That takes longer than the check.
        logins.append(ConnectOptions(*find_tool_login(directory, config, is_launcher=True)).credentials)
    return LocalObserver(logins, tls).check_health((node.host, node.port) for node in server.nodes)
