"""Warn about, or refuse, a cluster bus without TLS or a password, which any host that reaches its port can join."""

from hashslot.node.base.logs import log
from hashslot.node.net.transport.sockets import is_loopback
from hashslot.node.settings.config import Config


def validate_bus_protection(config: Config) -> str:
    """Return an error message if `cluster-bus-port-protected-mode` is `yes` without `tls-cluster`, otherwise ""."""
    if config.tls_cluster or config.cluster_bus_port_protected_mode != "yes":
        return ""
    return (
        "cluster-bus-port-protected-mode is enabled but tls-cluster is disabled: set tls-cluster yes, or "
        "a password and 'cluster-bus-port-protected-mode auto'"
    )


def enforce_bus_protection(config: Config, bus_port: int, *, has_password: bool) -> None:
    """Log a warning if other hosts can use the bus port without TLS or a password, and register CONFIG SET checks.

    The checks reject having `cluster-bus-port-protected-mode` on while `tls-cluster` is off.
    """
    uses_login = has_password and config.cluster_bus_port_protected_mode != "no"

    def tls_changed(on: bool) -> str | None:
        """Validate a CONFIG SET of `tls-cluster` to `on`: return an error message to reject it, or None to accept it.

        Turning TLS off is rejected while `cluster-bus-port-protected-mode` is on. Otherwise it logs a warning if other
        hosts can reach the bus.
        """
        if validate_bus_protection(config):
            return (
                "can't disable tls-cluster while cluster-bus-port-protected-mode is enabled: change both in one CONFIG SET"
            )
        if not on and not uses_login:
            _warn_if_exposed(config, bus_port)
        return None

    def protection_changed(_mode: str) -> str | None:
        """Return an error message if CONFIG SET enables bus protected mode while `tls-cluster` is off, otherwise None."""
        if validate_bus_protection(config):
            return (
                "can't enable cluster-bus-port-protected-mode while tls-cluster is disabled: change both in one CONFIG SET"
            )
        return None

    if not config.tls_cluster and not uses_login:
        _warn_if_exposed(config, bus_port)
    config.on_change("tls-cluster", tls_changed)
    config.on_change("cluster-bus-port-protected-mode", protection_changed)


def _warn_if_exposed(config: Config, bus_port: int) -> None:
    """Log a warning that the bus is unauthenticated, if it listens on a non-loopback address."""
    if exposed := [host for host in config.bind if not is_loopback(host.removeprefix("-"))]:
        log.warning(
            "The cluster bus port is not authenticated: any host that reaches port %d on %s can join the cluster and take "
            "it over. Restrict the port to the cluster's nodes, or set a password or tls-cluster yes.",
            bus_port, ", ".join(exposed),
        )  # fmt: skip
