"""A class or constant that disagrees with the native engine fails its import, by name."""

import pytest

from deploy.build_native import generate_headers
from hashslot.node.native import boundary


@pytest.fixture(autouse=True)
def engine_with_one_class_and_one_constant(monkeypatch):
    monkeypatch.setattr(boundary, "_declared", {})
    monkeypatch.setattr(boundary, "_compiled", {})
    boundary.bind_engine(f"PAIR_CLASS={__name__} Pair left _right\nPAIR_MAX=8")


def define_pair(declared: str, *slots: str) -> type:
    return boundary.shared_slots("PAIR", declared)(type("Pair", (), {"__slots__": slots}))


def test_matching_class_and_constant_are_unchanged():
    assert define_pair("left _right", "left", "_right", "other").__name__ == "Pair"
    assert boundary.shared_constant("PAIR_MAX", 8) == 8


def test_slot_that_is_renamed_only_in_its_class_fails():
    with pytest.raises(ImportError, match=r"Pair\._right, which does not exist"):
        define_pair("left _right", "left", "_second")


def test_slot_that_is_renamed_in_both_places_needs_a_rebuild():
    with pytest.raises(ImportError, match=r"left _second.*left _right.*Rebuild"):
        define_pair("left _second", "left", "_second")


def test_changed_constant_fails_also_if_it_was_imported_before_the_engine(monkeypatch):
    with pytest.raises(ImportError, match="PAIR_MAX is now '9'"):
        boundary.shared_constant("PAIR_MAX", 9)
    with pytest.raises(ImportError, match="PAIR_MAX is now '9'"):
        boundary.bind_engine("PAIR_MAX=8")


@pytest.mark.parametrize("compiled", [("left",), ("left", "right", "spare")])
def test_shared_field_that_only_one_side_declares_fails(compiled):
    declared = type("Pair", (), {"__slots__": ("left", "right")})
    boundary.check_shared_fields(declared, declared)
    with pytest.raises(ImportError, match=r"disagree about Pair\.(right|spare)"):
        boundary.check_shared_fields(declared, type("Pair", (), {"__slots__": compiled}))


def test_headers_have_the_names_that_c_uses():
    headers = generate_headers()
    assert "enum { VERBATIM_FORMAT, VERBATIM_TEXT, VERBATIM_ATTRS };" in headers["layouts.h"]
    assert "#define NATIVE_PATTERN_MAX (256)" in headers["constants.h"]
