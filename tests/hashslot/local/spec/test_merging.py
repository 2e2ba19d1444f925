"""A repeated line of `hashslot up` undoes no later change, and a changed option takes effect."""

import shlex
from hashlib import sha256

import pytest

from hashslot.local.spec.merging import ClusterSpec, change_options, complete_last_line, describe_merge, merge_spec
from hashslot.local.spec.options import NO_OPTIONS, NodeOptions
from hashslot.node.runtime.configuration import read_config


def parse(text, **sizes):
    return ClusterSpec(NodeOptions.parse(shlex.split(text)), **sizes)


def merge_line(line, last, stored):
    return merge_spec(stored, last, line)


def is_same(spec, text):
    return spec.options.arguments == shlex.split(text) and not spec.sizes


def merge(line, last, stored):
    return merge_line(parse(line), parse(last), parse(stored))


@pytest.mark.parametrize(
    ("line", "stored", "kept"),
    [
        ("--maxmemory 4mb --hz 5", "--hz 5 --maxmemory 1gb", ["maxmemory"]),
        ("--requirepass --old", "--requirepass new", ["requirepass"]),
        ("--requirepass old", "--user 'default on >new'", ["requirepass"]),
        ("--slave-priority 1", "--replica-priority 2", ["replica-priority"]),
        ("'--tls-cert-file /old'", "--tls-cert-file /new", ["tls-cert-file"]),
        ("--save --hz 5", "--hz 5 --save '60 1'", ["save"]),
        ("--user a on '>old' --user 'b on'", "--user 'b on' --user 'a on >new' --user 'c on'", ["user a"]),
        ("--include /a.conf", "--include /a.conf --maxmemory 1gb", []),
    ],
)
def test_repeated_line_leaves_the_stored_options_as_they_are(line, stored, kept):
    result = merge(line, line, stored)
    assert is_same(result.wanted, stored) and (result.kept, result.replaced) == (kept, [])


def test_only_the_changed_option_takes_effect_and_no_notice_shows_a_value():
    result = merge("--requirepass s3cret --hz 5", "--requirepass old --hz 5", "--requirepass old --hz 7 --include /a")
    assert is_same(result.wanted, "--hz 7 --include /a --requirepass s3cret")
    kept, replaced = describe_merge(result, was_remembered=True)
    assert "--hz" in kept and "--requirepass" in replaced and "s3cret" not in replaced


def test_users_merge_by_name():
    result = merge("--user 'b on >2' --user 'c on'", "--user 'a on' --user 'b on >1'", "--user 'a off' --user 'b on >1'")
    assert is_same(result.wanted, "--user 'a off' --user 'b on >2' --user 'c on'")


@pytest.mark.parametrize("rule", ["--user 'default on >a >b +get'", "--user default on '>a' '>b' +get"])
def test_changed_password_replaces_those_that_a_rotation_has_stored(rule):
    result = merge("--requirepass c", "--requirepass a", f"--requirepass a {rule}")
    (user,) = read_config(result.wanted.options.arguments).user_lines
    assert user == ("default", "on", ">a", ">b", "+get", "resetpass", f"#{sha256(b'c').hexdigest()}")


def test_options_after_a_changed_file_still_override_it():
    result = merge("--include /b --hz 5", "--include /a --hz 5", "--include /a --hz 7 --timeout 1")
    assert is_same(result.wanted, "--timeout 1 --include /b --hz 7")


def test_option_that_a_line_leaves_out_stays_remembered():
    between = merge_line(parse("--timeout 1"), parse("--hz 5", shards=1), parse("--hz 7", shards=2))
    assert between.remembered == parse("--hz 5 --timeout 1", shards=1)


def test_only_a_changed_size_is_asked_for():
    result = merge_line(
        ClusterSpec(shards=4, replicas=1), ClusterSpec(shards=3, replicas=1), ClusterSpec(NO_OPTIONS, 9, 3, 2)
    )
    assert (result.wanted, result.kept) == (ClusterSpec(shards=4), ["replicas"])


def test_without_a_remembered_line_whatever_a_restart_may_have_changed_stays():
    line = parse("--maxmemory 4mb --user 'gone on' --requirepass new --hz 5", shards=3)
    stored = parse("--maxmemory 1gb --user 'a on' --requirepass old", shards=2)
    result = merge_line(line, complete_last_line(line, None, stored.options), stored)
    assert is_same(result.wanted, "--maxmemory 1gb --user 'a on' --requirepass new --hz 5")
    assert (result.kept, result.remembered) == (["maxmemory", "user gone", "shards"], line)


def test_shorter_first_line_does_not_make_the_original_one_count_as_changed():
    original = parse("--maxmemory 4mb --user 'a on >old' --user 'c on'", shards=3)
    stored = parse("--maxmemory 1gb --user 'a on >new' --user 'c on'", shards=3)
    last = None
    for line in (parse("", shards=3), parse("--user 'c on'"), original, original):
        result = merge_line(line, complete_last_line(line, last, original.options), stored)
        assert result.wanted.options == stored.options
        last = result.remembered
    line = parse("--maxmemory 8mb --user 'b on'")
    result = merge_line(line, complete_last_line(line, last, original.options), stored)
    assert is_same(result.wanted, "--user 'a on >new' --user 'c on' --maxmemory 8mb --user 'b on'")


def test_another_spelling_of_a_repeated_value_is_no_decision():
    result = merge("--MAXMEMORY 4096KB --slave-priority 1", "--maxmemory 4mb --replica-priority 1", "--maxmemory 1gb")
    assert is_same(result.wanted, "--maxmemory 1gb") and result.kept == ["maxmemory", "replica-priority"]


def test_changed_users_merge_by_name_in_every_spelling():
    stored = NodeOptions.parse(["--user", "a", "on", "--user b on", "--USER", "'c' on", "--user", "d on", "--hz", "5"])
    merged = change_options(stored, NodeOptions.from_settings({"user": "a off\nb off\nc off"}))
    assert merged.arguments == ["--user", "d on", "--hz", "5", "--user", "a off", "--user", "b off", "--user", "c off"]
