"""Restarts one node, and gives it its previous options back unless others can use it. Performs I/O.

A node's own `cluster_state:ok` proves little, because it reports that before any contact. It is back only when the tools
can log in, it replicates, every other node has had an answer from it, and its address for clients leads to it.
"""

import shutil
import socket
from collections.abc import Collection
from contextlib import closing, suppress

from hashslot.admin.remote.connection import AdminConnection, AdminError, NodeUnreachable
from hashslot.changes.aof_switch import is_aof_on, turn_aof_on
from hashslot.changes.live_cluster import LiveCluster, get_host_port
from hashslot.changes.node_settings import build_node_config, require_settings
from hashslot.changes.restart_plan import explain_missing_contact
from hashslot.client.replies import parse_info_fields, reply_to_text
from hashslot.client.waiting import Deadline, wait_until
from hashslot.formats.host_port import HostPort
from hashslot.formats.sentences import end_sentence
from hashslot.health.observed import ObservedNode
from hashslot.local.errors import LaunchError
from hashslot.local.launching.children import ChildNode
from hashslot.local.spec.options import NodeOptions
from hashslot.local.supervisor import STOP_TIMEOUT_S, is_process_running
from hashslot.node.base.files import write_atomically
from hashslot.node.runtime import kept_settings

_POLL_S = 0.02
_REPORT_AFTER_S = 5.0


class NodeRestart:
    """The restart of `child` with the present options of the cluster's setup. Call `stop`, and then `await_return`."""

    def __init__(self, cluster: LiveCluster, node: ObservedNode, child: ChildNode, previous_options: NodeOptions) -> None:
        """Prepare the restart of `child`, which runs with `previous_options` and has been observed as `node`."""
        self._cluster, self._node, self._child = cluster, node, child
        self._report = cluster.reporter.report
        self._previous_options = previous_options
        self._previous_endpoint: HostPort | None = None
        self._kept_path = child.directory / kept_settings.FILE_NAME
        self._kept_settings = self._kept_path.read_bytes() if self._kept_path.exists() else b""

    def stop(self, connection: AdminConnection) -> None:
        """Shut the node down through `connection`, and have the launcher start it again.

        Raises: AdminError if it cannot save its data, and keeps running. After a crash it then gets its previous options.
        """
        cluster, child = self._cluster, self._child
        self._previous_endpoint = self._fetch_endpoint(connection)
        has_aof = build_node_config(cluster.setup, child).appendonly
        if has_aof and not is_aof_on(connection):  # CONFIG SET has turned it off, or it has crashed during the switch.
            turn_aof_on(connection, child)
        self._kept_path.unlink(missing_ok=True)  # The user has named each that differs.
        pid = cluster.send_order("restart", child)[child.name]
        try:
            with suppress(NodeUnreachable):  # The node closes the connection when it exits. A large save may take longer.
                connection.execute("SHUTDOWN", *([] if has_aof else ["SAVE"]))
            self._wait_for_exit(connection, pid)
        except AdminError:
            cluster.setup.set_node_options(self._previous_options)
            self._restore_kept_settings()
            cluster.send_order("ready", child)
            raise

    def await_return(self, requested: Collection[str]) -> None:
        """Wait until the stopped node is back, and all others are ready. If it fails, start it with its previous options.

        `requested` has the names of the settings that the user has given.

        Raises: LaunchError if it is not usable with the new options; AdminError if the options may not be the cause.
        """
        setup, child = self._cluster.setup, self._child
        try:
            self._start_and_wait()
            self._check_redirect()
            with self._cluster.connect() as remote:
                require_settings(setup, remote, child, requested)
        except (LaunchError, AdminError) as error:
            cause = end_sentence(str(error))
            has_new_options = setup.manifest.options != self._previous_options
            do_others_run = all(other.pid for other in setup.children if other is not child)
            if child.pid and not (has_new_options and do_others_run):
                raise AdminError(f"the cluster has not become ready with {child.name}: {cause}") from None
            failure = f"{child.name} has not returned, so no further node is restarted: {cause}"
            if not has_new_options:
                raise LaunchError(failure) from None
            self._roll_back(failure)
            raise LaunchError(f"{failure} It runs with its previous settings again.") from None
        self._finish()

    def _roll_back(self, failure: str) -> None:
        """Start the node with its previous options, and wait for it.

        Raises: LaunchError, which begins with `failure`, if it cannot be stopped safely or does not return.
        """
        cluster, child = self._cluster, self._child
        self._report(f"{child.name} is not usable, and gets its previous settings back.")
        settings = build_node_config(cluster.setup, child)
        cluster.setup.set_node_options(self._previous_options)
        try:
            if child.pid:
                self._stop_unusable_node(keeps_data=settings.appendonly or bool(settings.save))
            self._restore_kept_settings()
            self._start_and_wait()
        except (LaunchError, AdminError) as error:
            raise LaunchError(f"{failure} It has not returned with its previous settings either: {error}") from None
        self._finish()

    def _restore_kept_settings(self) -> None:
        """Let the node's next start apply the changes of CONFIG SET that it had kept before this restart."""
        if self._kept_settings:
            with suppress(OSError):  # The restart may have failed because of a full disk.
                write_atomically(self._kept_path, self._kept_settings)

    def _stop_unusable_node(self, *, keeps_data: bool) -> None:
        """Stop the node, by a signal if it rejects the tools. Unless it `keeps_data`, it then saves nothing.

        Raises: AdminError if that would lose the only copy of some writes, or the node does not stop.
        """
        cluster, child = self._cluster, self._child
        with closing(AdminConnection(get_host_port(child), cluster.connect_options)) as connection:
            try:
                connection.execute("PING")
            except AdminError:
                if self._node.entry.slots and not keeps_data:
                    cluster.send_order("ready", child)
                    raise AdminError("it keeps running, because it may have writes that it would not save") from None
                pid = cluster.send_order("restart", child)[child.name]
                child.terminate()
                self._wait_for_exit(connection, pid)
            else:
                self.stop(connection)

    def _wait_for_exit(self, connection: AdminConnection, pid: int) -> None:
        """Wait until the node's process `pid` has exited. There is no limit while its files grow.

        Raises: AdminError if it has given up its shutdown, or hangs.
        """
        child = self._child
        deadline = Deadline(STOP_TIMEOUT_S + self._cluster.setup.settings.shutdown_timeout)
        size = 0
        while not wait_until(lambda: not is_process_running(pid), _REPORT_AFTER_S, _POLL_S):
            self._report(f"Waiting: {child.name} is saving its data.")
            with suppress(NodeUnreachable):
                fields = parse_info_fields(connection.execute("INFO", "server"))
                if fields["process_id"] == str(pid) and "shutdown_in_milliseconds" not in fields:
                    raise AdminError(f"{child.name} has not shut down, and keeps running. See {child.log_path}")
            previous_size = size
            with suppress(FileNotFoundError):  # It has just renamed its snapshot.
                size = sum(path.stat().st_size for path in child.directory.glob("*.rdb"))
            if size != previous_size:
                deadline.extend()
            elif deadline.has_passed:
                raise AdminError(f"{child.name} (pid {pid}) neither exits nor saves. See {child.log_path}")

    def _start_and_wait(self) -> None:
        """Have the node started unless the launcher has done that, and wait until all nodes are ready and reach it.

        Raises: LaunchError or AdminError with the cause otherwise.
        """
        cluster, node = self._cluster, self._node.id
        cluster.start_node(self._child)
        cluster.wait_until_ready(self._report)
        with cluster.connect() as remote:
            try:
                remote.wait_until(lambda observed: not explain_missing_contact(observed, node), "the cluster bus")
            except AdminError as error:
                reason = explain_missing_contact(remote.observed, node) or str(error)
                raise AdminError(f"{reason}. See {self._child.log_path}") from None

    def _fetch_endpoint(self, connection: AdminConnection) -> HostPort:
        """Return the address that the node behind `connection` gives to clients for itself."""
        for shard in connection.execute("CLUSTER", "SHARDS"):
            for entry in shard[shard.index(b"nodes") + 1]:
                fields = dict(zip(entry[::2], entry[1::2], strict=True))
                if reply_to_text(fields[b"id"]) == self._node.id:
                    port = fields[b"tls-port" if connection.uses_tls else b"port"]
                    return HostPort(reply_to_text(fields[b"endpoint"]) or connection.host.name, port)
        return connection.host

    def _check_redirect(self) -> None:
        """Check that a client reaches the node at the address in its redirects, if the restart has changed that address.

        The address of another machine, such as a gateway, may work only from outside. It is not sent the password.

        Raises: AdminError if the client does not.
        """
        options = self._cluster.connect_options
        with closing(AdminConnection(get_host_port(self._child), options)) as connection:
            endpoint = self._fetch_endpoint(connection)
        if endpoint in (self._previous_endpoint, connection.host):
            return
        with closing(AdminConnection(endpoint, options)) as redirected:
            try:
                if not _is_local_address(redirected.resolve_ip()):
                    self._report(f"Warning: clients are sent to {endpoint}, which cannot be checked from here.")
                elif reply_to_text(redirected.execute("CLUSTER", "MYID")) != self._node.id:
                    raise NodeUnreachable(endpoint, "another node answers there")
            except NodeUnreachable as error:
                raise AdminError(f"it redirects clients to {error}") from None

    def _finish(self) -> None:
        """Report the node as ready, and remove the files that it does not keep up to date."""
        setup, child = self._cluster.setup, self._child
        self._cluster.send_order("ready", child)
        settings = build_node_config(setup, child)
        if not setup.is_persistent and not settings.save:  # After a crash, that snapshot would bring back deleted keys.
            (child.directory / settings.dbfilename).unlink(missing_ok=True)
        aof_directory = child.directory / settings.appenddirname
        if not settings.appendonly and aof_directory.is_dir():  # A later start with `appendonly yes` would load it.
            outdated = aof_directory.with_name(f"{aof_directory.name}.outdated")
            shutil.rmtree(outdated, ignore_errors=True)
            aof_directory.rename(outdated)
            self._report(f"{child.name} no longer writes its append-only file. You can delete {outdated}.")


def _is_local_address(ip: str) -> bool:
    """Return whether `ip` is an address of this machine."""
    try:
        with socket.socket(socket.AF_INET6 if ":" in ip else socket.AF_INET) as probe:
            probe.bind((ip, 0))
    except OSError:
        return False
    return True
