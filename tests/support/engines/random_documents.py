"""Generate JSON and MessagePack documents, about two thirds of which are corrupt."""

import json
import struct
from random import Random

_JSON_TOKENS = rb'{ } [ ] " : , \ \u \ud83d \ude00 \u0000 - 0x1 1e999 . e nan inf null true'.split() + [b"\0", b"\xff", b" "]
_MSGPACK_TOKENS = [bytes([first]) for first in (*range(0xC0, 0xE0), 0, 0x7F, 0x81, 0x8F, 0x91, 0x9F, 0xA1, 0xBF, 0xFF)]


def _random_value(random: Random, depth: int = 0) -> object:
    kind = random.randrange(7 if depth < 3 else 5)
    if kind == 5:
        return [_random_value(random, depth + 1) for _ in range(random.choice((0, 1, 3, 3, 17)))]
    if kind == 6:
        return {f"k{number}": _random_value(random, depth + 1) for number in range(random.randrange(4))}
    text = random.choice(("", "text", 'a"\\/\b\n\x7f', "é€😀", "x" * 40, "y" * 300))
    number = random.choice((1, -1)) * ((1 << random.randrange(63)) - random.randrange(2))
    return (random.choice((None, True, False)), text, number, random.randrange(200), random.uniform(-9, 9) ** 9)[kind]


def _pack(value: object) -> bytes:
    """Encode `value` in MessagePack."""
    if value is None or isinstance(value, bool):
        return {None: b"\xc0", False: b"\xc2", True: b"\xc3"}[value]
    if isinstance(value, int | float):
        return struct.pack(">Bq", 0xD3, value) if isinstance(value, int) else struct.pack(">Bd", 0xCB, value)
    if isinstance(value, str):
        short, limit, long, count, body = 0xA0, 32, 0xDA, len(value.encode()), value.encode()
    elif isinstance(value, list):
        short, limit, long, count, body = 0x90, 16, 0xDC, len(value), b"".join(map(_pack, value))
    else:
        assert isinstance(value, dict)
        short, limit, long, count = 0x80, 3, 0xDE, len(value)
        body = b"".join(_pack(key) + _pack(item) for key, item in value.items())
    return (bytes([short + count]) if count < limit else struct.pack(">BH", long, count)) + body


def _corrupt(random: Random, data: bytes, tokens: list[bytes]) -> bytes:
    """Return `data`, often with parts cut off or replaced by `tokens`."""
    for _ in range(random.choice((0, 0, 1, 1, 2, 6))):
        at = random.randrange(len(data) + 1)
        inserted = random.choice(tokens) * random.choice((0, 1, 1, 1, 1, 1, 2, 30))
        data = data[:at] + inserted + data[at + random.choice((0, 0, 1, 1, 4, len(data))) :]
    return data


def generate_json(random: Random) -> bytes:
    separators = random.choice(((",", ":"), (",", ":"), (", ", ": ")))
    text = json.dumps(_random_value(random), ensure_ascii=random.random() < 0.3, separators=separators)
    return _corrupt(random, text.encode(), _JSON_TOKENS)


def generate_msgpack(random: Random) -> bytes:
    data = b"".join(_pack(_random_value(random)) for _ in range(random.randint(1, 3)))
    return _corrupt(random, data, _MSGPACK_TOKENS)
