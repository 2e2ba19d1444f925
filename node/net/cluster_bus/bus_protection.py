"""Warn about, or refuse, a cluster bus without TLS, on which any host that can reach the port can join the cluster."""

from __future__ import annotations

from hashslot.node.base.logs import log
from hashslot.node.net.transport.sockets import is_loopback
from hashslot.node.settings.config import Config


def validate_bus_protection(config: Config) -> str:
    """Return an error message if `cluster-bus-port-protected-mode` is on without `tls-cluster`, otherwise ""."""
    if config.tls_cluster or not config.cluster_bus_port_protected_mode:
        return ""
    return (
        "cluster-bus-port-protected-mode is enabled but tls-cluster is disabled: set tls-cluster yes, or "
        "'cluster-bus-port-protected-mode no' if only the cluster's nodes can reach the bus port"
    )


def enforce_bus_protection(config: Config, bus_port: int) -> None:
    """Log a warning if other hosts can reach the bus port without TLS, and register CONFIG SET checks.

    The checks reject having `cluster-bus-port-protected-mode` on while `tls-cluster` is off.
    """

    def tls_changed(on: bool) -> str | None:
        """Validate a CONFIG SET of `tls-cluster` to `on`: return an error message to reject it, or None to accept it.

        Turning TLS off is rejected while `cluster-bus-port-protected-mode` is on. Otherwise it logs a warning if other
        hosts can reach the bus.
        """
        if validate_bus_protection(config):
            return (
                "can't disable tls-cluster while cluster-bus-port-protected-mode is enabled: change both in one CONFIG SET"
            )
        if not on:
            _warn_if_exposed(config, bus_port)
        return None

    def protection_changed(_on: bool) -> str | None:
        """Return an error message if CONFIG SET enables bus protected mode while `tls-cluster` is off, otherwise None."""
        if validate_bus_protection(config):
            return (
                "can't enable cluster-bus-port-protected-mode while tls-cluster is disabled: change both in one CONFIG SET"
            )
        return None

    if not config.tls_cluster:
        _warn_if_exposed(config, bus_port)
    config.on_change("tls-cluster", tls_changed)
    config.on_change("cluster-bus-port-protected-mode", protection_changed)


def _warn_if_exposed(config: Config, bus_port: int) -> None:
    """Log a warning that the bus is unauthenticated, if it listens on a non-loopback address."""
    if exposed := [host for host in config.bind if not is_loopback(host.removeprefix("-"))]:
        log.warning(
            "The cluster bus port is not authenticated: any host that reaches port %d on %s can join the cluster and take "
            "it over. Restrict the port to the cluster's nodes, or set tls-cluster yes.", bus_port, ", ".join(exposed),
        )  # fmt: skip
