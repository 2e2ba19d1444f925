"""Container entry point: prepares what the container's command and variables ask for, and then execs it.

The server is therefore PID 1, and receives the container engine's SIGTERM directly. `image/modes.py` decides what runs, and
docs/containers.md lists the commands and variables.
"""

import os
import shutil
import socket
import subprocess
import sys
import tempfile
from collections.abc import Mapping, Sequence
from pathlib import Path

from deploy.image import access, bitnami_start, grokzen, members, network
from deploy.image.bitnami import read_bitnami_node
from deploy.image.health_target import remove_target, write_target
from deploy.image.modes import Mode, choose_mode, find_directory, find_option
from deploy.image.mounts import BITNAMI_DIRECTORIES, OFFICIAL_DIRECTORY, is_mounted, read_mounts
from deploy.image.single_server import build_server_arguments, choose_directory
from deploy.image.target_tls import choose_target_tls
from deploy.image.users import find_configured_directory, leave_root
from deploy.image.variables import (
    GROKZEN_VARIABLES,
    NO_PASSWORD,
    REUSE_PASSWORD,
    ROTATION_VARIABLES,
    ContainerConfigError,
    Variables,
    is_server_image,
    read_flag,
    read_own_settings,
    take_rotation_settings,
)
from hashslot.local.launching.node_options import format_arguments, may_restrict_default_user
from hashslot.local.spec.options import NodeOptions
from hashslot.node.base.hidden_passwords import hide_passwords

_OFFICIAL_IMAGE_HINT = (
    "hashslot: Starting a whole cluster. For one server on port 6379, as in the official Redis image, "
    "use the image hashslot:server, or begin the container's command with redis-server."
)


def prepare_whole_cluster(arguments: Sequence[str], variables: Variables) -> list[str]:
    """Start any standalone servers beside the cluster, and return the command line of `hashslot up`."""
    environ = variables.remaining
    has_variables = any(environ[name] for name in environ if name.startswith("HASHSLOT_") or name in GROKZEN_VARIABLES)
    given = NodeOptions.parse(arguments)
    if not has_variables and not given.names & {"nodes", "shards", "standalone", "rehearse"}:
        print(_OFFICIAL_IMAGE_HINT, file=sys.stderr)
    arguments = add_volume_options(arguments, read_mounts())
    cluster = grokzen.read_grokzen_cluster(variables, arguments, network.lookup_ipv4)
    leave_root(find_directory(arguments), arguments, environ)
    client_ip = network.read_client_ip(environ) or cluster.client_ip
    options = read_own_settings(environ) | cluster.options
    if given.names & {"sync", "async"}:
        options.pop("sync-eligible", None)
    access.protect_whole_cluster([*format_arguments(options), *arguments], environ)
    for port in cluster.standalone_ports:
        _start_standalone_server(port, options)
    options |= network.build_launcher_options(network.lookup_ipv4(socket.gethostname()), client_ip, network.read_routes())
    target = {"check": "usable"}
    if not environ.get("HASHSLOT_PORT"):
        target["port"] = find_option(arguments, "port") or options.get("port", "7000")
    flags = ["--tls"] if read_flag(environ, "HASHSLOT_TLS") else []
    if (uses_tls := choose_target_tls(arguments, environ)) is not None:
        flags, target["tls"] = (["--tls"], "yes") if uses_tls else (["--no-tls"], "no")
    if read_flag(environ, NO_PASSWORD):
        flags += ["--no-password", "--masterauth", ""]
    if read_flag(environ, REUSE_PASSWORD):
        flags.append("--reuse-password")
    write_target(target)
    environ["HASHSLOT_READY_LINE"] = grokzen.READY_LINE
    return ["hashslot", "up", *flags, *format_arguments(network.exclude_podman_forwarder(options, environ)), *arguments]


def add_volume_options(arguments: Sequence[str], mounts: Sequence[Path]) -> list[str]:
    """Return the `arguments` of a whole cluster with those that keep its data, if one of the `mounts` holds /data.

    The container outlives a node that crashes, so the launcher restarts the nodes of a cluster that keeps its data. The
    servers of tests stay temporary, because the control port does not reset a cluster that has a directory.
    """
    if NodeOptions.parse(arguments).names & {"standalone", "rehearse", "control-port"}:
        return list(arguments)
    if find_directory(arguments) is None and is_mounted(OFFICIAL_DIRECTORY, mounts):
        arguments = ["--dir", str(OFFICIAL_DIRECTORY), *arguments]
    return ["--restart", *arguments] if find_directory(arguments) else list(arguments)


def _start_standalone_server(port: int, cluster_options: Mapping[str, str]) -> None:
    """Start a temporary server on `port` in the background, with the address and password of the cluster's nodes.

    Raises: ContainerConfigError if it cannot start.
    """
    shared = ("bind", "protected-mode", "requirepass", "target", "redis-version", "valkey-version")
    options = {name: value for name, value in cluster_options.items() if name in shared}
    options |= {"port": str(port), "dir": tempfile.mkdtemp(), "daemonize": "yes", "pidfile": "pid", "logfile": "log"}
    masked, hidden = hide_passwords(format_arguments(options))
    if subprocess.run(["hashslot-server", *masked], env=os.environ | hidden, check=False).returncode:
        raise ContainerConfigError(f"STANDALONE: the server on port {port} cannot start")


def prepare_member(arguments: Sequence[str], variables: Variables) -> list[str]:
    """Write the nodes.conf of one of HASHSLOT_MEMBERS or of a node added to them, and return its node's command line."""
    # Imported late, because it delays the start of a single server.
    from deploy.image.member_mode import complete_options, parse_options, read_settings
    from hashslot.node.aof.room import make_room_for_start

    environ = variables.remaining
    directory = Path(environ.get("HASHSLOT_DIR") or "/data")
    leave_root(directory, arguments, environ)
    if notice := make_room_for_start([directory]):
        print(f"hashslot: {notice}", file=sys.stderr)
    hostname = socket.gethostname()
    config = members.read_container_config(environ, hostname)
    if is_new := not members.has_nodes_conf(directory):
        members.require_own_port(config, environ.get("HASHSLOT_PORT", ""))
    given = parse_options(arguments)
    options = read_own_settings(environ) | {"dir": str(directory), "cluster-enabled": "yes"}
    has_own_users = may_restrict_default_user(read_settings(NodeOptions.from_settings(options) + given))
    if (rotation := take_rotation_settings(variables)) and has_own_users:
        raise ContainerConfigError(
            f"The command has an aclfile or defines the default user. Remove {' and '.join(ROTATION_VARIABLES)}, "
            "and change the password in that user's rules."
        )
    options |= rotation
    settings = read_settings(NodeOptions.from_settings(options) + given)
    access.protect_member(settings, directory, environ, is_rotating=bool(rotation))
    # deploy/rotate_password reads the second field.
    write_target({"check": members.choose_health_check(config), "own_users": "yes" if has_own_users else "no"})
    options |= members.prepare_member(config, hostname, directory)
    given = NodeOptions.from_settings(network.exclude_podman_forwarder(options, environ)) + given
    return ["hashslot", "node", *complete_options(given, directory, is_new=is_new).arguments]


def prepare_bitnami_node(arguments: Sequence[str], variables: Variables) -> list[str]:
    """Prepare a cluster node that is configured by Bitnami's variables, and return its `redis-server` command line.

    Updates the members' addresses in nodes.conf. If this container is the cluster's creator, it also starts creating the
    cluster in the background.
    """
    node, environ = read_bitnami_node(variables, os.path.isfile), variables.remaining
    arguments = [*node.arguments, *arguments]
    node.directory.mkdir(parents=True, exist_ok=True)
    leave_root(node.directory, arguments, environ)
    os.chdir(node.directory)  # A stock redis.conf has `dir ./`.
    write_target({"check": "responds", "awaits_server": "yes"})
    addresses = bitnami_start.update_addresses(node)
    entry = bitnami_start.find_own_entry(node, addresses)
    own_host = node.members[entry][0] if entry else None
    own_ip = addresses[entry] if entry else network.lookup_ipv4(socket.gethostname())
    options = bitnami_start.build_address_options(node, own_host, own_ip, network.read_client_ip(environ))
    # Only the creator may be unhealthy for want of a cluster: without one, the user creates it once the nodes are up.
    is_awaited = entry and node.replicas_to_create is not None
    write_target({"check": "usable" if is_awaited else "usable once joined", "awaits_server": "yes"})
    bitnami_start.start_creator(node, arguments)
    if entry:
        bitnami_start.start_membership_check(node, entry, arguments)
    return ["redis-server", *format_arguments(network.exclude_podman_forwarder(options, environ)), *arguments]


def prepare_server(program: str, arguments: Sequence[str], variables: Variables) -> list[str]:
    """Return the command line of one server with `arguments`. `program` is the first token of the command, or ""."""
    if is_server_image(variables.remaining):
        has_own_directory = variables.has("REDIS_DATA_DIR")
        arguments = build_server_arguments(program, arguments, variables, Path.cwd(), read_mounts())
        if has_own_directory:
            os.makedirs(find_option(arguments, "dir") or ".", exist_ok=True)
    directory = find_option(arguments, "dir") or find_configured_directory(arguments) or Path.cwd()
    remove_target()
    leave_root(Path(directory), arguments, variables.remaining)
    write_target({"check": "responds", "awaits_server": "yes"})
    return ["redis-server", *arguments]


def _enter_data_directory() -> None:
    """Change to the default data directory of `hashslot:server`."""
    directory = choose_directory(Path.cwd(), read_mounts())
    directory.mkdir(parents=True, exist_ok=True)
    os.chdir(directory)


def _make_new_files_private() -> None:
    """Change the default umask of 022 to 077, as the official Redis image does.

    In Bitnami's data directory the umask stays unchanged, as in Bitnami's image.
    """
    previous = os.umask(0o077)
    if previous != 0o022 or Path.cwd() in BITNAMI_DIRECTORIES:
        os.umask(previous)


def prepare_command(command: Sequence[str], variables: Variables) -> list[str]:
    """Prepare the container for its `command`, and return the command line to exec.

    The environment variables that have been applied are removed from `variables`. The options of `command` follow the
    generated options, and so override them.

    Raises: ContainerConfigError if the variables are invalid; OSError if a file cannot be read or written.
    """
    for name in ("HASHSLOT_SYNC", "HASHSLOT_TLS", NO_PASSWORD):  # The server and the health check read them only later.
        read_flag(variables.remaining, name)
    mode, arguments = choose_mode(command, variables, _is_program)
    if is_server_image(variables.remaining) and mode in (Mode.SERVER, Mode.PROGRAM):
        _enter_data_directory()
    match mode:
        case Mode.WHOLE_CLUSTER:
            return prepare_whole_cluster(arguments, variables)
        case Mode.MEMBER:
            return prepare_member(arguments, variables)
        case Mode.BITNAMI_NODE:
            return prepare_bitnami_node(arguments, variables)
        case Mode.SERVER:
            return prepare_server(command[0] if command else "", arguments, variables)
        case Mode.SUBCOMMAND:
            leave_root(find_directory(arguments), arguments, variables.remaining)
            write_target({"check": "usable"})
            return ["hashslot", *arguments]
        case Mode.PROGRAM:  # As in the official image, a script runs as root, and may start redis-server.
            write_target({"check": "nothing", "awaits_server": "yes"})
            return arguments


def _is_program(name: str) -> bool:
    """Return whether `name` is an installed program or a path, and not a subcommand of `hashslot`."""
    if "/" not in name and shutil.which(name) is None:
        return False
    import click

    from hashslot.cli.main import main as group

    return name not in group.list_commands(click.Context(group))


def main(command: Sequence[str], environ: Mapping[str, str]) -> None:
    """Replace this process with the container's program. Exit with status 2 and a one-line message if that fails."""
    # Docker forwards unknown names to external resolvers. Avoid a ten-second wait for each such lookup.
    os.environ.setdefault("RES_OPTIONS", "timeout:1 attempts:1")
    variables = Variables(environ)
    try:
        program, *arguments = prepare_command(command, variables)
        if program != "hashslot" or arguments[:1] in (["up"], ["node"]):  # The other subcommands write reports.
            _make_new_files_private()
        if program in ("hashslot", "redis-server"):
            arguments, hidden = hide_passwords(arguments)
            variables.remaining |= hidden
        os.execvpe(program, [program, *arguments], variables.remaining | {"HOME": os.environ.get("HOME", "/data")})
    except (ContainerConfigError, OSError) as error:
        print(f"hashslot: {error}", file=sys.stderr)
        raise SystemExit(2) from None


if __name__ == "__main__":
    main(sys.argv[1:], os.environ)
