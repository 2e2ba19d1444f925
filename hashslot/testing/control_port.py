"""The control port of `hashslot up --rehearse`: the test API as commands for any Redis client. Performs I/O: sockets.

It runs in the launcher, and not in a node, because it must outlive the nodes that it kills and start them again. Each
command calls a method of `Cluster` or `Server`, so all languages get the same behaviour. Commands run one at a time,
and the launcher has no threads, because it forks.
"""

import hmac
import os
import select
import socket
import ssl
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial

from hashslot.formats.units import has_time_unit
from hashslot.gossip.ids import Address
from hashslot.local.errors import LaunchError
from hashslot.local.launching.launcher import Launcher
from hashslot.local.launching.readiness import format_address
from hashslot.local.remote_control import control
from hashslot.local.remote_control.launcher_client import LauncherClient
from hashslot.local.remote_control.messages import NodeHandle
from hashslot.local.supervisor import answer_request
from hashslot.node.base.system_errors import describe_listen_error
from hashslot.node.base.version import REDIS_VERSION
from hashslot.node.commands.arguments import parse_integer
from hashslot.node.commands.help import format_subcommand_help
from hashslot.node.commands.server.rehearse import ANSWER_SUMMARY, ANSWER_SYNTAX, UNKNOWN_FAULT, parse_fault
from hashslot.node.engine.cross_protocol import HTTP_COMMANDS
from hashslot.node.net.transport.sockets import is_loopback
from hashslot.node.protocol import resp
from hashslot.node.protocol.errors import SYNTAX, CommandError
from hashslot.node.protocol.parser import RequestParser
from hashslot.node.protocol.registry import Args
from hashslot.node.rehearse.rehearse_dir import DIRECTORY_NAME, RehearseDirectory
from hashslot.node.settings.setting_types import to_bytes
from hashslot.node.state.adjustable_clock import apply_clock_command, seconds_to_ms
from hashslot.testing.cluster import Cluster
from hashslot.testing.control_explore import EXPLORE_HELP, ExploreCommands
from hashslot.testing.durations import convert_to_ms, parse_seconds
from hashslot.testing.exploration.injection import POLL_INTERVAL_S
from hashslot.testing.parts.request_faults import UNTIL_HEALED, RequestFault
from hashslot.testing.servers import ManagedServers
from hashslot.testing.standalone import Server

_CLIENTS_MAX = 256
_REQUEST_BYTES_MAX = 1 << 20
_SOCKET_TIMEOUT_S = 5.0
"""How long a client that stalls in a TLS handshake or does not read can hold up the others."""
_INFO = f"# Server\r\nredis_version:{REDIS_VERSION}\r\nredis_mode:standalone\r\nrole:master\r\nloading:0\r\n".encode()
"""What clients check before they send commands."""
_OWN_FLAGS = {b"PARTITION": [b"KEEPCLIENTS", b"VANISH"], b"FAILOVER": [b"FORCE"]}
"""The flags that only one subcommand has. Elsewhere they are keys."""

SUBCOMMAND_HELP = {
    "NODES": "Lists the nodes with their addresses and states. Elsewhere, a node is its port, host:port, ID or a key.",
    "KILL node [NOFAILOVER] [NOSAVE]": "Kills the node, and promotes a replica if it is a primary.",
    "PAUSE node [NOFAILOVER]": "Suspends the node, so that requests get no reply.",
    "PARTITION node [node ...] [NOFAILOVER] [KEEPCLIENTS | VANISH]": (
        "Partitions the nodes from all others, and from their clients. With VANISH, attempts to connect time out."
    ),
    "LAG node [DELAY duration]": "Keeps later writes from a replica, or from all replicas of a primary, or delays them.",
    "SLOW [node] duration": "Delays all that the node receives. A duration is in seconds, or has a unit: 500ms, 2min.",
    "FAILOVER node [FORCE]": "Promotes a replica in the node's shard. With FORCE, a synchronous shard may lose writes.",
    "RESTART node [NOSAVE]": "Restarts the node, and waits until it is in sync.",
    "DROPCONNECTIONS [node ...]": "Silently drops the clients' connections to these nodes, or to all. New ones work.",
    "CHANGEADDRESSES [node ...]": "Restarts these nodes, or all, with their data on new ports.",
    "ENDPOINT": "Returns a host and port that never change, and lead to a reachable node.",
    "UNASSIGNSLOT key": "Leaves the key's slot without an owner.",
    "HEAL": "Brings all nodes and slots back, ends lag, latency and ANSWER ALWAYS, and closes dropped connections.",
    "MOVESLOT key node": "Migrates the key's slot to another primary.",
    "STARTMOVE key [key ...] [TO node]": "Leaves a slot half migrated: only these keys move. Returns the target.",
    "FINISHMOVE key": "Moves the rest of a half-migrated slot.",
    "UNDOMOVE key": "Gives all keys of a half-migrated slot back to its owner.",
    "ADDSHARD [REPLICAS count] [SLOTS count]": "Adds a shard, by default with an equal share of slots. Returns its primary.",
    "REMOVESHARD node": "Moves the slots of the node's shard to the other shards, and removes its nodes.",
    "LOSEWRITES node": "Crashes a primary, and loses its writes since the last RESET, CHECKPOINT or node failure.",
    "CHECKPOINT": "Marks all writes so far as safe from LOSEWRITES.",
    f"{ANSWER_SYNTAX} [ON node]": f"{ANSWER_SUMMARY} times may be ALWAYS. With ON, only that node has the fault.",
    "FIRED name": "Returns how many requests the fault with this ID has affected.",
    "CLOCK [ADVANCE duration | SET unix-time | FREEZE | UNFREEZE]": "Moves the clock, and returns its Unix time in ms.",
    **EXPLORE_HELP,
    "KEEP": "Makes the current data, scripts, settings, users and clock the state that RESET restores.",
    "RESET": "Restores the initial state and topology, and removes all faults.",
    "REPORT": "Returns the faults, commands and log lines since the last RESET, and the nodes' roles.",
}


class RehearseCommands:
    """Runs the REHEARSE subcommands of the control port on a `Cluster` or `Server`."""

    def __init__(self, servers: ManagedServers, is_persistent: bool) -> None:
        """Create the handler of the control port's REHEARSE subcommands, which inject faults into `servers`.

        With `is_persistent`, the subcommands that would delete the servers' data are refused.
        """
        self._servers = servers
        self._parts = servers._parts
        self._is_persistent = is_persistent
        self.exploration = ExploreCommands(servers)
        self._named_faults: dict[bytes, RequestFault] = {}

    def run(self, args: Args) -> resp.Reply:
        """Run the request `REHEARSE subcommand [argument ...]`.

        Raises: CommandError if it is invalid or fails.
        """
        name = args[1].upper() if len(args) > 1 else b""
        try:
            self._parts.group.refresh_nodes()
            reply = self._run_failure(name, args[2:]) or self._run_resharding(name, args[2:]) or self._run_other(name, args)
        except (ValueError, TypeError, OSError, LaunchError) as error:
            raise CommandError(f"ERR {str(error).removeprefix('ERR ')}") from None
        return reply

    def _run_failure(self, name: bytes, arguments: Args) -> str | None:
        """Run the REHEARSE subcommand `name` if it injects or heals a node failure, such as KILL or HEAL, and return OK.

        Returns None for any other subcommand.
        """
        servers = self._servers
        names = list(arguments)
        flags = set()
        while names and names[-1].upper() in (b"NOFAILOVER", b"NOSAVE", *_OWN_FLAGS.get(name, ())):
            flags.add(names.pop().upper())
        failover = b"NOFAILOVER" not in flags
        save = b"NOSAVE" not in flags
        which = names[0] if names else None
        match name, names:
            case b"KILL", [] | [_]:
                servers.kill(which, failover=failover, save=save)
            case b"PAUSE", [] | [_] if save:
                servers.pause(which, failover=failover)
            case b"PARTITION", _ if save:
                servers.partition(*names, failover=failover, clients=b"KEEPCLIENTS" not in flags, vanish=b"VANISH" in flags)
            case b"LAG", [] | [_] if not flags:
                servers.lag(which)
            case b"LAG", [*node, option, delay] if len(node) < 2 and option.upper() == b"DELAY" and not flags:
                servers.lag(*node, delay=parse_seconds(delay))
            case b"SLOW", [_] | [_, _] if not flags:
                servers.slow(which if len(names) == 2 else None, parse_seconds(names[-1]))
            case b"RESTART", [] | [_] if failover:
                servers.restart(which, save=save)
            case b"LOSEWRITES", [] | [_] if not flags:
                servers.lose_writes(which)
            case b"FAILOVER", [] | [_] if failover and save:
                self._require_cluster().failover(which, force=b"FORCE" in flags)
            case b"DROPCONNECTIONS", _ if not flags:
                servers.drop_connections(names or None)
            case b"HEAL", [] if not flags:
                servers.heal()
            case _:
                return None
        return resp.OK

    def _run_resharding(self, name: bytes, arguments: Args) -> resp.Reply:
        """Run a subcommand that changes slots, shards or addresses. Return None for any other."""
        match name, arguments:
            case b"MOVESLOT", [key, target]:
                self._require_cluster().move_slot(key, target)
            case b"STARTMOVE", [key, *more, option, target] if option.upper() == b"TO":
                return self._describe_node(self._require_cluster().start_move(key, *more, to=target))
            case b"STARTMOVE", [key, *more]:
                return self._describe_node(self._require_cluster().start_move(key, *more))
            case b"FINISHMOVE", [key]:
                self._require_cluster().finish_move(key)
            case b"UNDOMOVE", [key]:
                self._require_cluster().undo_move(key)
            case b"UNASSIGNSLOT" | b"CHANGEADDRESSES", _ if self._is_persistent:
                raise CommandError("ERR This fault would outlast the cluster's restart. Start the cluster without --dir.")
            case b"UNASSIGNSLOT", [key]:
                self._require_cluster().unassign_slot(key)
            case b"CHANGEADDRESSES", _:
                self._require_cluster().change_addresses(arguments or None)
            case b"ENDPOINT", []:
                host, port = self._require_cluster().endpoint
                return {b"host": host.encode(), b"port": port}
            case b"ADDSHARD" | b"REMOVESHARD", _ if self._is_persistent:
                raise CommandError("ERR With --dir, add and remove nodes with `hashslot cluster add-node` and `del-node`.")
            case b"ADDSHARD", [] | [_, _] | [_, _, _, _]:
                counts = dict(zip(map(bytes.upper, arguments[::2]), map(parse_integer, arguments[1::2]), strict=True))
                if counts.keys() - {b"REPLICAS", b"SLOTS"}:
                    raise CommandError(SYNTAX)
                primary = self._require_cluster().add_shard(replicas=counts.get(b"REPLICAS"), slots=counts.get(b"SLOTS"))
                return self._describe_node(primary)
            case b"REMOVESHARD", [which]:
                self._require_cluster().remove_shard(which)
            case _:
                return None
        return resp.OK

    def _run_other(self, name: bytes, args: Args) -> resp.Reply:
        """Run REHEARSE HELP, NODES, REPORT, CLOCK, FIRED, ANSWER, CHECKPOINT, KEEP, EXPLORE or RESET. Return the reply."""
        servers = self._servers
        match name, args[2:]:
            case b"HELP", []:
                return format_subcommand_help("REHEARSE", SUBCOMMAND_HELP)
            case b"NODES", []:
                return [self._describe_node(node) for node in servers.nodes]
            case b"REPORT", []:
                return servers.report().encode()
            case b"CLOCK", change:
                if change:
                    self._change_clock(change)
                return round(servers.time() * 1000)
            case b"FIRED", [fault_name]:
                if fault_name not in self._named_faults:
                    raise CommandError(UNKNOWN_FAULT)
                return self._named_faults[fault_name].fired
            case b"ANSWER", [pattern, _, _, *_]:
                args, on = _convert_answer(args)
                fault = parse_fault(args)
                self._named_faults[fault.name] = self._parts.request_faults.inject(
                    pattern, fault.times, args[4:], on or None
                )
            case b"CHECKPOINT", []:
                servers.checkpoint()
            case (b"KEEP" | b"RESET", []) | (b"EXPLORE", _) if self._is_persistent:
                raise CommandError("ERR A reset would delete the data in --dir. Start the cluster without --dir.")
            case b"KEEP", []:
                if self._parts.history.is_disturbed:
                    raise CommandError("ERR The state cannot be kept after a failure. Send REHEARSE RESET first.")
                servers.keep_changes()
            case b"EXPLORE", [_, *_]:
                return self.exploration.run(args[2:])
            case b"RESET", []:
                self.exploration.cancel()
                servers.reset()
                self._named_faults.clear()
            case _:
                raise CommandError("ERR unknown subcommand or wrong number of arguments for REHEARSE. Try REHEARSE HELP.")
        return resp.OK

    def _change_clock(self, change: Args) -> None:
        """Apply the arguments `change` of REHEARSE CLOCK. ADVANCE also takes a duration with a unit."""
        description = b" ".join(change).decode(errors="replace")
        if len(change) == 2 and change[0].upper() == b"ADVANCE":
            delta_ms = convert_to_ms(parse_seconds(change[1]))
            self._parts.clock.adjust(lambda clock, system_ms: clock.advance(delta_ms, system_ms), description)
        else:
            self._parts.clock.adjust(lambda clock, system_ms: apply_clock_command(clock, system_ms, change), description)

    def _describe_node(self, node: NodeHandle) -> dict[bytes, resp.Reply]:
        """Return one entry of the reply of REHEARSE NODES."""
        state = self._parts.group.describe_state(node).encode()
        zone = {b"zone": node.zone.encode()} if node.zone else {}
        return {
            b"id": node.id.encode(),
            b"host": node.host.encode(),
            b"port": node.port,
            b"pid": node.pid,
            b"state": state,
            **zone,
        }

    def _require_cluster(self) -> Cluster:
        """Return the cluster.

        Raises: CommandError for a standalone server.
        """
        if not isinstance(self._servers, Cluster):
            raise CommandError("ERR A standalone server has no replicas or slots.")
        return self._servers


def _convert_answer(args: Args) -> tuple[Args, Args]:
    """Return the request `REHEARSE ANSWER ...` in the form that the nodes take, and the values of its ON options."""
    action = args[4].upper()
    has_duration = action in (b"DELAY", b"TRICKLE")
    options_start = 6 if has_duration or action == b"ERROR" else 5
    request = args[:options_start]
    if request[3].upper() == b"ALWAYS":
        request[3] = b"%d" % UNTIL_HEALED
    if has_duration and has_time_unit(request[-1].decode(errors="replace")):
        request[-1] = b"%d" % max(1, seconds_to_ms(parse_seconds(request[-1])))
    nodes = []
    for index in range(options_start, len(args), 2):
        match args[index : index + 2]:
            case [option, node] if option.upper() == b"ON":
                nodes.append(node)
            case other:
                request += other
    return request, nodes


@dataclass(slots=True)
class _ControlClient:
    """The state of one connection to the control port."""

    is_authenticated: bool
    parser: RequestParser = field(default_factory=lambda: RequestParser(_REQUEST_BYTES_MAX, False))
    encode: Callable[[resp.Reply], bytes] = resp.encode2


class ControlPort:
    """Accepts Redis clients, with the password, TLS and protected mode of the nodes, and runs their REHEARSE commands."""

    def __init__(self, launcher: Launcher, port: int | None) -> None:
        """Take control of the ready nodes of `launcher`, and listen on `port`.

        None stands for the port before the first node's, or a free one if that is taken or the nodes have free ports.

        Raises: LaunchError if the port is unavailable; OSError if the nodes refuse the commands.
        """
        self._config = config = launcher.setup.settings
        manifest = launcher.setup.manifest
        first = launcher.children[0].address
        servers = (
            Cluster(nodes=len(launcher.children), replicas=manifest.replicas) if launcher.setup.is_clustered else Server()
        )
        servers._attach(LauncherClient(partial(answer_request, partial(control.execute_command, launcher))))
        self._commands = RehearseCommands(servers, launcher.setup.is_persistent)
        self._tls = self._create_tls_context() if config.tls_cluster else None
        self._listener = _listen(manifest.bind, [port] if port is not None else [max(0, manifest.port - 1), 0])
        self._clients: dict[socket.socket, _ControlClient] = {}
        self.address = Address(first.ip, self._listener.getsockname()[1], 0)
        RehearseDirectory(launcher.setup.directory / DIRECTORY_NAME).write_control_address(format_address(self.address))
        if hasattr(os, "register_at_fork"):  # A restarted node must not keep these sockets open.
            os.register_at_fork(after_in_child=self._close)

    def _create_tls_context(self) -> ssl.SSLContext:
        """Return a server context with the nodes' certificate and their rule for client certificates."""
        config = self._config
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(config.tls_cert_file, config.tls_key_file, lambda: config.tls_key_file_pass)
        if config.tls_auth_clients == "yes":
            context.verify_mode = ssl.CERT_REQUIRED
            context.load_verify_locations(config.tls_ca_cert_file or None, config.tls_ca_cert_dir or None)
        return context

    def _close(self) -> None:
        """Close the listener and all connections."""
        for sock in (self._listener, *self._clients):
            sock.close()

    def serve(self, timeout_s: float) -> None:
        """Wait for up to `timeout_s`, and serve the connections and requests that have arrived."""
        if self._commands.exploration.poll():
            timeout_s = POLL_INTERVAL_S
        for sock in select.select([self._listener, *self._clients], [], [], timeout_s)[0]:
            if sock is self._listener:
                with suppress(OSError):
                    self._accept()
                continue
            is_open = False
            with suppress(OSError):
                is_open = self._serve_client(sock, self._clients[sock])
            if not is_open:
                del self._clients[sock]
                sock.close()

    def _accept(self) -> None:
        """Accept one connection, unless protected mode or the number of clients forbids it."""
        sock, (ip, *_) = self._listener.accept()
        sock.settimeout(_SOCKET_TIMEOUT_S)
        if self._tls is not None:
            sock = self._tls.wrap_socket(sock, server_side=True)
        is_denied = self._config.protected_mode and not self._config.requirepass and not is_loopback(ip)
        if is_denied or len(self._clients) >= _CLIENTS_MAX:
            with sock:
                denial = b"DENIED Protected mode admits only local clients. Set a password, or --protected-mode no."
                sock.sendall(b"-%b\r\n" % (denial if is_denied else b"ERR max number of clients reached"))
            return
        self._clients[sock] = _ControlClient(not self._config.requirepass)

    def _serve_client(self, sock: socket.socket, client: _ControlClient) -> bool:
        """Read from `sock` and answer the complete requests. Return whether the connection stays open."""
        data = sock.recv(65536)  # More than a TLS record, so that nothing stays behind where `select` cannot see it.
        requests = client.parser.feed(data) if data else []
        for args in requests:
            if args[0].lower() in HTTP_COMMANDS:  # A web page is trying to reach this port.
                return False
            try:
                reply = self._run(client, args)
            except CommandError as error:
                reply = error
            except Exception as error:  # An error here must not take the supervisor, and so the cluster, down.
                reply = CommandError(f"ERR The command has failed: {error!r}")
            sock.sendall(client.encode(reply))
            if args[0].upper() == b"QUIT":
                return False
        return bool(data) and client.parser.error is None and client.parser.pending_bytes <= _REQUEST_BYTES_MAX

    def _run(self, client: _ControlClient, args: Args) -> resp.Reply:
        """Run REHEARSE, which injects faults, or one of the commands that client libraries send when they connect."""
        match [args[0].upper(), *args[1:]]:
            case [b"AUTH", *credentials]:
                self._authenticate(client, credentials)
            case [b"HELLO", *options]:
                return self._greet(client, options)
            case [b"QUIT", *_]:
                pass
            case _ if not client.is_authenticated:
                raise CommandError("NOAUTH Authentication required.")
            case [b"REHEARSE", *_]:
                return self._commands.run(args)
            case [b"PING", *message]:
                return message[0] if message else "PONG"
            case [b"INFO", *_]:
                return _INFO
            case [b"CLIENT", option, *_] if option.upper() in (b"SETNAME", b"SETINFO"):
                pass
            case [b"SELECT", b"0"]:
                pass
            case _:
                name = args[0][:128].decode(errors="replace")
                raise CommandError(f"ERR unknown command '{name}'. This is the control port. Try REHEARSE HELP.")
        return resp.OK

    def _authenticate(self, client: _ControlClient, credentials: Args) -> None:
        """Check `[password]` or `[user, password]`.

        Raises: CommandError if they are not those of the default user.
        """
        if not 1 <= len(credentials) <= 2:
            raise CommandError(SYNTAX)
        password = to_bytes(self._config.requirepass)
        if credentials[:-1] not in ([], [b"default"]) or (password and not hmac.compare_digest(credentials[-1], password)):
            raise CommandError("WRONGPASS invalid username-password pair or user is disabled.")
        client.is_authenticated = True

    def _greet(self, client: _ControlClient, options: Args) -> resp.Reply:
        """Handle `HELLO [protocol [AUTH user password] [SETNAME name]]`."""
        if options[:1] not in ([], [b"2"], [b"3"]):
            raise CommandError("NOPROTO unsupported protocol version")
        names = [option.upper() for option in options]
        if b"AUTH" in names:
            start = names.index(b"AUTH") + 1
            self._authenticate(client, options[start : start + 2])
        if not client.is_authenticated:
            raise CommandError("NOAUTH Authentication required.")
        if options:
            client.encode = resp.encode3 if options[0] == b"3" else resp.encode2
        return {
            b"server": b"redis", b"version": REDIS_VERSION.encode(), b"proto": 3 if client.encode is resp.encode3 else 2,
            b"id": 1, b"mode": b"standalone", b"role": b"master", b"modules": [],
        }  # fmt: skip


def _listen(bind: str, ports: list[int]) -> socket.socket:
    """Listen on the address `bind`, on the first of `ports` that is available.

    Raises: LaunchError if none is.
    """
    problem = ""
    for port in ports:
        try:
            family = socket.AF_INET6 if ":" in bind else socket.AF_INET
            return socket.create_server(("" if bind == "*" else bind, port), family=family)
        except OSError as error:
            problem = f"Cannot listen on {bind}:{port}: {describe_listen_error(error)}."
    raise LaunchError(f"{problem} Free the port, or choose another with --control-port (0 picks a free port).")
