"""How to compare the replies of set commands, whose order is not defined."""

from tests.support.oracle.oracle import sort_reply
from tests.support.oracle.replies import ReplyTree


def _sort_scan_reply(tree: ReplyTree) -> ReplyTree:
    return ReplyTree(tree.kind, [tree.value[0], sort_reply(tree.value[1])]) if tree.kind == "*" else tree


ORDERS = dict.fromkeys(("SMEMBERS", "SINTER", "SUNION", "SDIFF", "SPOP", "SRANDMEMBER"), sort_reply)
ORDERS["SSCAN"] = _sort_scan_reply
