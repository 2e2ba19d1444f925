"""The typed options agree with the node's own reading of a command line, and print no password."""

from hypothesis import given
from hypothesis import strategies as st

from hashslot.local.spec.options import NodeOptions
from hashslot.node.runtime.configuration import read_config
from hashslot.node.settings.config import BY_NAME

NAMES = ("requirepass", "masterauth", "PRIMARYAUTH", "syslog-ident", "tls-key-file-pass")
PARTS = ("--", "-", " ", "=", '"', "'", "\\", "#", ">", "\n", "ü", "save", "requirepass", "user", "x")
VALUES = st.lists(st.sampled_from(PARTS), max_size=4).map("".join)


@given(st.lists(st.tuples(st.sampled_from(NAMES), VALUES), max_size=5), st.sampled_from(NAMES))
def test_each_option_has_the_value_that_a_node_reads(pairs, removed):
    arguments = [argument for name, value in pairs for argument in (f"--{name}", value)]
    options = NodeOptions.parse(arguments)
    assert options.arguments == arguments and len(options) == len(pairs)
    remaining = options.without([BY_NAME[removed.lower()].name])
    config = read_config(remaining.arguments)
    assert {name: remaining.get(name) for name in remaining.names} == {name: config.get(name) for name in remaining.names}


@given(VALUES)
def test_passwords_do_not_print(prefix):
    secret = f"{prefix}s3cret"
    options = NodeOptions.parse(["--requirepass", secret, "--user", "app", "on", f">{secret}", "--hz", "5"])
    assert str(options) == repr(options) == "--requirepass PASSWORD --user app on >PASSWORD --hz 5"


def test_flag_of_a_launcher_takes_no_option_for_its_value():
    options = NodeOptions.parse(["up", "--sync", "--dir=/data", "--tls", "--requirepass", "--port"])
    assert [option.name for option in options] == ["", "sync", "dir", "tls", "requirepass"]
    assert (options.get("dir"), options.get("sync"), options.get("port")) == ("/data", "", None)
