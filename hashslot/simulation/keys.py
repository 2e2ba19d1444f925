"""Key sets for scenarios: generated, read from a file, or returned by a user's function. Performs I/O: reads files.

Each key has a weight. A key that occurs twice in the input is requested twice as often.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path
from random import Random
from typing import Any

from hashslot.released.scenario_files import execute_user_file
from hashslot.simulation.values import ScenarioError

MAX_FILE_BYTES = 1 << 28
ZIPF_EXPONENT = 1.0
KEYS_PER_TAG = 10
GENERATED_KEY_SETS = ("uniform", "zipf", "tagged")
_BYTE_ORDER_MARKS = ((b"\xff\xfe", "utf-16"), (b"\xfe\xff", "utf-16"), (b"\xef\xbb\xbf", "utf-8-sig"))


def zipf_weights(count: int, skew: float) -> list[float]:
    """Return the request shares of `count` keys under Zipf's law with the exponent `skew`, largest first. They sum to 1."""
    weights = [(index + 1) ** -skew for index in range(count)]
    total = sum(weights)
    return [weight / total for weight in weights]


def load_key_weights(source: str | Callable[[], Iterable[str | bytes]], count: int, seed: int) -> Mapping[bytes, float]:
    """Return the keys that `source` describes, each with its relative request frequency.

    `source` is one of:
    - `uniform`, `zipf` or `tagged` (keys share hash tags of uneven popularity), which generate `count` keys;
    - the path of a file with one key per line;
    - a function that returns keys, or its name as `FILE.py:FUNCTION`.

    Raises: ScenarioError if the source does not exist, is empty or is too large.
    """
    if callable(source):
        return count_keys(source(), "the function")
    if source == "uniform":
        return {b"key:%d:%d" % (seed, index): 1.0 for index in range(count)}
    if source == "zipf":
        return {b"key:%d:%d" % (seed, index): weight for index, weight in enumerate(zipf_weights(count, ZIPF_EXPONENT))}
    if source == "tagged":
        tags = max(1, count // KEYS_PER_TAG)
        drawn = Random(f"{seed} tags").choices(range(tags), zipf_weights(tags, ZIPF_EXPONENT), k=count)
        return {b"{user:%d:%d}:%d" % (seed, tag, index): 1.0 for index, tag in enumerate(drawn)}
    if ".py:" in source:
        return count_keys(load_function(source)(), source)
    path = Path(source)
    if not path.is_file():
        choices = ", ".join(GENERATED_KEY_SETS)
        raise ScenarioError(f"Unknown keys {source!r}. Use {choices}, a file with one key per line, or FILE.py:FUNCTION.")
    if path.stat().st_size > MAX_FILE_BYTES:
        raise ScenarioError(f"{source} is larger than {MAX_FILE_BYTES >> 20} MB. Use a sample of it (head -n 1000000).")
    return count_keys(split_key_lines(path.read_bytes()), source)


def split_key_lines(data: bytes) -> Iterable[bytes]:
    """Yield the non-blank lines of a key file without their line endings. UTF-16 is converted to UTF-8."""
    for mark, encoding in _BYTE_ORDER_MARKS:
        if data.startswith(mark):
            data = data.decode(encoding, "replace").encode()
    for line in data.replace(b"\r\n", b"\n").replace(b"\r", b"\n").split(b"\n"):
        if line.strip():
            yield line


def count_keys(keys: Iterable[str | bytes], source_name: str) -> Mapping[bytes, float]:
    """Return the number of occurrences of each of `keys`.

    Raises: ScenarioError, naming `source_name`, if there are no keys.
    """
    counts = Counter(key if isinstance(key, bytes) else str(key).encode() for key in keys)
    if not counts:
        raise ScenarioError(f"No keys found in {source_name}. A key file has one key per line.")
    return {key: float(number) for key, number in counts.items()}


def load_function(reference: str) -> Callable[..., Any]:
    """Execute the file in `reference`, which has the form `FILE.py:FUNCTION`, and return the function.

    Raises: ScenarioError if the file or the function does not exist.
    """
    name, _, function = reference.rpartition(":")
    path = Path(name)
    if not path.is_file():
        raise ScenarioError(f"File not found: {name}")
    found = getattr(execute_user_file(path, path.stem), function, None)
    if not callable(found):
        raise ScenarioError(f"{name} has no function {function!r}")
    return found  # type: ignore[no-any-return]
