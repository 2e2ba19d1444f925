"""Helpers for replies that contain doubles. Redis 7.0 prints 17 digits; Redis 7.2 and Valkey print the shortest form."""

from collections.abc import Callable

from hashslot.node.text.numbers import format_double, parse_double
from tests.support.oracle.oracle import KnownDifference, Oracle, split_arguments
from tests.support.oracle.replies import ReplyTree


def shorten_doubles(tree: ReplyTree) -> ReplyTree:
    """Rewrite every double in a Redis 7.0 reply in the shortest form, as Redis 7.2 prints it."""
    if tree.value is None:
        return tree
    if tree.kind in "*~":
        return ReplyTree(tree.kind, [shorten_doubles(item) for item in tree.value])
    if tree.kind in "$," and (b"." in tree.value or b"e" in tree.value):
        number = parse_double(tree.value)
        return tree if number is None else ReplyTree(tree.kind, format_double(number))
    return tree


def check_with_doubles(
    oracle: Oracle,
    *request: object,
    normalize: Callable[[ReplyTree], ReplyTree] | None = None,
    known_difference: KnownDifference | None = None,
) -> ReplyTree:
    """Like `Oracle.check`, but normalize the doubles of Redis 7.0 first."""

    def normalize_reply(tree: ReplyTree) -> ReplyTree:
        if oracle.kind == "redis":
            tree = shorten_doubles(tree)
        return tree if normalize is None else normalize(tree)

    return oracle.check(*request, normalize=normalize_reply, known_difference=known_difference)


def check_table_with_doubles(oracle: Oracle, table: str, known_differences: dict[str, KnownDifference]) -> None:
    """Like `Oracle.check_table`, but normalize the doubles of Redis 7.0 first."""
    for line in table.splitlines():
        request = split_arguments(line)
        if request:
            check_with_doubles(oracle, *request, known_difference=known_differences.get(line.strip()))
    oracle.check_same_state()
