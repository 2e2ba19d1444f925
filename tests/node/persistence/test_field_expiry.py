"""Hash field expiry times in each RDB version, and Valkey's slot import records."""

import pytest

from hashslot.node.binary.errors import RdbError
from hashslot.node.binary.primitives import encode_length, encode_string
from hashslot.node.persistence.options import SaveOptions
from hashslot.node.persistence.rdb import KeyChunks, RdbReader, RdbWriter
from hashslot.node.persistence.records import KeyRecord, SlotImport
from hashslot.node.types.field_expiries import FieldExpiries
from hashslot.node.types.hash import Hash


@pytest.mark.parametrize("fields", [1, 3, 5000])
def test_field_expiry_round_trips_in_versions_that_support_it(fields: int) -> None:
    """Saved at once and in chunks. Versions before 12 drop the expiry times."""
    names = [b"field%d" % number for number in range(fields)]
    value = Hash({name: b"value" * (index % 9) for index, name in enumerate(names)})
    value.expiries = FieldExpiries({name: 4102444800000 + index for index, name in enumerate(names) if index % 2 == 0})
    expected = dict(value.expiries.by_field)
    for version in (10, 11, 12, 80):
        writer = RdbWriter(SaveOptions(version=version))
        writer.write_header()
        writer.write_select(0)
        writer.write_key(b"whole", value)
        for piece in KeyChunks(b"pieces", value, None, writer.options):
            writer.write_raw(piece)
        blob = writer.finish()
        assert blob.startswith(b"VALKEY080" if version == 80 else b"REDIS00%d" % version)
        reader = RdbReader()
        read = [record.value for record in reader.feed(blob) if isinstance(record, KeyRecord)]
        reader.close()
        assert len(read) == 2
        for one in read:
            assert isinstance(one, Hash) and dict(one.as_mapping()) == dict(value.as_mapping())
            found = {} if one.expiries is None else dict(one.expiries.by_field)
            assert found == (expected if version >= 12 else {})


def test_valkey_slot_import_record_is_read() -> None:
    """Opcode 0xF3: a 40-character name, a count, and that many slot ranges. Fed at once and byte by byte."""
    head, name = b"VALKEY080", b"n" * 40
    blob = head + b"\xf3" + encode_string(name, False) + encode_length(2)
    blob += b"".join(encode_length(slot) for slot in (0, 99, 16000, 16383)) + b"\xfe\x00\xff" + bytes(8)
    for size in (1, len(blob)):
        reader = RdbReader()
        records = [record for index in range(0, len(blob), size) for record in reader.feed(blob[index : index + size])]
        reader.close()
        found = [one for one in records if isinstance(one, SlotImport)]
        assert found == [SlotImport(name.decode(), [(0, 99), (16000, 16383)])]


NAME = b"n" * 40


@pytest.mark.parametrize("damage", [(b"n", 1, 0, 1), (NAME, 1, 5, 4), (NAME, 1, 0, 16384), (NAME, 16385, 0, 1)])
def test_invalid_slot_import_record_is_rejected(damage: tuple[bytes, int, int, int]) -> None:
    name, *numbers = damage
    with pytest.raises(RdbError, match="a slot import"):
        RdbReader().feed(b"VALKEY080\xf3" + encode_string(name, False) + b"".join(map(encode_length, numbers)))
