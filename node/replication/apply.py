"""Apply one command of the primary's stream on a replica."""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING

from hashslot.node.engine.client import Client
from hashslot.node.engine.errors import CommandError

if TYPE_CHECKING:
    from hashslot.node.replication.interfaces import Node

log = logging.getLogger("hashslot")


def apply_replicated_command(node: Node, client: Client, args: list[bytes]) -> None:
    """Execute `args` as the primary's `client`. No reply is sent, because the primary would take it for a request.

    Errors are logged, not raised. They mean that this replica's data may differ from the primary's.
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
    except Exception:  # A bug must not break the link: the offset has to stay in step with the stream.
        log.exception("Internal error while applying %r of the replication stream", args[0][:64])
        node.context.discard_effects()
