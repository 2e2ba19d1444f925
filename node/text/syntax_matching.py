"""Matches a request with the argument tree of its syntax line, to tell options from keys and values that look like them.

It validates nothing, and stops at the first argument that does not fit. As in Redis, options may come in any order.
"""

from collections.abc import Container, Iterable, Sequence

from msgspec.structs import replace

from hashslot.node.text.command_syntax import Argument, parse_syntax

Matches = dict[str, list[bytes]]
"""The arguments of a request as sent, by the token ("NX") or the name ("key") that they have in the syntax line."""


def match_request(syntax: str, words: int, args: Sequence[bytes], key_positions: Container[int]) -> Matches:
    """Match the request `args` against the command's `syntax` line, and return its arguments by syntax element.

    The first `words` words of `syntax` are the command's name.
    """
    return _run_matcher(syntax, words, args, key_positions).matches


def trim_tokens(syntax: str, words: int, args: Sequence[bytes], key_positions: Container[int]) -> list[bytes]:
    """Return the request `args` with each keyword truncated at its first NUL byte. Keys and values are unchanged.

    The parameters are those of `match_request`.
    """
    positions = _run_matcher(syntax, words, args, key_positions).token_positions
    return [arg.partition(b"\0")[0] if index in positions else arg for index, arg in enumerate(args)]


def has_tokens(syntax: str, words: int) -> bool:
    """Return whether `syntax` has a token after the `words` words that name the command."""
    arguments = "".join(syntax.split(maxsplit=words)[words:])
    return arguments != arguments.lower()


def _run_matcher(syntax: str, words: int, args: Sequence[bytes], key_positions: Container[int]) -> _RequestMatcher:
    """Match the request `args` with `syntax`, and return the matcher with its results."""
    arguments = parse_syntax(syntax, words)
    matcher = _RequestMatcher(args, key_positions, {token.encode() for token in list_tokens(arguments)})
    matcher.match_sequence(arguments, words)
    return matcher


def list_tokens(arguments: Iterable[Argument]) -> list[str]:
    """Return the tokens of `arguments`, at any depth."""
    return [token for argument in arguments for token in (argument.token, *list_tokens(argument.arguments)) if token]


def omit_tokens(arguments: Iterable[Argument], tokens: Container[str]) -> list[Argument]:
    """Return the syntax tree `arguments` without the options whose keyword is in `tokens`.

    Groups that become empty are removed too.
    """
    kept = []
    for argument in arguments:
        children = omit_tokens(argument.arguments, tokens)
        if argument.token not in tokens and (children or not argument.arguments):
            kept.append(replace(argument, arguments=children))
    return kept


def _starts_with_token(argument: Argument) -> bool:
    """Return whether every form of `argument` starts with a token."""
    if argument.token or not argument.arguments:
        return bool(argument.token)
    return all(map(_starts_with_token, argument.arguments if argument.type == "oneof" else argument.arguments[:1]))


class _RequestMatcher:
    """Each `match` method takes an index in the request, and returns the index after its match, or 0 if there is none."""

    def __init__(self, args: Sequence[bytes], key_positions: Container[int], tokens: Container[bytes]) -> None:
        """Prepare to match the request `args` against a command's syntax.

        A list of keys ends at the first index that is not in `key_positions`. Any other list ends at a keyword in `tokens`.
        """
        self._args, self._key_positions, self._tokens = args, key_positions, tokens
        self.matches: Matches = {}
        self.token_positions: set[int] = set()

    def match_sequence(self, arguments: Iterable[Argument], index: int) -> int:
        """Match the request from `index` on against the syntax elements `arguments`. Return the next index, or 0 on failure.

        Positional elements must come in order. The options between them may come in any order.
        """
        options: list[Argument] = []
        for argument in arguments:
            if argument.optional or _starts_with_token(argument):
                options.append(argument)
                continue
            index, options = self._match_options(options, index), []
            index = index and self._match_argument(argument, index)
            if not index:
                return 0
        return self._match_options(options, index)

    def _match_options(self, options: list[Argument], index: int) -> int:
        """Match the request from `index` on against `options`, in any order. Return the next index, or 0 on failure.

        The optional ones may occur any number of times. Each of the others must occur once.
        """
        while True:
            for option in options:
                if (end := self._match_argument(option, index)) > index:
                    index, options = end, [other for other in options if other.optional or other is not option]
                    break
            else:
                return index if all(option.optional for option in options) else 0

    def _match_argument(self, argument: Argument, index: int) -> int:
        """Match the request from `index` on against one syntax element, `argument`: its keyword and its values.

        Returns the index after the match, including any repeated values, or 0 if there is no match.
        """
        args = self._args
        if argument.token:
            if index >= len(args) or not is_token(args[index], (argument.token.encode(),)):
                return 0
            self.matches.setdefault(argument.token, []).append(args[index])
            self.token_positions.add(index)
            index += 1
        if argument.type == "pure-token":
            return index
        index = self._match_value(argument, index)
        while index and argument.multiple and self._continues_list(argument, index):
            index = self._match_value(argument, index)
        return index

    def _continues_list(self, argument: Argument, index: int) -> bool:
        """Return whether the request has another value of the repeatable `argument` at `index`."""
        if argument.type == "key":
            return index in self._key_positions
        if index >= len(self._args):
            return False
        if argument.type == "block" and not argument.token and (first := argument.arguments[0].token):
            return is_token(self._args[index], (first.encode(),))
        return not is_token(self._args[index], self._tokens)

    def _match_value(self, argument: Argument, index: int) -> int:
        """Match the request from `index` on against the part of the syntax element `argument` that follows its keyword.

        That part is one value, a block, or a choice, of which the longest match counts. Returns the index after the match,
        or 0 if there is none.
        """
        if argument.type == "block":
            return self.match_sequence(argument.arguments, index)
        if argument.type == "oneof":
            return max(self._match_argument(alternative, index) for alternative in argument.arguments)
        if index >= len(self._args):
            return 0
        self.matches.setdefault(argument.name, []).append(self._args[index])
        return index + 1


def is_token(arg: bytes, tokens: Container[bytes]) -> bool:
    """Return whether `arg` is one of the upper-case `tokens`, ignoring case and anything from a NUL byte on."""
    return arg[:64].partition(b"\0")[0].upper() in tokens
