"""Proposals follow from the keys that must share a slot, and do what they claim when they are given as tags."""

import re
from pathlib import Path
from random import Random

import pytest

from hashslot import plan
from hashslot.formats.tag_rules import TagRules
from hashslot.plan.reports.report import PlanReport
from hashslot.plan.reports.wording import format_tag_options
from hashslot.plan.totals import groups
from tests.hashslot.plan.logs import write_log

OTHER_LOAD = [f"GET page:{number}" for number in range(300)]
NAMES = ["tea", "mug", "pot", "cup", "tray"]
SLUGS = [f"{color}-{name}-{size}ml" for color in ("red", "blue") for name in NAMES for size in (250, 500)]


def transaction(*keys: str) -> list[str]:
    return ["MULTI", *(f"INCR '{key}'" for key in keys), "EXEC"]


def plan_and_verify(directory: Path, requests: list[str], tags: tuple[str, ...] = ()) -> PlanReport:
    """Return the report, after checking that each proposal leaves exactly the operations that it lists."""
    log = write_log(directory, *requests)
    report = plan.run(log, shards=1, tags=tags)
    if report.proposals:
        assert f"What would fix it?\n  {format_tag_options(report.proposals[0].tags)}\n" in report.text()
        assert report.proposals[0].fixes == max(proposal.fixes for proposal in report.proposals)
    for proposal in report.proposals:
        tagged = plan.run(log, shards=1, tags=proposal.tags)
        assert sum(problem.count for problem in tagged.problems) == sum(group.count for group in proposal.remaining)
        assert not proposal.is_estimate and all(matches.keys for matches in proposal.matches)
    return report


@pytest.mark.parametrize(
    ("requests", "tags"),
    [
        ([f"RENAME stock:{name} held:{name}" for name in NAMES], ["held:{*}", "stock:{*}"]),
        ([f"RENAME stock:{slug} held:{slug}" for slug in SLUGS], ["held:{*}", "stock:{*}"]),
        ([f"RENAME stock_{name} held_{name}" for name in NAMES], ["held_{*}", "stock_{*}"]),
        ([f"RENAME {name}:stock {name}:held" for name in NAMES], ["{*}:held", "{*}:stock"]),
        (["RENAME user:7 cart:7", "GET user:7:orders"], ["cart:{*}", "user:{*}", "user:{*}:*"]),
        (transaction("pending", "pending_index"), ["{pending}*"]),
        (["BRPOP jobs jobs\x06\x163 jobs\x06\x166 1"], ["{jobs}*"]),
        (["EVAL s 1 broker", "[0 lua] GET broker:mail.msgs", "[0 lua] GET broker:acks"], ["{broker}*"]),
        ([f"BRPOP {n}.reply {n}.reply\x06\x163 1" for n in (10, 11)], ["{*}.reply*"]),
        (["RPOPLPUSH wait:mail busy:mail"], ["busy:{mail}", "wait:{mail}"]),
        (["BRPOP jobs mail jobs\x06\x163 mail\x06\x163 1"], ["+{jobs}jobs*", "+{jobs}mail*"]),
        (["RENAME a:x:1 a:x:2", "RENAME a:x:1 a:y:3"], ["{a}:*"]),
        (["SORT list:ids BY list:weight:*"], ["{list}:*"]),
        (["WATCH {t}lock", *transaction("{t}:a:1"), "RENAME {t}:a:1 b:1"], ["+{t}b:*"]),
    ],
)
def test_first_proposal_is_the_narrowest_tag_that_fixes_all(tmp_path: Path, requests: list[str], tags: list[str]) -> None:
    first = plan_and_verify(tmp_path, [*requests, *OTHER_LOAD]).proposals[0]
    assert (first.tags, first.remaining) == (tags, [])


def test_one_prefix_replaces_several_tags_that_cover_all_load(tmp_path: Path) -> None:
    report = plan_and_verify(tmp_path, ["EVAL s 2 '' query:1", "[0 lua] SADD tables:post x"])
    assert [proposal.tags for proposal in report.proposals] == [["+{app}*"]]
    assert "query:1 -> {app}query:1 (3 keys)" in report.text() and "All keys are then on one shard" in report.text()


def test_alternative_lists_the_groups_that_remain_with_their_remedies(tmp_path: Path) -> None:
    requests = [f"RENAME user:{n}:a user:{n}:b" for n in range(9)] + ["EVAL s 0", "[0 lua] MGET x y"]
    requests += [request for n in range(5) for request in transaction(f"cart:{n}", f"order:{n + 100}")]
    report = plan_and_verify(tmp_path, requests)
    complete, _, by_id = report.proposals
    assert [(group.command, group.count) for group in complete.remaining] == [("EVAL", 1)]
    assert [(group.patterns, group.count) for group in by_id.remaining] == [(["cart:*", "order:*"], 5), (["x", "y"], 1)]
    assert by_id.busiest_slot_share < complete.busiest_slot_share
    for output in (report.text(), report.html()):
        assert "pipeline without MULTI" in output and "keys in KEYS" in output and "user:{0}:a" in output


def test_one_operation_in_a_thousand_rules_out_an_id(tmp_path: Path) -> None:
    requests = [f"RENAME user:{n}:a user:{n + (n == 700)}:b" for n in range(1000)]
    assert [proposal.fixes for proposal in plan_and_verify(tmp_path, requests).proposals] == [1000, 999]


def test_given_tag_that_is_in_the_way_is_replaced(tmp_path: Path) -> None:
    report = plan_and_verify(tmp_path, ["RENAME q:job:1 q:list", "MGET u:1:a u:1:b"], ("q:job:{*}", "u:{*}:*"))
    assert report.proposals[0].tags == ["u:{*}:*", "{q}:*"]


def test_proposal_from_a_sample_says_so(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(groups, "_MAX_KEPT_KEYS", 10)
    report = plan.run(write_log(tmp_path, *(f"RENAME a:{n} b:{n}" for n in range(50))), shards=1)
    assert "should fix all 50, judging by a sample" in report.text()


def test_prefix_is_the_first_alternative_to_tags_that_put_most_load_into_one_slot(tmp_path: Path) -> None:
    report = plan_and_verify(tmp_path, ["RENAME q:a q:b"] * 3 + ["RENAME u:1:a u:1:b"])
    assert [proposal.tags for proposal in report.proposals] == [["{q}:*", "u:{*}:*"], ["+{app}*"], ["u:{*}:*"]]


@pytest.mark.parametrize("seed", [0, 1, 2, 193])
def test_first_proposal_fixes_random_workloads(tmp_path: Path, seed: int) -> None:
    random = Random(seed)
    parts = ["job", "jobs", "q", "v1", "%", "%", "{%}", "{q}", "é", "\x06", "", "+", "*", "a@b"]
    shapes = [random.choice(":._").join(random.choices(parts, k=random.randint(1, 3))) for _ in range(12)]
    requests = []
    for used in (random.sample(shapes, 2) for _ in range(5)):
        for value in random.choice([NAMES, ["7", "42", "365"]]):
            requests += transaction(*(shape.replace("%", value) for shape in used))
    assert plan_and_verify(tmp_path, requests).proposals[0].remaining == []


def test_added_prefix_keeps_the_whole_key_and_yields_to_a_longer_pattern() -> None:
    rules = TagRules(["+{application}*", "u:{*}", "+{c}q:*", "+{*}"])
    renamed = {b"": b"{application}", b"u:7": b"u:{7}", b"q:{7}": b"{c}q:{7}", b"+49": b"+{49}"}
    assert {key: rules.rename(key) for key in renamed} == renamed


def test_given_tags_get_an_example_or_a_warning(tmp_path: Path) -> None:
    report = plan.run(write_log(tmp_path, "MGET user:7:a user:7:b"), shards=1, tags=["user:{*}:*", "usr:{*}", "{q}*"])
    assert [(each.keys, each.after) for each in report.tag_matches] == [(2, "user:{7}:a"), (0, ""), (0, "")]
    for output in (report.text(), report.html()):
        assert output.count("Warning: this tag matches no key") == 2 and "+{q}*" in output


def test_alternative_names_the_id_to_tag_and_the_keys_to_take_out_of_a_transaction(tmp_path: Path) -> None:
    random = Random(1)
    requests = []
    for order in range(200):
        user, product = random.randrange(50), random.randrange(20)
        requests += transaction(f"cart:{user}", f"user:{user}:orders", f"stock:{product}", f"order:{order}", "jobs")
    log = write_log(tmp_path, *requests, *OTHER_LOAD)
    report = plan.run(log, shards=8)
    (split,) = (each for each in report.proposals if each.remaining)
    assert (split.tags, split.remaining[0].separate) == (["cart:{*}", "user:{*}:*"], ["jobs", "order:*", "stock:*"])
    assert not report.proposals[0].remaining and "  or --tag 'cart:{*}' --tag 'user:{*}:*'\n" in report.text()
    for text in (report.text(), report.html()):
        assert "Take jobs order:* stock:* out of the MULTI" in text and "Unlike the table, this counts" in text
    hidden = plan.run(log, shards=8, hide_keys=True).text()
    assert "out of the MULTI" in hidden and "stock" not in hidden


def run_queue(random: Random, prefix: str) -> list[str]:
    """Return scripts like BullMQ's, which declare some keys of the queue and use a job's keys without declaring them."""
    parts = ["wait", "paused", "meta", "id", "active", "completed", "delayed", "events", "marker", "stalled", "limiter"]
    scripts = [(random.sample(parts, random.randint(6, 11)), random.sample(["", ":lock", ":logs"], 2)) for _ in range(3)]
    requests = []
    for job in range(random.randint(1, 12)):
        for declared, suffixes in scripts:
            requests.append(f"EVALSHA s {len(declared)} " + " ".join(f"{prefix}:{part}" for part in declared))
            requests += [f"[0 lua] EXISTS {prefix}:{job}{suffix}" for suffix in suffixes]
    return requests


@pytest.mark.parametrize("seed", range(20))
def test_queues_get_their_names_as_tags_and_no_advice_to_split_their_scripts(tmp_path: Path, seed: int) -> None:
    random = Random(seed)
    names = random.sample(["pdf", "mail", "send-sms", "video_jobs"], random.randint(1, 3))
    requests = [request for name in names for request in run_queue(random, f"bull:{name}")]
    report = plan_and_verify(tmp_path, requests + random.choice([[], OTHER_LOAD]))
    assert (report.proposals[0].tags, report.proposals[0].remaining) == (["bull:{*}:*"], [])
    assert "out of the" not in report.text()


def test_name_of_a_queue_is_spelled_out_if_other_keys_have_its_namespace(tmp_path: Path) -> None:
    requests = run_queue(Random(1), "app:pdf") + [f"GET app:page:{number}" for number in range(50)]
    assert plan_and_verify(tmp_path, requests).proposals[0].tags == ["app:{pdf}:*"]


@pytest.mark.parametrize("trial", ["{*:u:*}:*", "{t3:u:*}:*", "*:u:{*}:*"])
def test_trial_tag_that_separates_keys_is_dropped_or_kept_without_the_shared_keys(tmp_path: Path, trial: str) -> None:
    requests = []
    for number in range(60):
        tenant, user = f"{{t{number % 5}}}", number % 7
        requests += transaction(f"{tenant}:u:{user}:cart", f"{tenant}:u:{user}:visits", f"{tenant}:stats")
        requests.append(f"EVALSHA s 2 {tenant}:u:{user}:rate {tenant}:quota")
    report = plan_and_verify(tmp_path, requests, (trial,))
    dropped, kept = report.proposals
    assert (dropped.tags, dropped.remaining, kept.tags) == ([], [], [trial])
    for text in (report.text(), report.html()):
        assert "Keep the names that the keys have today" in text
        assert "Take t*:stats out of the MULTI" in text and "Take t*:quota out of the EVALSHA" in text


@pytest.mark.parametrize(
    ("rule", "advice"),
    [
        ("{t6305}:u:{*}:*", "Write '{t6305:u:*}:*' or 't6305:u:{*}:*'."),
        ("{{t6305}:u:*}:*", "Write '{t6305:u:*}:*'."),
        ("+{app}{t1}:*", "Write '+{app}t1:*'."),
        ("{}{}", "Write a key pattern with one part in braces"),
        ("{a{b", "Write a key pattern with one part in braces"),
    ],
)
def test_rule_with_the_braces_of_the_keys_is_refused_with_the_rules_that_work(rule: str, advice: str) -> None:
    with pytest.raises(ValueError, match=re.escape(advice)):
        TagRules([rule])
