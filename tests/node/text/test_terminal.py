"""Text that a user has chosen cannot control a terminal, and printed commands can be pasted."""

import os
import subprocess

import pytest

from hashslot.node.text.terminal import escape_text, format_command, format_key


def test_only_unprintable_characters_are_escaped():
    assert escape_text("größe \x1b]0;T\a\x9b\n\u202e\udce9") == r"größe \x1b]0;T\x07\x9b\n\u202e\udce9"
    assert escape_text("a\nb\rc", keep="\n") == "a\nb\\rc"
    assert format_key(b"\xff\x1bkey", 3) == r"\xff\x1bk..."


@pytest.mark.real
@pytest.mark.parametrize("argument", ["my data $(echo no)", "it's", "", "\x1b]0;T\a1 'ü' \\n\n", "caf\udce9"])
def test_pasted_command_gets_the_same_argument(argument):
    command = format_command("printf", "<%s>", argument)
    assert command.isprintable()
    assert subprocess.check_output(["bash", "-c", command]) == b"<%b>" % os.fsencode(argument)
