"""The integer types of BITFIELD. Their bounds need Python's unlimited integers."""

from msgspec import Struct


class FieldType(Struct, frozen=True):
    """The signedness and width of a bit field, such as i8 or u63, and the lowest and highest integer that it can hold."""

    signed: bool
    bits: int
    min_value: int
    max_value: int
    mask: int
    """All `bits` bits set."""

    def wrap(self, number: int) -> int:
        """Wrap `number` around into the range of this signed or unsigned field type, by keeping only its low bits."""
        number &= self.mask
        return number - self.mask - 1 if self.signed and number > self.max_value else number

    def resolve_overflow(self, number: int, overflow: bytes, *, too_high: bool) -> int | None:
        """Return the value to store for an out-of-range `number`: wrapped (WRAP), clamped (SAT), or None (FAIL).

        `overflow` is one of those three modes. `too_high` says whether the number is above the maximum, as opposed to
        below the minimum.
        """
        if overflow == b"FAIL":
            return None
        if overflow == b"SAT":
            return self.max_value if too_high else self.min_value
        return self.wrap(number)


FIELD_TYPES = {
    **{b"i%d" % bits: FieldType(True, bits, -(2**bits // 2), 2**bits // 2 - 1, 2**bits - 1) for bits in range(1, 65)},
    **{b"u%d" % bits: FieldType(False, bits, 0, 2**bits - 1, 2**bits - 1) for bits in range(1, 64)},
}
