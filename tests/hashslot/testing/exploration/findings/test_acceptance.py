"""The identities of findings, and the file that accepts them."""

import ast
import gc

import pytest

from hashslot.testing.exploration.findings.acceptance import AcceptedFile, parse_entry
from hashslot.testing.exploration.findings.handler_digests import digest_handler
from hashslot.testing.exploration.findings.identities import FindingId, index_statements
from hashslot.testing.exploration.findings.key_masks import mask_key
from hashslot.testing.exploration.points import KeyGeneralizer


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
def test_file_gives_the_same_entries_in_each_encoding(tmp_path, encoding):
    entry = FindingId("shop.py::pay", "double write", "RPUSH", "r.rpush('café', a | b) #2")
    (tmp_path / "known").write_bytes(f"# Why.\r\n\r\n  {entry} \r\n".encode(encoding))
    assert AcceptedFile(tmp_path / "known", may_be_missing=False).entries == {entry}


def test_entry_may_have_a_windows_path_and_a_command_in_lower_case():
    assert parse_entry(r"app\a.py::f|double write|incr|f('\n')") == ("app/a.py::f", "double write", "INCR", r"f('\n')")


def test_statements_on_one_line_are_named_together():
    assert index_statements("a.py", "if r.incr(1): pass")[1].text == "if r.incr(1): pass"


def test_equal_statements_of_a_function_differ_and_a_header_ignores_its_body():
    source = "class A:\n def f(r):\n  if r.get(\n1):\n   r.incr(1)\n  r.incr(1)\ndef g(r):\n r.incr(1)"
    assert index_statements("a.py", source) == {
        3: ("a.py::A.f", "if r.get(1):"),
        4: ("a.py::A.f", "if r.get(1):"),
        5: ("a.py::A.f", "r.incr(1)"),
        6: ("a.py::A.f", "r.incr(1) #2"),
        8: ("a.py::g", "r.incr(1)"),
    }


def test_destructor_that_parses_does_not_disturb_the_index():
    class Garbage:
        def __del__(self):
            ast.parse("a + b")

    gc.collect()
    garbage = Garbage()
    garbage.cycle = garbage
    del garbage
    assert len(index_statements("a.py", "r.incr(1)\n" * 2000)) == 2000


@pytest.mark.parametrize(
    ("key", "other", "masked"),
    [
        (b"shop:balance:ann", b"shop:balance:ann", "shop:balance:ann"),
        (b"shop:17:item:4", b"shop:17:item:4", "shop:*:item:*"),
        (b"shop:17:item:4", b"shop:18:item:5", "shop:*:item:*"),
        (b"cart:qwzx:total", b"cart:plmk:total", "cart:*:total"),
        (b"job:12345678-abcd-4bcd-abcd-123456789abc", b"job:12345678-abcd-4bcd-abcd-123456789abc", "job:*"),
        (b"[a] |\n\xff:qwzx", b"[a] |\n\xff:plmk", "[a]%20%7C%0A%FF:*"),
    ],
)
def test_masked_key_keeps_its_fixed_parts(key, other, masked):
    assert mask_key(key, KeyGeneralizer([other]).choose(key)) == masked


@pytest.mark.parametrize(
    ("entry", "finding", "is_accepted"),
    [
        ("double write | INCRBY | shop:*", "double write | INCRBY | key shop:views", True),
        ("double write | INCRBY | *", "double write | INCRBY | key views", True),
        ("missing TTL from shop:* | SET | shop:*", "missing TTL from key shop:a:* | SET | key shop:a:*", True),
        ("double write | INCRBY | *", "double write | INCRBY | key shop:views", False),
        ("double write | INCRBY | key shop:*", "double write | INCRBY | key shop:views", False),
    ],
)
def test_only_a_released_entry_covers_a_prefix(tmp_path, entry, finding, is_accepted):
    (tmp_path / "known").write_text(f"unknown | {entry}")
    assert (parse_entry(f"unknown | {finding}") in AcceptedFile(tmp_path / "known", may_be_missing=False)) == is_accepted


HANDLER = """def read(r):
    try:
        return r.get("a")
    except (OSError, KeyError) as error:
        def log(): print(f"{names['a']!r:>{len(names)}} é {error=}", [x for x, _ in names], lambda: 1.0)
        return None
"""


def test_digest_of_a_handler_is_the_same_in_each_version_of_python():
    assert digest_handler(HANDLER, 4) == "6aaf80c9"


@pytest.mark.parametrize(
    ("old", "new", "is_same"),
    [
        ("return None", "return (  # Why.\n None)", True),
        ("def log(): ", "def log():\n            'Log it.'\n            ", True),
        (" é ", ' " "é" f" ', True),
        ('"a"', '"b"', True),
        ("return None", "return 0", False),
        ("OSError, ", "", False),
    ],
)
def test_digest_of_a_handler_that_returns_changes_only_with_its_own_code(old, new, is_same):
    assert (digest_handler(HANDLER.replace(old, new), 4) == digest_handler(HANDLER, 4)) == is_same
