"""The options, files and members of a local cluster, from which its nodes' arguments follow. Performs I/O: files.

For a new cluster, the topology is written into each node's nodes.conf, so that the nodes know each other from the start.
"""

import os
import random
import shutil
import ssl
import tempfile
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import IO

from msgspec.structs import replace

from hashslot.cluster.startup.nodes_conf import format_nodes_conf
from hashslot.cluster.topology import PlannedNode, TopologyError, build_saved_state, plan_topology, plan_zones
from hashslot.gossip.ids import BUS_PORT_OFFSET, Address, ClientAddress, NodeId
from hashslot.health.observed import ObservedNode
from hashslot.local import ports
from hashslot.local.errors import LaunchError, PortUnavailable
from hashslot.local.launching import cluster_dir, relocation, tls_setup
from hashslot.local.launching.children import LOG_FILE, SECRET_FILE, ChildNode
from hashslot.local.launching.cluster_dir import ClusterManifest, StoredMember, StoredMembership
from hashslot.local.launching.launch_options import LaunchOptions
from hashslot.local.launching.lower_limit import require_no_eviction
from hashslot.local.launching.node_options import (
    choose_replication_login,
    format_arguments,
    resolve_node_count,
    resolve_replica_count,
)
from hashslot.local.launching.target_options import fit_to_target
from hashslot.local.observer import LocalObserver
from hashslot.local.records.run_directory import CLUSTER_LOCK_FILE, write_own_record
from hashslot.local.spec import changed_logins, kept_cluster
from hashslot.local.spec.merging import ClusterSpec, complete_last_line, describe_merge, has_user_file, merge_spec
from hashslot.local.spec.options import NodeOptions
from hashslot.local.spec.protection import (
    UP_REMEDIES,
    Protection,
    decide_protection,
    explain_exposure,
    make_private,
    read_protection,
)
from hashslot.local.spec.shared_files import locate_files, refuse_streams
from hashslot.local.spec.tool_login import find_tool_login
from hashslot.node.access.launcher_login import CONTROL_USER
from hashslot.node.access.user import hash_password
from hashslot.node.base.files import Durability, LockHeldError, acquire_lock, fsync_directory, write_atomically
from hashslot.node.base.hidden_passwords import mask_passwords
from hashslot.node.rehearse.rehearse_dir import DIRECTORY_NAME as REHEARSE_DIR
from hashslot.node.rehearse.rehearse_dir import RehearseDirectory
from hashslot.node.runtime.configuration import read_config
from hashslot.node.settings.config import Config, describe_ineffective_settings
from hashslot.node.settings.config_file import ConfigFileError
from hashslot.node.settings.setting_types import to_bytes
from hashslot.node.settings.target import Target
from hashslot.node.text.terminal import format_command

_PER_NODE_OPTIONS = {"cluster-enabled", "cluster-config-file", "cluster-port", "daemonize", "pidfile", "unixsocket"}
_PER_NODE_OPTIONS |= {"replicaof", "tls-port"}
"""Node options that the launcher sets itself, or that cannot be shared by several nodes."""
_SINGLE_NODE_OPTIONS = {"unixsocket"}
"""Those of them that are allowed if there is only one node."""
_SENTINEL_SETTINGS = (
    "enable-rehearse-command", "requirepass", "tls-cluster", "tls-auth-clients", "tls-cert-file", "tls-key-file",
    "tls-key-file-pass", "tls-ca-cert-file", "tls-ca-cert-dir", "redis-version", "valkey-version",
)  # fmt: skip
"""The settings that Sentinel endpoints have in common with the data nodes."""
_WILDCARD_ADDRESSES = ("0.0.0.0", "*", "::")


class ClusterSetup:
    """One cluster's directory, settings and nodes. It starts no process."""

    def __init__(self, requested: LaunchOptions) -> None:
        """Describe the local cluster that `requested` asks for. Call `prepare` or `load_running` next.

        Creates a temporary directory for the cluster unless `requested.directory` is set.
        """
        self.requested = requested
        self._temporary = requested.directory is None
        self.directory = requested.directory or Path(tempfile.mkdtemp(prefix="hashslot-"))
        self.is_new = False
        """Whether `prepare` has found the directory empty."""
        self.children: list[ChildNode] = []
        self.lock: IO[str] | None = None
        """Held by the launcher alone, for as long as it runs."""
        self.manifest = ClusterManifest(0, 0, 0, "")
        """The stored options merged with the requested ones."""
        self.settings = Config()
        """The node options, parsed."""
        self.secret = ""
        """The password of `CONTROL_USER` on all nodes, or "" if the launcher logs in as the default user."""
        self.tls_context: ssl.SSLContext | None = None
        self.external_members: tuple[StoredMember, ...] = ()
        self.planned: list[PlannedNode] = []
        """The initial topology. Empty for a cluster that was loaded from its directory."""
        self.free_ports: ports.PortReservation | None = None
        self._options = locate_files(NodeOptions.parse(requested.options))
        """The requested node options, merged with the stored ones once those have been read."""
        self.last_line = ClusterSpec(self._options, requested.nodes, requested.shards, requested.replicas)
        """The requested line, with the earlier options that it leaves out."""

    @property
    def is_persistent(self) -> bool:
        """Whether the cluster's directory outlives it."""
        return not self._temporary

    @property
    def is_clustered(self) -> bool:
        """Whether the nodes run in cluster mode."""
        return self.requested.clustered

    @property
    def required_storage(self) -> Mapping[str, str]:
        """The settings that the nodes get whatever the options say, because they keep their data in synchronous mode."""
        return kept_cluster.list_required_storage(self.settings) if self.is_persistent else {}

    @property
    def credentials(self) -> tuple[str, str]:
        """The user and password for probing and administering nodes. "" means the default user, or no password."""
        return (CONTROL_USER, self.secret) if self.secret else ("", self.settings.requirepass)

    @property
    def login(self) -> list[str]:
        """The arguments of AUTH for logging in to the nodes: the user name and the password, each only if it is set."""
        return list(filter(None, self.credentials))

    @property
    def observer(self) -> LocalObserver:
        """An observer with this cluster's present login and TLS settings."""
        return LocalObserver([self.login], self.tls_context)

    def observe(self, address: Address) -> ObservedNode:
        """Query the node at `address`, and return its state."""
        return self.observer.observe((address.ip, address.port))

    # Preparation ------------------------------------------------------------------------------------------------------

    def prepare(self) -> list[str]:
        """Create the cluster's files or load the existing ones, without starting any node. Return notices for the user.

        Raises: LaunchError if the options, the directory, the ports or the TLS files are unusable.
        """
        if self.requested.zones is not None and self.requested.zones < 1:
            raise LaunchError("The number of zones must be at least 1.")
        refuse_streams(self._options)
        stored = self._open_directory()
        self.is_new = stored is None
        notices: list[str] = []
        if stored is not None:
            stored, notices = self._store_changed_logins(relocation.finish_move(self.directory, stored))
            notices += self._merge_line(stored)
        requested = self.requested
        notices += self._adopt_options(requested, stored)
        if (target := self.settings.loaded_target) is not None:
            self._adopt_options(self._fit_to_target(requested, target), stored)
        if stored is not None and not requested.allow_eviction:
            directories = [path for path, _ in cluster_dir.read_saved_states(self.directory)]
            require_no_eviction(directories, self._parse_stored_options(stored), self.settings)
        notices += self._protect(stored)
        if stored is not None:
            notices += self._move_to_requested_addresses(stored)
        notices += self._plan_new_cluster() if self.is_new else self._load_existing_cluster()
        self._check_ports()
        if not self.planned:
            notices += self.check_files()
        self._remember_line()
        notices += self._warn_of_other_listeners()
        for child in self.children:
            if not child.is_lost:  # `mv` would put the original directory inside an empty one.
                child.directory.mkdir(exist_ok=True)
        self._set_up_tls()
        if not self._temporary:
            self.save_manifest()
        self._prepare_shared_state()
        return notices + self._describe_settings()

    def _store_changed_logins(self, stored: ClusterManifest) -> tuple[ClusterManifest, list[str]]:
        """Return `stored` with the changes of logins that the nodes have kept, and notices. Stores the result.

        Raises: LaunchError if the changes are damaged or contradict each other.
        """
        node_dirs = [self.directory / str(member["port"]) for member in stored.members]
        self.manifest = stored
        try:
            config = self._parse_node_options(stored.options)
            protection = stored.protection or read_protection(config)
        except LaunchError:  # The requested options may correct the stored ones.
            return stored, []
        values = changed_logins.list_new_values(changed_logins.collect_changes(node_dirs, stored.options, config))
        if not values or any(map(cluster_dir.is_in_use, node_dirs)):
            return replace(stored, protection=protection), []
        options = changed_logins.apply_changes(stored.options, config, values)
        changed = self._parse_node_options(options)
        protection = decide_protection(protection, changed, UP_REMEDIES, may_remove=False, may_reuse=True)
        updated = replace(stored, options=options, protection=protection)
        cluster_dir.write_manifest(self.directory, updated)
        if not has_user_file(config, stored.options):
            changed_logins.delete_changes(node_dirs)
        notice = (
            f"Note: commands have changed these logins, and the changes stay: {', '.join(sorted(values))}. "
            "To replace a login, give another --requirepass or --user."
        )
        return updated, [notice]

    def _protect(self, stored: ClusterManifest | None) -> list[str]:
        """Apply the rules of `protection.py` to this start of the `stored` cluster, or of a new one. Return notices.

        Raises: LaunchError if the start would break one.
        """
        before = (stored and stored.protection) or Protection()
        old, new = stored and stored.options.get("requirepass"), self.manifest.options.get("requirepass")
        if self.is_persistent and new is not None and new != old:  # The user has meant to give a password.
            before = replace(before, requires_login=True)
        bind = self.requested.bind or self.manifest.bind
        has_run_so = stored is not None and stored.bind == bind and not before.requires_login
        protection = decide_protection(
            before,
            self.settings,
            UP_REMEDIES,
            may_remove=self.requested.no_password and (new != old or not self.settings.requirepass),
            may_reuse=self.requested.reuse_password,
            exposure="" if has_run_so else explain_exposure(self.settings, bind),
        )
        if (variable := self.requested.password_variable) and not (protection.requires_login or self.requested.no_password):
            raise LaunchError(
                f"{variable} is set, but it gives the nodes no password, so anyone could connect. Give one with "
                f'--requirepass "${variable}". To run without one, unset the variable or use --no-password.'
            )
        self.manifest = replace(self.manifest, protection=protection)
        password = to_bytes(self.settings.requirepass)
        if password and hash_password(password).decode() not in protection.passwords:
            return [
                "Note: the rules of the default user override --requirepass. To set its password, give another "
                "--requirepass or, if a file defines that user, edit the file."
            ]
        return []

    def _merge_line(self, stored: ClusterManifest) -> list[str]:
        """Replace the requested options and size with those that follow from the `stored` ones. Return notices."""
        shards = stored.nodes // (1 + stored.replicas)
        remembered = complete_last_line(self.last_line, stored.last_line, stored.inherited_options)
        merged = merge_spec(ClusterSpec(stored.options, stored.nodes, shards, stored.replicas), remembered, self.last_line)
        wanted = merged.wanted
        self.requested = replace(self.requested, nodes=wanted.nodes, shards=wanted.shards, replicas=wanted.replicas)
        self._options, self.last_line = wanted.options, merged.remembered
        return describe_merge(merged, was_remembered=stored.last_line is not None and not stored.inherited_options)

    def _remember_line(self) -> None:
        """Put the requested line into the manifest. A larger size stays new until its nodes have joined."""
        line = self.last_line
        if not self.is_new and self.manifest.last_line is None and line == ClusterSpec():
            return  # A start with only --dir shows nothing about the line that an earlier version was given.
        if any(child.is_joining for child in self.children):
            line = replace(line, nodes=None, shards=None)
        self.manifest = replace(self.manifest, last_line=line)

    def _move_to_requested_addresses(self, stored: ClusterManifest) -> list[str]:
        """Move the `stored` cluster if another --port or --bind is requested. Return a notice if it has moved.

        The nodes' files have the address that they announce. So they also move if that changes, as in a new container.

        Raises: LaunchError, without changing anything, if it cannot move there.
        """
        port = stored.port if self.requested.port is None else self.requested.port
        bind = self.requested.bind or stored.bind
        is_requested = (port, bind) != (stored.port, stored.bind)
        old_ip, new_ip = (each.options.get("cluster-announce-ip") for each in (stored, self.manifest))
        if not is_requested and (old_ip == new_ip or cluster_dir.has_external_members(self.directory, stored)):
            return []
        self.manifest = replace(self.manifest, port=port, bind=bind)
        if port == stored.port:
            addresses = [Address(self._node_ip, member["port"], member["bus_port"]) for member in stored.members]
        else:
            addresses = self.allocate_addresses(port, len(stored.members))
        members = cluster_dir.load_membership(self.directory, stored, self.settings)
        moved = relocation.plan_move(self.directory, replace(stored, port=port, bind=bind), members, addresses)
        for address in addresses:
            self._check_port(address)
        cluster_dir.write_manifest(self.directory, moved)
        moved = relocation.finish_move(self.directory, moved)
        self.manifest = replace(self.manifest, members=moved.members, node_zones=moved.node_zones)
        notice = f"Note: the cluster has moved from {stored.bind}, port {stored.port}, to {bind}, port {port}."
        return [notice] if is_requested else []

    def check_files(self) -> list[str]:
        """Check the files of the nodes that are about to start, as `damaged_files.check_files` does. Return notices."""
        from hashslot.local.launching.damaged_files import check_files

        settings = self.settings
        has_aofs = self.is_persistent and (settings.appendonly or self.required_storage)
        if not has_aofs:
            return []
        own_ports = {member["port"] for member in self.manifest.members}
        return check_files(self.directory, self.children, own_ports, settings, accepts_loss=self.requested.accept_data_loss)

    def _warn_of_other_listeners(self) -> list[str]:
        """Return a warning for each node that is about to start on a port that another program uses on another address."""
        warnings = [ports.warn_of_other_listener(child.address) for child in self.children if not child.is_left_running]
        return [warning for warning in warnings if warning]

    def _prepare_shared_state(self) -> None:
        """Create the launcher's secret and the directory of the test clock, unless running nodes already use them."""
        is_running = any(child.is_left_running for child in self.children)
        if self.settings.enable_rehearse_command and not is_running:
            shutil.rmtree(self.directory / REHEARSE_DIR, ignore_errors=True)  # The clock of an earlier run must not apply.
            (self.directory / REHEARSE_DIR).mkdir()
            if self._temporary:
                RehearseDirectory(self.directory / REHEARSE_DIR).mark_temporary()
        if not is_running or not (self.directory / SECRET_FILE).exists():
            self.renew_secret()
        self._read_secret()

    def renew_secret(self) -> None:
        """Replace the launcher's secret, which the nodes read at each login."""
        write_atomically(self.directory / SECRET_FILE, os.urandom(20).hex().encode(), 0o600, durability=Durability.NONE)

    def _describe_settings(self) -> list[str]:
        """Return notices about the announced address, the target, and settings that are skipped or have no effect."""
        settings = self.settings
        notices = []
        announced = (
            settings.cluster_announce_ip,
            settings.cluster_announce_client_ipv4,
            settings.cluster_announce_client_ipv6,
            settings.cluster_announce_hostname,
        )
        if self.is_clustered and self.manifest.bind in _WILDCARD_ADDRESSES and not any(announced):
            notices.append(
                f"Warning: the nodes redirect clients to {self._node_ip}, so only clients on this machine can use the "
                "cluster. For others, add --cluster-announce-client-ipv4 with this machine's address."
            )
        if (target := self.settings.loaded_target) is not None:
            notices.append(f"The restrictions of {target.name} apply to clients. They are listed in {target.path}.")
        if skipped := self.settings.skipped_settings:
            notices.append(
                f"Skipping these included settings, which `hashslot up` chooses for each node: {', '.join(skipped)}."
            )
        if warning := describe_ineffective_settings(self.settings):
            notices.append(warning)
        if self.required_storage:
            notices += kept_cluster.describe_overruled_storage(self.manifest.options, self._parse_node_options, "--async")
        return notices

    def _adopt_options(self, requested: LaunchOptions, stored: ClusterManifest | None) -> list[str]:
        """Set the manifest and the settings from the `requested` options, and those of the `stored` cluster if there is one.

        Returns a notice if that cluster becomes synchronous.

        Raises: LaunchError if the options are invalid.
        """
        self.requested = requested
        requested = self.requested = replace(requested, nodes=self._count_requested_nodes(stored), shards=None)
        if stored is None:
            nodes = 6 if requested.nodes is None else requested.nodes
            replicas = resolve_replica_count(nodes, requested.replicas)
            port = 7000 if requested.port is None else requested.port
            bind = requested.bind or "127.0.0.1"
            self.manifest = ClusterManifest(
                nodes, replicas, port, bind, self._options, tls=bool(requested.tls), zones=requested.zones or 0
            )
        else:
            self.manifest = self._merge_manifest(stored)
        if becomes_synchronous := self.should_become_synchronous(self.manifest.options):
            self.manifest = replace(self.manifest, options=kept_cluster.DEFAULT_MODE + self.manifest.options)
        self.settings = self._parse_node_options(self.manifest.options)
        return [kept_cluster.describe_new_mode("--async")] if becomes_synchronous and stored is not None else []

    def should_become_synchronous(self, options: NodeOptions) -> bool:
        """Return whether this cluster gets the default mode with the node `options`.

        It does not while it has members that the user starts, because those would stay asynchronous.

        Raises: LaunchError if the options are invalid.
        """
        return (
            self.is_persistent
            and kept_cluster.gets_default_mode(options, self._parse_node_options)
            and not cluster_dir.has_external_members(self.directory, self.manifest)
        )

    def _fit_to_target(self, requested: LaunchOptions, target: Target) -> LaunchOptions:
        """Return the `requested` options with the topology of `target`. An existing cluster keeps its size and its TLS.

        Raises: LaunchError if the target has no such topology.
        """
        if not self.is_new:
            manifest = self.manifest
            nodes = self.requested.nodes or manifest.nodes
            requested = replace(self.requested, nodes=nodes, replicas=manifest.replicas, tls=manifest.tls)
        try:
            return fit_to_target(requested, target)
        except ValueError as error:
            raise LaunchError(str(error) + ("" if self.is_new else " For another topology, choose another --dir.")) from None

    def load_running(self) -> list[str]:
        """Load the settings and members of the cluster in the directory, which another launcher runs. Return notices.

        Raises: LaunchError if the files are unusable, or the requested options would change the cluster.
        """
        conflict = LaunchError(self.explain_conflict())
        try:
            stored = cluster_dir.read_manifest(self.directory)
            if stored is None:
                raise conflict
            notices = self._merge_line(stored)
            if self._count_requested_nodes(stored) not in (None, stored.nodes):
                raise conflict
            merged = self._merge_manifest(stored)
        except LaunchError, cluster_dir.CorruptManifestError:
            raise conflict from None
        if merged.tls != stored.tls or merged.options != stored.options:
            raise conflict
        if self.requested.port not in (None, stored.port) or self.requested.bind not in (None, stored.bind):
            raise conflict
        self.manifest = stored
        self._temporary = stored.is_temporary
        self.settings = self._parse_node_options(stored.options)
        self._read_secret()
        self._create_tls_context()
        members = cluster_dir.load_membership(self.directory, stored, self.settings)
        self._add_members(members or cluster_dir.list_all_as_lost(self.directory, stored))
        return notices

    def set_node_options(self, options: NodeOptions) -> None:
        """Make `options` those with which nodes start from now on. `save_manifest` stores them.

        Raises: LaunchError, without changing anything, if an option is invalid or cannot be shared by all nodes.
        """
        self.settings = self._parse_node_options(options)
        self.manifest = replace(self.manifest, options=options)

    def explain_conflict(self) -> str:
        """Return the error message that another launcher is using the cluster's directory, with a remedy."""
        from hashslot.local.records.running import explain_conflict

        return (
            explain_conflict(directory=self.directory)
            or f"{self.directory} is in use by another hashslot process. Stop it, or choose another --dir."
        )

    def _read_secret(self) -> None:
        """Read the launcher's password for the running nodes from the cluster directory, if they require that login."""
        user, password = find_tool_login(self.directory, self.settings, is_launcher=True)
        self.secret = password if user else ""

    def share_changed_logins(self, child: ChildNode) -> None:
        """Give the stopped `child` what commands have changed about the logins of the others, before it starts.

        Raises: LaunchError if they would reject it; OSError.
        """
        node_dirs = [other.directory for other in self.children]
        if changed_logins.has_changes(node_dirs):
            changed_logins.hand_over_changes(node_dirs, child.directory, read_config(self.build_node_arguments(child)))

    def save_manifest(self) -> None:
        """Write cluster.json. It lists every node that has had its files here, so that their loss is noticed."""
        listed = {member["id"] for member in self.manifest.members}
        added = [
            {"id": child.id, "ip": child.address.ip, "port": child.address.port, "bus_port": child.address.bus_port}
            for child in self.children
            if child.id and child.id not in listed and child.directory.name == str(child.address.port)
        ]
        self.manifest = replace(self.manifest, members=(*self.manifest.members, *added), is_temporary=self._temporary)
        cluster_dir.write_manifest(self.directory, self.manifest)

    def _count_requested_nodes(self, stored: ClusterManifest | None) -> int | None:
        """Return the number of nodes that `--nodes` or `--shards` asks for, or None if neither was given.

        If the cluster already exists (`stored`), its number of replicas per shard is used to convert shards to nodes.

        Raises: LaunchError if the requested size is invalid.
        """
        requested = self.requested
        try:
            return resolve_node_count(requested.nodes, requested.shards, (stored or requested).replicas)
        except ValueError as error:
            raise LaunchError(str(error)) from None

    def _merge_manifest(self, stored: ClusterManifest) -> ClusterManifest:
        """Return a copy of the `stored` cluster.json contents with this run's node options and TLS setting applied.

        Raises: LaunchError if the requested replicas or zones differ from the stored ones, or fewer nodes are requested.
        """
        requested = self.requested
        if requested.zones not in (None, stored.zones):
            remedy = f"with --zones {stored.zones}" if stored.zones else "without --zones"
            raise LaunchError(
                f"{self.directory} holds a cluster with other zones. Start it {remedy}, or choose another --dir."
            )
        is_smaller = requested.nodes is not None and requested.nodes < stored.nodes
        if is_smaller or requested.replicas not in (None, stored.replicas):
            stored_flags = f"--nodes {stored.nodes} --replicas {stored.replicas} --port {stored.port} --bind {stored.bind}"
            raise LaunchError(
                f"{self.directory} holds a cluster with different options. "
                f"Start it with {stored_flags}, or choose another --dir. Once it runs, `hashslot scale` changes its size."
            )
        tls = stored.tls if requested.tls is None else requested.tls
        return replace(stored, options=self._options, tls=tls)

    def _parse_stored_options(self, stored: ClusterManifest) -> Config:
        """Return the settings of the `stored` cluster, or the defaults if its options are no longer valid."""
        try:
            return self._parse_node_options(stored.options)
        except LaunchError:
            return Config()

    def _parse_node_options(self, options: NodeOptions) -> Config:
        """Load the node `options` as a node would, so that errors are reported before anything starts.

        Raises: LaunchError if an option is invalid or cannot be shared by all nodes.
        """
        allowed = _SINGLE_NODE_OPTIONS if max(self.manifest.nodes, self.requested.nodes or 0) == 1 else set()
        if rejected := sorted(options.names & _PER_NODE_OPTIONS - allowed):
            if rejected[0] == "daemonize":
                raise LaunchError("--daemonize is not supported by `hashslot up`. Use --detach to run in the background.")
            reason = "the nodes cannot share this setting"
            raise LaunchError(f"--{rejected[0]} is not supported by `hashslot up`: {reason}. Remove the option.")
        try:
            defaults = {"cluster-enabled": "yes"} if self.is_clustered else {}
            defaults |= kept_cluster.KEPT_DEFAULTS if self.is_persistent else {}
            shared = options.share_includes().complete(self._get_tls_options())
            return read_config(format_arguments(defaults) + shared.arguments)
        except ConfigFileError as error:
            *context, reason = str(error).strip().splitlines()
            quoted = mask_passwords([line.removeprefix(">>> ") for line in context[-1:] if "include" in options])
            raise LaunchError(f"{reason} (in {' of '.join([*quoted, repr(options)])})") from error

    def _get_tls_options(self) -> dict[str, str]:
        """Return the TLS settings that all nodes share, or an empty dict without `--tls`."""
        return tls_setup.build_node_options(self.directory) if self.manifest.tls else {}

    def _set_up_tls(self) -> None:
        """Generate certificates if `--tls` is on, and create the TLS context that the launcher probes nodes with.

        Raises: LaunchError if the certificates cannot be created or loaded.
        """
        if self.manifest.tls:
            tls_setup.ensure_cluster_certificates(self.directory, self.manifest.bind, self.settings)
        self._create_tls_context()

    def _create_tls_context(self) -> None:
        """Create the TLS context for connecting to the nodes, and store it in `tls_context`.

        Raises: LaunchError if the TLS files cannot be loaded.
        """
        try:
            self.tls_context = tls_setup.create_client_context(self.settings)
        except OSError as error:
            remedy = "Check their paths and contents, or use generated ones (--tls, or tls=True in tests)"
            raise LaunchError(f"Cannot load the TLS files ({error}). {remedy}.") from error

    def _open_directory(self) -> ClusterManifest | None:
        """Create and lock the cluster directory, and return its parsed cluster.json, or None if the cluster is new.

        Raises: LaunchError if the directory is locked, inaccessible or corrupt, or holds unrelated files.
        """
        try:
            if not self.directory.is_dir():
                self.directory.mkdir(parents=True, exist_ok=True)
                if not self._temporary:
                    fsync_directory(self.directory.parent)
            self.lock = acquire_lock(self.directory / CLUSTER_LOCK_FILE)
            write_own_record(self.directory, {})  # That of the previous launcher would now count as running.
            manifest = cluster_dir.read_manifest(self.directory)
            unrelated_files = (
                [entry.name for entry in self.directory.iterdir() if entry.name not in (CLUSTER_LOCK_FILE, "lost+found")]
                if manifest is None
                else []
            )
        except LockHeldError:
            raise LaunchError(self.explain_conflict()) from None
        except cluster_dir.CorruptManifestError as error:
            raise LaunchError(
                f"{self.directory / cluster_dir.MANIFEST_FILE} is corrupt ({error}). Restore it, or choose another --dir."
            ) from error
        except OSError as error:
            raise LaunchError(f"{self.directory}: {error.strerror}") from error
        if node_dirs := sorted(name for name in unrelated_files if name.isdigit()):
            raise LaunchError(
                f"{self.directory} has directories of nodes, but no {cluster_dir.MANIFEST_FILE} with their options and "
                "password. Restore that file, or choose another --dir. To read the keys of one node, run: "
                f"hashslot node --dir {format_command(self.directory / node_dirs[0])} --appendonly yes "
                "--requirepass PASSWORD"
            )
        if unrelated_files:
            raise LaunchError(f"{self.directory} contains other files ({unrelated_files[0]}). Choose an empty directory.")
        make_private(self.directory, keeps_group=manifest is not None and manifest.protection is not None)
        return manifest

    def _plan_new_cluster(self) -> list[str]:
        """Assign addresses, roles and slots for a new cluster, and write each node's nodes.conf.

        Returns the notices to show to the user, which for a new cluster is always an empty list.

        Raises: LaunchError if the topology is invalid or the ports are unavailable.
        """
        manifest = self.manifest
        try:
            planned = plan_topology(
                self.allocate_addresses(manifest.port, manifest.nodes), manifest.replicas, random.SystemRandom()
            )
        except TopologyError as error:
            raise LaunchError(str(error)) from error
        self.children = [ChildNode(node.address, self.directory / str(node.address.port), node.id) for node in planned]
        self._check_ports()
        self.planned = planned
        self.write_topology(self.children, planned)
        members = tuple(
            {
                "id": node.id, "ip": node.address.ip, "port": node.address.port, "bus_port": node.address.bus_port,
                "shard": node.shard,
            }
            for node in planned
        )  # fmt: skip
        self.manifest = replace(manifest, members=members)
        self._assign_zones(self.children)
        return []

    def _assign_zones(self, children: Sequence[ChildNode]) -> None:
        """Spread the new `children`, whose primaries come first, over the cluster's availability zones, if it has any."""
        manifest = self.manifest
        if manifest.zones:
            zones = plan_zones(len(children), manifest.replicas, manifest.zones)
            assigned = {child.address.port: zone for child, zone in zip(children, zones, strict=True)}
            self.manifest = replace(manifest, node_zones=manifest.node_zones | assigned)

    def get_zone(self, child: ChildNode) -> str:
        """Return the availability zone of `child`, or "" if it has none."""
        return self.manifest.node_zones.get(child.initial_address.port, "")

    def write_topology(self, children: Sequence[ChildNode], planned: Sequence[PlannedNode]) -> None:
        """Overwrite the nodes.conf of each of `children` with the `planned` roles and slots."""
        settings = self.settings
        client_address = ClientAddress(
            settings.cluster_announce_client_ipv4 or None, settings.cluster_announce_client_ipv6 or None
        )
        for child in children:
            child.directory.mkdir(exist_ok=True)
            text = format_nodes_conf(build_saved_state(planned, NodeId(child.id), client_address))
            durability = Durability.NONE if self._temporary else Durability.NEW
            write_atomically(child.directory / cluster_dir.NODES_CONF, text, durability=durability)

    def _load_existing_cluster(self) -> list[str]:
        """Fill `self.children` with the nodes stored in the cluster directory, plus new ones if `--nodes` has grown.

        Returns notices for the user about nodes that have left the cluster or lost their nodes.conf. If no node has a
        nodes.conf any more, a new cluster is planned instead.

        Raises: LaunchError if all data is gone, unless the user has accepted that.
        """
        manifest = self.manifest
        members = cluster_dir.load_membership(self.directory, manifest, self.settings)
        if members is None:
            node_dirs = [self.directory / str(member["port"]) for member in manifest.members]
            has_data = any(cluster_dir.has_node_files(node_dir, self.settings) for node_dir in node_dirs)
            if manifest.members and not has_data and not self.requested.accept_data_loss:
                raise LaunchError(
                    f"No copy of the data is left: {self.directory} has the files of none of its nodes. Put the nodes' "
                    "directories back. To start the cluster empty, add --accept-data-loss."
                )
            return self._plan_new_cluster()
        self._add_members(members)
        notices = [f"Skipping {node_dir}: its node has left the cluster." for node_dir in members.departed_dirs]
        notices += [f"{node_dir} had no nodes.conf, so it gets another node's." for node_dir in members.recreated_dirs]
        extra_count = max(0, (self.requested.nodes or 0) - max(manifest.nodes, len(self.children)))
        if extra_count:
            taken = {member.address.port for member in (*members.local, *members.external)}
            first = max(taken, default=manifest.port - 1) + 1 if manifest.port else 0
            self.children += [
                ChildNode(address, self.directory / str(address.port), is_joining=True)
                for address in self.allocate_addresses(first, extra_count)
            ]
            self._assign_zones(self.children[-extra_count:])
        return notices

    def _add_members(self, members: StoredMembership) -> None:
        """Add a `ChildNode` for each of `members` that runs locally, and store the rest in `external_members`."""
        self.external_members = members.external
        for member in members.local:
            assert member.directory is not None
            child = ChildNode(member.address, member.directory, member.id)
            child.is_lost = member.directory in members.lost_dirs
            child.is_left_running = cluster_dir.is_in_use(member.directory)
            self.children.append(child)

    @property
    def _node_ip(self) -> str:
        """The address at which the nodes reach each other."""
        return "127.0.0.1" if self.manifest.bind in _WILDCARD_ADDRESSES else self.manifest.bind

    def allocate_addresses(self, first: int, count: int) -> list[Address]:
        """Return `count` addresses on consecutive ports from `first`, or on free ports if `first` is 0.

        Raises: LaunchError if the ports are out of range or the bind address is unusable.
        """
        ip = self._node_ip
        try:
            if first:
                return ports.make_consecutive_addresses(ip, first, count)
            self.free_ports = self.free_ports or ports.PortReservation(ip)
            return self.free_ports.reserve(count)
        except ValueError as error:
            raise LaunchError(str(error)) from error
        except OSError as error:
            raise LaunchError(f"Cannot listen on {ip}: {error.strerror}. Choose another --bind.") from error

    def _check_ports(self) -> None:
        """Raise LaunchError if the client port or bus port of a node that does not run cannot be bound."""
        for child in self.children:
            if not child.is_left_running:
                self._check_port(child.address)

    def _check_port(self, address: Address) -> None:
        """Raise LaunchError if the client port or bus port of `address` cannot be bound."""
        if problem := ports.find_bind_problem(address, with_bus=self.is_clustered):
            from hashslot.local.records.running import explain_conflict

            raise PortUnavailable(explain_conflict(address.ip, address.port) or problem)

    def build_node_arguments(self, child: ChildNode) -> list[str]:
        """Return the `hashslot node` arguments for `child`.

        A later option overrides an earlier one. The launcher's defaults therefore come first, then the user's options, and
        then what the launcher needs even if an included file says otherwise. The storage of synchronous mode comes last.
        """
        port, given = str(child.address.port), self.manifest.options
        options = {
            # With `tls-cluster`, also with the user's own certificates, the node's address is its TLS port.
            **({"port": "0", "tls-port": port} if self.manifest.tls or self.settings.tls_cluster else {"port": port}),
            "bind": self.manifest.bind,
            "dir": str(child.directory),
            "logfile": LOG_FILE,
        }
        if self.requested.clustered:
            options |= {
                "cluster-enabled": "yes",
                "cluster-config-file": cluster_dir.NODES_CONF,
                "cluster-announce-ip": child.address.ip,
            }
        if child.address.bus_port != child.address.port + BUS_PORT_OFFSET:
            options["cluster-port"] = str(child.address.bus_port)
        if self.settings.enable_rehearse_command:
            options["rehearse-dir"] = str(self.directory / REHEARSE_DIR)
        options["launcher-secret-file"] = str(self.directory / SECRET_FILE)  # `restart` may create it while the node runs.
        if self._temporary:
            options["save"] = ""  # The directory is deleted on exit, so saving is pointless.
            if self.is_clustered and not self.settings.enable_rehearse_command:
                options["keep-changes"] = "yes"  # A node that starts again must not revive a login.
        else:
            options |= kept_cluster.KEPT_DEFAULTS
        if child in self.children[: self.requested.sentinels]:
            shared = {name: self.settings.format_value(name) for name in _SENTINEL_SETTINGS}
            return format_arguments(options | shared | {"rehearse-sentinel": "yes"} | self.requested.sentinel_settings)
        needed = self._get_tls_options() | choose_replication_login(self.settings, given, self.secret)
        if self.settings.tls_replication and not self.settings.tls_cluster:
            needed["tls-replication"] = "no"  # The nodes have no TLS port.
        if zone := self.get_zone(child):
            needed["availability-zone"] = zone
        arguments = format_arguments(options) + given.share_includes().complete(needed).arguments
        return arguments + format_arguments(self.required_storage)
