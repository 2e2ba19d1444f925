"""Keys to try things with: made ones, or the user's own, from a file or a function. I/O (files).

Keys are counted: one that stands there twice is asked for twice as often.
"""

from __future__ import annotations

import importlib.util
from collections import Counter
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path
from random import Random
from typing import Any

from hashslot.simulation.values import ScenarioError

MAX_FILE_BYTES = 1 << 28
ZIPF_EXPONENT = 1.0
KEYS_PER_TAG = 10
GENERATED_KEY_SETS = ("uniform", "zipf", "tagged")
_BYTE_ORDER_MARKS = ((b"\xff\xfe", "utf-16"), (b"\xfe\xff", "utf-16"), (b"\xef\xbb\xbf", "utf-8-sig"))


def zipf_weights(count: int, skew: float) -> list[float]:
    """How often each of so many keys is asked for, the first most; together 1."""
    weights = [(at + 1) ** -skew for at in range(count)]
    total = sum(weights)
    return [weight / total for weight in weights]


def load_key_weights(what: str | Callable[[], Iterable[str | bytes]], count: int, seed: int) -> Mapping[bytes, float]:
    """Keys and how often each is asked for.

    what: `uniform`, `zipf`, `tagged` (keys share tags, some tags have many); a file with a key a line; FILE.py:FUNCTION, or
    a function, that returns keys. ScenarioError.
    """
    if callable(what):
        return count_keys(what(), "the function")
    if what == "uniform":
        return {b"key:%d:%d" % (seed, at): 1.0 for at in range(count)}
    if what == "zipf":
        return {b"key:%d:%d" % (seed, at): weight for at, weight in enumerate(zipf_weights(count, ZIPF_EXPONENT))}
    if what == "tagged":
        tags = max(1, count // KEYS_PER_TAG)
        drawn = Random(f"{seed} tags").choices(range(tags), zipf_weights(tags, ZIPF_EXPONENT), k=count)
        return {b"{user:%d:%d}:%d" % (seed, tag, at): 1.0 for at, tag in enumerate(drawn)}
    if ".py:" in what:
        return count_keys(load_function(what)(), what)
    path = Path(what)
    if not path.is_file():
        made = ", ".join(GENERATED_KEY_SETS)
        raise ScenarioError(f"there are no keys {what!r}: give {made}, a file with a key a line, or FILE.py:FUNCTION")
    if path.stat().st_size > MAX_FILE_BYTES:
        raise ScenarioError(f"{what} is larger than {MAX_FILE_BYTES >> 20} MB: a part of it says as much (head -n 1000000)")
    return count_keys(split_key_lines(path.read_bytes()), what)


def split_key_lines(data: bytes) -> Iterable[bytes]:
    """A key a line, as clients send them: UTF-16 becomes UTF-8, ends of lines and empty lines are no part of any."""
    for mark, encoding in _BYTE_ORDER_MARKS:
        if data.startswith(mark):
            data = data.decode(encoding, "replace").encode()
    for line in data.replace(b"\r\n", b"\n").replace(b"\r", b"\n").split(b"\n"):
        if line.strip():
            yield line


def count_keys(some: Iterable[str | bytes], whose: str) -> Mapping[bytes, float]:
    """Each key with how often it is there. ScenarioError when there is none."""
    found = Counter(key if isinstance(key, bytes) else str(key).encode() for key in some)
    if not found:
        raise ScenarioError(f"{whose} has no keys: one a line is wanted")
    return {key: float(number) for key, number in found.items()}


def load_function(what: str) -> Callable[..., Any]:
    """The function that FILE.py:FUNCTION names. ScenarioError."""
    name, _, function = what.rpartition(":")
    path = Path(name)
    if not path.is_file():
        raise ScenarioError(f"there is no file {name}")
    spec = importlib.util.spec_from_file_location(path.stem, path)
    assert spec is not None and spec.loader is not None
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    found = getattr(module, function, None)
    if not callable(found):
        raise ScenarioError(f"{name} has no function {function!r}")
    return found  # type: ignore[no-any-return]
