"""Comparing replies with doubles in them: redis-server 7.0 prints 17 digits, 7.2 and Valkey the fewest that do."""

from __future__ import annotations

from collections.abc import Callable

from hashslot.node.text.numbers import format_double, parse_double
from tests.oracle.oracle import KnownDifference, Oracle, split_arguments
from tests.oracle.replies import ReplyTree


def shorten_doubles(tree: ReplyTree) -> ReplyTree:
    """With every double in the words of 7.2: 7.0 prints 17 digits."""
    if tree.value is None:
        return tree
    if tree.kind in "*~":
        return ReplyTree(tree.kind, [shorten_doubles(item) for item in tree.value])
    if tree.kind in "$," and (b"." in tree.value or b"e" in tree.value):
        number = parse_double(tree.value)
        return tree if number is None else ReplyTree(tree.kind, format_double(number))
    return tree


def check_with_doubles(
    judge: Oracle,
    *request: object,
    order: Callable[[ReplyTree], ReplyTree] | None = None,
    unlike: KnownDifference | None = None,
) -> ReplyTree:
    """`Judge.check` with numbers as 7.2 prints them."""

    def alike(tree: ReplyTree) -> ReplyTree:
        if judge.kind == "redis":
            tree = shorten_doubles(tree)
        return tree if order is None else order(tree)

    return judge.check(*request, order=alike, unlike=unlike)


def check_table_with_doubles(judge: Oracle, table: str, unlike: dict[str, KnownDifference]) -> None:
    """`Judge.check_all` with numbers as 7.2 prints them."""
    for line in table.splitlines():
        request = split_arguments(line)
        if request:
            check_with_doubles(judge, *request, unlike=unlike.get(line.strip()))
    judge.check_same_state()
