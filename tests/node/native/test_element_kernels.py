"""The two forms of the kernels in `node/kernels/elements` give the same results."""

from array import array
from copy import copy
from random import Random
from typing import Any

import pytest

from hashslot.node.kernels import elements
from hashslot.node.native.choice import NATIVE
from tests.support.engines.python_source import load_python_source
from tests.support.seeds import FUZZ_SEED

pytestmark = pytest.mark.skipif(not NATIVE, reason="there is no native engine")

PYTHON = vars(load_python_source("hashslot.node.kernels.elements"))


def compare(name: str, *arguments: Any) -> Any:
    """Return the result of the kernel `name`, after checking that both forms have the same result and effect."""
    copies = [copy(argument) for argument in arguments]
    result = getattr(elements, name)(*arguments)
    assert result == PYTHON[name](*copies), (name, arguments)
    assert list(arguments) == copies
    return result


def test_packed_elements() -> None:
    random = Random(FUZZ_SEED)
    choices = [b"", b"a", b"b", b"ab", b"\x80\xff", b"x" * 7, b"x" * 40, b"\0", b"\1", b"\1\1", b"\1\2", b"a\0\1\2b"]
    for _ in range(500):
        items = random.choices(choices, k=random.choice((0, 1, 2, 9, 60)))
        packed, count = compare("join_elements", items), len(items)
        index, element = random.randint(0, count), random.choice(choices)
        position = compare("locate_element", packed, count, index)
        wanted = random.randint(0, count - index)
        assert compare("split_elements", packed, position, wanted) == items[index : index + wanted]
        assert compare("unescape_element", compare("escape_element", element)) == element
        assert compare("needs_escaping", element) == (elements.escape_element(element) != element)
        assert sorted(items, key=elements.escape_element) == sorted(items)
        longer = compare("insert_element", packed, position, element)
        assert longer == elements.join_elements([*items[:index], element, *items[index:]])
        assert compare("read_element", longer, position) == element
        assert compare("delete_element", longer, position) == packed
        assert (compare("find_element", packed, element, position) >= 0) == (element in items[index:])
        assert compare("find_element", packed, b"a\0b", 0) == -1
        compare("find_item", items, element, index)
        entry = compare("prepend_counts", count, 2**32 - 1, packed)
        assert (compare("read_count", entry, 0), compare("read_count", entry, 4)) == (count, 2**32 - 1)


@pytest.mark.parametrize(("code", "bits"), [("h", 15), ("i", 31), ("q", 63)])
def test_sorted_integers(code: str, bits: int) -> None:
    random = Random(FUZZ_SEED)
    choices = [-(2**bits), *range(-9, 9), 2**bits - 1]
    for size in range(len(choices) + 1):
        numbers = array(code, sorted(random.sample(choices, size)))
        for number in (-(2**63), *choices, 2**63 - 1):
            compare("find_integer", numbers, number)
        for others in (array("h"), array("h", range(-20, 20, 3)), array("q", sorted(random.sample(choices, 9)))):
            assert list(compare("filter_integers", numbers, others, True)) == sorted(set(numbers) & set(others))
            assert list(compare("filter_integers", numbers, others, False)) == sorted(set(numbers) - set(others))


def test_bits() -> None:
    random = Random(FUZZ_SEED)
    for _ in range(500):
        byte = random.choice((0, 255))
        data = bytes([byte]) * random.randint(0, random.choice((3, 40, 9000, 70_000))) + random.randbytes(
            random.randrange(40)
        )
        start, stop = sorted(random.choice((0, len(data), random.randint(0, len(data)))) for _ in range(2))
        for text in (data, bytearray(data)):
            compare("count_bits", text, start, stop)
            compare("skip_byte", text, byte, start, stop)
            compare("read_bits", text, random.choice((max(8 * len(data) - 70, 0), 2**63 - 1)), random.randint(1, 64))
        target = bytearray(random.randbytes(len(data) + random.choice((0, 1, 20))))
        for operator in ("AND", "OR", "XOR", "AND_NOT"):
            assert getattr(elements, operator) == PYTHON[operator]
            compare("combine_bits", target[:], PYTHON[operator], data)
        buffer, offset, count = bytearray(random.randbytes(10)), random.randint(0, 16), random.randint(1, 64)
        bits = random.choice((2**count - 1, random.getrandbits(count)))
        compare("write_bits", buffer, offset, count, bits)
        assert compare("read_bits", buffer, offset, count) == bits
