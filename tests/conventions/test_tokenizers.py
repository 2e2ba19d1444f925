"""Node options are split in one place, `split_options` of `node/settings/config_file.py`.

Any other code that looks for two dashes takes a password such as `--secret` for an option.
"""

import ast

import pytest

from tests.support.sources import Source, sources, walk
from tests.support.tools import ROOT

ALLOWED = {
    "hashslot.node.settings.config_file": "It is the tokenizer.",
    "hashslot.local.spec.options": "It names what the tokenizer has split.",
    "hashslot.local.launching.cluster_options": "It lists the flags that click has declared.",
    "hashslot.cli.console.arguments": "It reads the options of redis-cli.",
    "hashslot.experiments.cli": "It suggests NAME=VALUE for an option that click has rejected.",
    "hashslot.testing.exploration.pytest_plugin.pytest_options": "It reads the options of pytest.",
    "hashslot.admin.backup.restore": "It recognizes the name of one of its own options.",
    "hashslot.__main__": "It looks only at the first argument.",
    "hashslot.deploy.image.single_server": "It looks only at the first argument.",
}


def looks_for_options(tree: ast.Module) -> bool:
    """Return whether the code tests a string for a prefix of two dashes."""
    for node in walk(tree):
        match node:
            case ast.Call(ast.Attribute(attr="startswith"), [prefix]) if "'--" in ast.unparse(prefix):
                return True
            case ast.Compare(ast.Subscript(), [ast.Eq() | ast.NotEq()], [ast.Constant("--")]):
                return True
    return False


def test_only_the_tokenizer_splits_node_options() -> None:
    image = [Source(path) for path in (ROOT / "deploy" / "entrypoint.py", *(ROOT / "deploy" / "image").glob("*.py"))]
    assert {source.name for source in (*sources(), *image) if looks_for_options(source.tree)} == ALLOWED.keys()


@pytest.mark.parametrize("text", ["a.startswith('--')", "a.startswith((f'--{name} ', '-x'))", "a[:2] == '--'"])
def test_check_finds_a_tokenizer(text: str) -> None:
    assert looks_for_options(ast.parse(text))
