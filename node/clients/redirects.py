"""On a standalone replica, redirect clients that sent CLIENT CAPA REDIRECT to the primary."""

from hashslot.node.state.client import Client, SlowPathFlags
from hashslot.node.state.core import NodeCore

_REPLICA = int(SlowPathFlags.REPLICA)


def update_redirect_flag(core: NodeCore, client: Client) -> None:
    """Set or clear the REDIRECTED flag of `client`, which makes this node redirect its commands to the primary.

    The flag is set if the client sent CLIENT CAPA REDIRECT and this node is a replica outside cluster mode.
    """
    client.set_slow_path_flag(
        SlowPathFlags.REDIRECTED,
        client.supports_redirect and not core.clustered and bool(core.flags.mask & _REPLICA),
    )
    client.recheck_fast_path()


def update_all_redirect_flags(core: NodeCore) -> None:
    """Recompute which clients are redirected to the primary (CLIENT CAPA REDIRECT), after this node's role has changed."""
    for client in list(core.clients.values()):
        if client.supports_redirect:
            update_redirect_flag(core, client)
