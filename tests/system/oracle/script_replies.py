"""Compare the replies of scripts, whose errors differ in wording between servers."""

import re

from tests.support.oracle.oracle import Oracle
from tests.support.oracle.replies import ReplyTree

ERROR_REPLACEMENTS = {
    "Unknown command called": "Unknown Redis command called",
    "Wrong number of args calling command": "Wrong number of args calling Redis command",
    "server.": "redis.",
    "Invalid debug level.": "Invalid log level.",
}


def normalize_error(tree: ReplyTree) -> object:
    """Return a reply with the server-specific parts of an error message removed."""
    if tree.kind != "-":
        return tree
    text = re.sub(r" script: (?:\w+, )?on @", " script: on @", tree.value.decode())
    for theirs, ours in ERROR_REPLACEMENTS.items():
        text = text.replace(theirs, ours)
    return text


def check_script_reply(oracle: Oracle, *request: object) -> None:
    """Assert that both sides give the same reply to `request`, after normalizing errors."""
    oracle.ours.client.set_protocol(oracle.protocol)
    theirs, ours = oracle.send_to_both(*request)
    assert normalize_error(theirs) == normalize_error(ours), oracle.format_failure(theirs, ours)
