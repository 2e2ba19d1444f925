"""Translates the variables of grokzen/redis-cluster into the options of `hashslot up`. No I/O.

A variable yields to the container's command and to hashslot's own variables. It is then not taken, and so is reported.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass

from deploy.image.modes import find_option
from deploy.image.variables import GROKZEN_VARIABLES, Variables

READY_LINE = "Cluster state changed: ok"
"""The line that tools wait for in that image's log, which shows the logs of all nodes."""
_FIRST_PORT = 7000


@dataclass(frozen=True, slots=True)
class GrokzenCluster:
    """The cluster that Grokzen's variables describe. Its fields are empty if none of them is set."""

    options: dict[str, str]
    client_ip: str
    """The address to announce to clients outside the container network, or "" for the default."""
    standalone_ports: range
    """The ports of the additional servers that are not in cluster mode."""


def read_grokzen_cluster(
    variables: Variables, arguments: Sequence[str], lookup: Callable[[str], str | None]
) -> GrokzenCluster:
    """Return the cluster that the environment `variables` of the grokzen/redis-cluster image describe.

    The variables are consumed, except where the command's `arguments` override them. `lookup` resolves a host name.

    Raises: ContainerConfigError if a value is invalid.
    """
    if not any(map(variables.has, GROKZEN_VARIABLES)):
        return GrokzenCluster({}, "", range(0))

    def is_overridden(*names: str) -> bool:
        """Return whether the command has one of the options `names`."""
        return any(find_option(arguments, name) is not None for name in names)

    options, standalone_ports = {}, range(0)
    for name, usual in (("BIND_ADDRESS", "0.0.0.0"), ("SENTINEL", "false")):  # No other value is supported.
        if variables.remaining.get(name, "").lower() == usual:
            variables.take(name)
    # An existing --dir has its own size and port, so only the variables that are set may become options.
    if variables.has("INITIAL_PORT") and not is_overridden("port"):
        options["port"] = str(variables.take_number("INITIAL_PORT", _FIRST_PORT, minimum=1))
    if not is_overridden("nodes", "shards", "replicas", "standalone"):
        has_size = variables.has("MASTERS") or variables.has("SLAVES_PER_MASTER")
        shards, replicas = variables.take_number("MASTERS", 3, minimum=1), variables.take_number("SLAVES_PER_MASTER", 1)
        if has_size:
            options |= {"shards": str(shards), "replicas": str(replicas)}
        if not is_overridden("port"):
            first = int(options.get("port", _FIRST_PORT)) + shards * (replicas + 1)
            standalone_ports = range(first, first + _take_standalone_count(variables))
    client_ip = "" if variables.remaining.get("HASHSLOT_ADDRESS") else _take_client_ip(variables, lookup)
    return GrokzenCluster(options, client_ip, standalone_ports)


def _take_standalone_count(variables: Variables) -> int:
    """Consume the variable STANDALONE, and return the number of standalone servers to start. `true` means two."""
    if variables.remaining.get("STANDALONE", "").strip().isdecimal():
        return variables.take_number("STANDALONE", 0)
    return 2 * variables.take_flag("STANDALONE")


def _take_client_ip(variables: Variables, lookup: Callable[[str], str | None]) -> str:
    """Consume the variable IP, and return the IPv4 address that it names for announcing to clients.

    Returns "" if IP is unset or does not resolve, and also for 0.0.0.0, which makes Redis announce 127.0.0.1.
    """
    host = next(iter(variables.remaining.get("IP", "").split()), None)
    if host is None or (ip := lookup(host)) is None:
        return ""
    variables.take("IP")
    return "" if ip == "0.0.0.0" else ip
