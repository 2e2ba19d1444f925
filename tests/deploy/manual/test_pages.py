"""The generated pages of the manual agree with the code."""

import pytest

from deploy.manual.commands import read_differences
from deploy.manual.markup import DOCS, escape_text, format_code
from deploy.manual.pages import GENERATED_PAGES
from deploy.manual.python_api import convert_docstring
from hashslot.node.assembly.node import COMMANDS


@pytest.mark.parametrize("path", GENERATED_PAGES, ids=lambda path: path.name)
def test_page_is_up_to_date(path):
    assert path.read_text(encoding="utf-8") == GENERATED_PAGES[path](), "run: python -m deploy.manual"


def test_connection_options_are_listed_once_and_linked_from_the_commands_that_take_them():
    page = (DOCS / "reference/command-line.md").read_text(encoding="utf-8")
    sections = dict(section.split("\n", 1) for section in page.split("## ")[1:])
    assert [name for name, text in sections.items() if "- `--askpass`:" in text] == ["Connection options"]
    assert "(#connection-options)" in sections["hashslot cluster check"]
    assert "(#connection-options)" not in sections["hashslot status"]
    assert "--password" in sections["hashslot status"]


def test_differences_name_existing_commands():
    named = {name for names, _ in read_differences() for name in names}
    assert "MIGRATE" in named
    assert named <= {command.name.upper().replace("|", " ") for command in COMMANDS.iter_with_subcommands()}


@pytest.mark.parametrize(
    ("command", "since"),
    [
        ("GET", ""),
        ("CLUSTER SHARDS", "Redis 7.0"),
        ("JSON.TOGGLE", "Redis 8.0"),
        ("DELIFEQ", "Only Valkey 9.0"),
        ("DISCARDED LIST", "Not in Redis"),
    ],
)
def test_command_is_listed_with_its_first_version(command, since):
    lines = (DOCS / "reference/commands.md").read_text(encoding="utf-8").splitlines()
    paragraphs = (line.removeprefix("*").rpartition(":* ") for line in lines)
    assert [label for label, _, names in paragraphs if command in names.split(", ")] == [since]


def test_text_is_not_taken_for_markup():
    assert escape_text("user:{*}:* <id>\n  `a*<b` [x](y)") == r"user:{\*}:\* &lt;id> `a*<b` [x\](y)"
    assert format_code("[NX | XX] *") == r"<code>[NX &#124; XX] \*</code>"


def test_docstring_sections_become_a_list_and_a_table_without_the_example():
    docstring = (
        "Do it.\n\nArgs:\n    a, b: One\n        line: more.\n\nAttributes:\n    c: C.\n\nExample:\n    f(1)\n\n    f(2)"
    )
    table = "| Attribute | Meaning |\n|---|---|\n| `c` | C. |"
    assert list(convert_docstring(docstring)) == ["Do it.", "- `a, b`: One line: more.", table]
