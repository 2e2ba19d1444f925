"""Who can reach the bus can join the cluster, unless TLS asks for a certificate: what is said and refused for that."""

from __future__ import annotations

import logging

from hashslot.node.net.sockets import is_loopback
from hashslot.node.settings.config import Config

log = logging.getLogger("hashslot")


def validate_bus_protection(config: Config) -> str:
    """Why a node of a cluster must not start with these settings; "" when it may."""
    if config.tls_cluster or not config.cluster_bus_port_protected_mode:
        return ""
    return (
        "cluster-bus-port-protected-mode is enabled but tls-cluster is disabled: set tls-cluster yes, or "
        "'cluster-bus-port-protected-mode no' if nobody but the cluster's nodes can reach the bus port"
    )


def enforce_bus_protection(config: Config, bus_port: int) -> None:
    """Say at once what the settings mean for a bus that runs, and refuse what `obstacle` would."""

    def tls_changed(on: bool) -> str | None:
        if validate_bus_protection(config):
            return "can't disable tls-cluster while cluster-bus-port-protected-mode is enabled: set both at once"
        if not on:
            _warn_if_exposed(config, bus_port)
        return None

    def protection_changed(_on: bool) -> str | None:
        if validate_bus_protection(config):
            return "can't enable cluster-bus-port-protected-mode while tls-cluster is disabled: set both at once"
        return None

    if not config.tls_cluster:
        _warn_if_exposed(config, bus_port)
    config.on_change("tls-cluster", tls_changed)
    config.on_change("cluster-bus-port-protected-mode", protection_changed)


def _warn_if_exposed(config: Config, bus_port: int) -> None:
    """Only where others than this machine can reach the bus."""
    if beyond := [host for host in config.bind if not is_loopback(host.removeprefix("-"))]:
        log.warning(
            "The cluster bus port is not authenticated: whoever reaches port %d on %s can join the cluster, and take "
            "it over. Let only the cluster's nodes reach it, or set tls-cluster yes.", bus_port, ", ".join(beyond),
        )  # fmt: skip
