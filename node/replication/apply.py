"""How a replica runs a command of its primary's stream."""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING

from hashslot.node.engine.client import Client
from hashslot.node.engine.errors import CommandError

if TYPE_CHECKING:
    from hashslot.node.replication.interfaces import Node

log = logging.getLogger("hashslot")


def apply_replicated_command(node: Node, client: Client, args: list[bytes]) -> None:
    """Run one command as our primary's, which gets no reply: it would take one for a request.

    An error means that our data and the primary's may differ.
    """
    client.last_seen_ms = node.now_ms
    client.commands += 1
    try:
        node.executor.execute(client, args)
    except CommandError as error:
        node.stats.record_error(error.code)
        node.stats.unexpected_error_replies += 1
        log.critical(
            "This replica is sending an error to its master: '%s' after processing the command '%s'",
            error.text,
            args[0].decode("utf-8", "replace"),
        )
        return
    except Exception:  # a fault of ours must not cost the link: the offset has to stay in step with the stream
        log.exception("Internal error while applying %r of the replication stream", args[0][:64])
        node.context.discard_effects()
