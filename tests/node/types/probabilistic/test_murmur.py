"""The MurmurHash implementations, checked against SMHasher's verification values."""

import pytest

from hashslot.node.native.choice import NATIVE
from hashslot.node.types.probabilistic import murmur

IMPLEMENTATIONS = [(murmur._murmur32, murmur._murmur64)]
if NATIVE:
    from hashslot.node.native import core

    IMPLEMENTATIONS.append((core.murmur32, core.murmur64))


@pytest.mark.parametrize("hashes", IMPLEMENTATIONS)
def test_hashes_match_the_verification_values(hashes: tuple[murmur.HashFunction, murmur.HashFunction]) -> None:
    for computed, size, expected in zip(hashes, (4, 8), (0x27864C1E, 0x1F0D3804), strict=True):
        all_of_them = b"".join(computed(bytes(range(at)), 256 - at).to_bytes(size, "little") for at in range(256))
        assert computed(all_of_them, 0) & 0xFFFFFFFF == expected
