"""`plan`, `simulate what-if` and `rebalance --by` give the shares that real nodes have served, for generated tenants."""

import re
import shlex
from collections import Counter
from itertools import permutations
from random import Random
from types import SimpleNamespace

import pytest
from click.testing import CliRunner
from redis.cluster import RedisCluster

from hashslot import plan
from hashslot.admin.balancing import load_sampler, stored_data
from hashslot.cli.main import main
from hashslot.cluster.slots import key_slot
from hashslot.plan.reading import live
from hashslot.simulate import ScenarioError, SlotLayout
from tests.hashslot.plan.logs import write_log
from tests.support.admin_tool import run
from tests.support.processes.cluster import ProcessCluster
from tests.support.processes.polling import until
from tests.support.processes.traffic import query_owners

pytestmark = pytest.mark.real

SCRIPT = "redis.call('incr', KEYS[1]) redis.call('expire', KEYS[1], 1000) return redis.call('get', KEYS[1])"


class Service:
    """Tenants of unequal activity and size on a cluster. One quiet tenant, the archive, has much of the memory."""

    def __init__(self, servers, seed, *, has_scripts):
        random = Random(seed)
        self.servers = {server.address: server for server in servers}
        self.entry = servers[0].address
        tenants = [f"t{number}" for number in random.sample(range(1000, 10_000), 400)]
        self.archive = f"{{{tenants[-1]}}}"
        self.values = {
            f"{{{tenant}}}:item:{number:03}": "v" * random.randrange(10, 400)
            for tenant in tenants
            for number in range(random.randrange(1, 12))
        }
        self.values |= {f"{self.archive}:old:{number}": "v" * 4000 for number in range(80)}
        self.values |= {f"{{{tenant}}}:counter0": "1" for tenant in tenants}
        skew = random.uniform(0.8, 1.1)
        active = random.choices(tenants, [rank**-skew for rank in range(1, len(tenants) + 1)], k=1500)
        self.operations = [self._draw_operation(random, tenant, has_scripts and tenant in tenants[:3]) for tenant in active]
        self._send([[("SET", key, value)] for key, value in self.values.items()])

    @staticmethod
    def _draw_operation(random, tenant, runs_script):
        read, count = ("GET", f"{{{tenant}}}:item:000"), ("INCR", f"{{{tenant}}}:counter0")
        if runs_script:
            return [("EVAL", SCRIPT, "1", count[1])]
        return random.choices([[read], [count], [("MULTI",), read, count, ("EXEC",)]], [6, 3, 1])[0]

    def _send(self, operations):
        """Send each operation to the owner of its slot, and return how many requests each node has answered."""
        owners, served = query_owners(self.entry), Counter()
        pipelines = {address: server.client.pipeline(transaction=False) for address, server in self.servers.items()}
        for operation in operations:
            address = owners[key_slot(next(arg for request in operation for arg in request if arg[0] == "{").encode())]
            for request in operation:
                pipelines[address].execute_command(*request)
        for address, pipeline in pipelines.items():
            served[address] = len(pipeline.execute())
        return served

    def serve(self, _seconds=None):
        """Send all requests once, and return each node's share of them."""
        return to_shares(self._send(self.operations))

    def measure_memory(self):
        sizes = {}
        for address, server in self.servers.items():
            pipeline = server.client.pipeline(transaction=False)
            for key in server.client.scan_iter(count=1000):
                pipeline.memory_usage(key)
            sizes[address] = sum(pipeline.execute())
        return sizes

    def write_log(self, directory):
        return write_log(directory, *(shlex.join(request) for operation in self.operations for request in operation))


def to_shares(amounts):
    return {node: amount / (sum(amounts.values()) or 1) for node, amount in amounts.items()}


def list_per_node(layout, metric, *, balanced=False):
    shards = (layout.balanced if balanced else layout).per_shard
    return {node: getattr(shard, metric) for node, shard in zip(layout.nodes, shards, strict=True)}


@pytest.fixture(scope="module", params=["hashslot", "redis8"])
def servers(request, tmp_path_factory):
    settings = {"cluster-slot-stats-enabled": "yes"}
    with ProcessCluster(
        tmp_path_factory.mktemp("shares"), [request.param] * 3, timeout_ms=15_000, settings=settings
    ) as each:
        yield each.servers


@pytest.fixture
def create_service(servers, monkeypatch):
    """Return a function that fills the cluster, makes its slot ranges uneven, and serves during each sample."""

    def create(seed, *, has_scripts=False):
        for server in servers:
            server.client.flushall()
        first = Random(seed).randrange(12_000)
        run("reshard", servers[0].address, "--to", servers[seed % 3].address, "--ranges", f"{first}-{first + 4000}", "--yes")
        service = Service(servers, seed, has_scripts=has_scripts)
        monkeypatch.setattr(
            load_sampler, "time", SimpleNamespace(sleep=service.serve, monotonic=load_sampler.time.monotonic)
        )
        return service

    return create


def monitor_once(service, monkeypatch):
    """Return the report of `plan HOST:PORT`, while MONITOR sees the requests of `service` once."""
    received = set()

    def serve_and_stop(_recordings, _timeout_s):
        for server in service.servers.values():
            until(lambda server=server: any("O" in each["flags"] for each in server.client.client_list()), "monitored")
        service.serve()
        for server in service.servers.values():
            server.client.echo("the end")
        until(lambda: len(received) == len(service.servers), "recorded")
        return SimpleNamespace(done=True)

    def record(host, options, log, stop, record=live._record):
        def write_lines(lines):
            for line in lines:
                log.write(line)
                if b"the end" in line:
                    received.add(host)

        record(host, options, SimpleNamespace(writelines=write_lines), stop)

    with monkeypatch.context() as patch:
        patch.setattr(live, "wait", serve_and_stop)
        patch.setattr(live, "_record", record)
        return plan.run(service.entry, monitor_s=60)


def parse_rebalance_shares(output):
    return {node: float(share) / 100 for node, share in re.findall(r"^(\S+:\d+) +\| +[\d,]+ \| +([\d.]+)%", output, re.M)}


@pytest.mark.parametrize(("seed", "has_scripts"), [(1, False), (2, False), (3, True)])
def test_all_tools_give_the_shares_that_the_nodes_serve(create_service, seed, has_scripts, tmp_path, monkeypatch):
    service = create_service(seed, has_scripts=has_scripts)
    served, log, entry = service.serve(), service.write_log(tmp_path), service.entry
    memory = service.measure_memory()
    run("backup", entry, tmp_path / "backup")
    reports = [
        monitor_once(service, monkeypatch),
        plan.run(log, entry, monitor_s=0),
        plan.run(log, tmp_path / "backup"),
    ]
    for report in reports:
        assert to_shares(list_per_node(report.current, "requests")) == pytest.approx(served)
        assert list_per_node(report.current, "keys") == {
            node: each.client.dbsize() for node, each in service.servers.items()
        }
        assert to_shares(list_per_node(report.current, "memory")) == pytest.approx(to_shares(memory), abs=0.04)
        assert report.large_tags[0].name == service.archive and not report.partial
    logged = SlotLayout(entry, log=log)
    assert logged.shares == pytest.approx(served) and logged.memory == pytest.approx(memory, rel=0.1)
    assert logged.rebalance(by_load=True).commands == reports[1].current.balanced.moves.commands

    sampled = SlotLayout(entry)
    if has_scripts and service.servers[entry].kind != "hashslot":
        for use in (lambda: sampled.shares, lambda: sampled.measure_by("requests"), lambda: sampled.rebalance(by_load=True)):
            with pytest.raises(ScenarioError, match=r"charge no slot for EVAL.*hashslot plan"):
                use()
        assert "hashslot plan" in run("rebalance", entry, "--by", "requests", "--dry-run", status=1).stderr
        assert sampled.measure_by("memory").shares == pytest.approx(to_shares(memory), abs=0.02)
        return
    assert sampled.measure_by("requests").shares == pytest.approx(served, abs=0.002)
    assert re.fullmatch(r"Measure of load: CPU time in [\d.]+ s\.", sampled.notes[0])
    output = run("rebalance", entry, "--by", "requests", "--dry-run").output
    assert parse_rebalance_shares(output) == pytest.approx(served, abs=0.002)


@pytest.mark.parametrize(("seed", "has_scripts"), [(4, False), (5, True)])
def test_listed_commands_move_the_listed_keys_and_give_the_predicted_shares(create_service, seed, has_scripts, tmp_path):
    service = create_service(seed, has_scripts=has_scripts)
    log, before = service.write_log(tmp_path), query_owners(service.entry)
    max_bytes = round(1.35 * sum(service.measure_memory().values()) / 3)
    current = plan.run(log, service.entry, monitor_s=0, max_bytes=max_bytes).current
    moves = current.balanced.moves
    for command in moves.commands:
        run(*shlex.split(command)[2:], "--yes")
    after = query_owners(service.entry)
    moved = {slot: (old, new) for slot, (old, new) in enumerate(zip(before, after, strict=True)) if old != new}
    assert moved == {each.slot: (each.source, each.target) for each in moves.slots} != {}
    assert moves.keys == sum(key_slot(key.encode()) in moved for key in service.values)
    served = service.serve()
    assert served == pytest.approx(to_shares(list_per_node(current, "requests", balanced=True)))
    assert max(served.values()) < 0.35
    until(lambda: max(service.measure_memory().values()) <= 1.02 * max_bytes, "within the limit")
    assert not plan.run(log, service.entry, monitor_s=0).current.balanced.moves.slots


def test_rebalance_keeps_memory_within_the_limit_or_says_why_it_cannot(create_service):
    service = create_service(6)
    mean = sum(service.measure_memory().values()) / 3
    command = ("rebalance", service.entry, "--by", "requests", "--max-memory")
    assert "allow at least" in run(*command, f"{0.9 * mean / 1000:.0f}kB", "--yes", status=2).stderr
    preview = run(*command, f"{1.2 * mean / 1000:.0f}kB", "--dry-run").output
    assert "memory afterwards" in preview and "takes roughly" in preview and "hashslot cluster reshard" in preview
    run(*command, f"{1.2 * mean / 1000:.0f}kB", "--yes")
    until(lambda: max(service.measure_memory().values()) <= 1.22 * mean, "within the limit")
    assert max(service.serve().values()) < 0.38


def test_limit_on_memory_is_not_ignored_on_an_idle_cluster(create_service):
    service = create_service(6)
    service.operations = []
    assert "--by memory" in run("rebalance", service.entry, "--by", "requests", "--max-memory", "1kB", status=1).stderr


def test_data_of_one_cluster_is_refused_from_a_second_source(create_service, tmp_path):
    service = create_service(9)
    run("backup", service.entry, tmp_path / "backup")
    for sources in permutations([service.entry, tmp_path / "backup", tmp_path / "backup" / "shard-1.rdb"], 2):
        with pytest.raises(plan.PlanError, match="Give only one"):
            plan.run(*sources, monitor_s=0)


def test_earlier_load_and_the_tools_own_queries_are_not_in_a_sample(create_service):
    service = create_service(7)
    service.serve()
    service.operations = [[("GET", f"{service.archive}:old:0")]] * 500
    plan.run(service.entry, monitor_s=0)
    assert max(SlotLayout(service.entry).measure_by("requests").shares.values()) == pytest.approx(1)
    service.operations = []
    idle = SlotLayout(service.entry)
    assert idle.metric == "keys" and "too little load" in "".join(idle.notes)


def test_file_of_one_shard_is_named_as_partial(create_service, tmp_path):
    service = create_service(8)
    for index, server in enumerate(service.servers.values()):
        run(
            "reshard",
            service.entry,
            "--to",
            server.address,
            "--ranges",
            ("0-5460", "5461-10922", "10923-16383")[index],
            "--yes",
        )
    log, files = service.write_log(tmp_path), [tmp_path / f"{index}.rdb" for index in range(3)]
    for file, server in zip(files, service.servers.values(), strict=True):
        assert CliRunner().invoke(main, ["cli", "-p", str(server.port), "--rdb", str(file)]).exit_code == 0
    for file in files:
        report = plan.run(log, file, shards=3)
        assert report.partial == ["keys", "memory"] and [limit.metric for limit in report.limits] == ["requests"]
        assert "hashslot cluster backup" in report.text() and "memory (partial)" in report.text()
    assert not plan.run(log, *files).partial


@pytest.mark.parametrize("kind", ["hashslot", "redis", "redis8", "valkey"])
@pytest.mark.parametrize("large_keys", [1, 200])
def test_large_tenant_is_found_among_many_more_keys_than_are_sampled(kind, large_keys, tmp_path, monkeypatch):
    monkeypatch.setattr(live, "_SAMPLED_KEYS_PER_S", 500)
    monkeypatch.setattr(stored_data, "_GROWTH", 10)
    with ProcessCluster(tmp_path, [kind] * 3, formed_by="files") as cluster:
        owners = query_owners(cluster.servers[0].address)
        pipelines = {server.address: server.client.pipeline(transaction=False) for server in cluster.servers}
        values = {f"{{t{number % 300}}}:{number}": "v" for number in range(30_000)}
        values |= {
            f"{{t7}}:large:{number}": Random(number).randbytes(20_000_000 // large_keys) for number in range(large_keys)
        }
        for key, value in values.items():
            pipelines[owners[key_slot(key.encode())]].set(key, value)
        for pipeline in pipelines.values():
            pipeline.execute()
        report = plan.run(cluster.servers[0].address, monitor_s=0)
        tagged = plan.run(cluster.servers[0].address, monitor_s=0, tags="{t7:large:*}")
    assert tagged.limits[0].share == pytest.approx(report.limits[0].share / large_keys, abs=0.05) and not tagged.estimated
    (limit,) = report.limits
    assert limit.slot == key_slot(b"t7") and limit.share > 0.8 and limit.cause.endswith("{t7}") and not report.partial
    assert report.memory == pytest.approx(23_000_000, rel=0.25) and report.distinct_keys == len(values)


@pytest.mark.parametrize("seed", range(3))
def test_few_large_keys_among_small_ones_are_neither_missed_nor_multiplied(seed, tmp_path, monkeypatch):
    monkeypatch.setattr(live, "_SAMPLED_KEYS_PER_S", 1500)
    random = Random(seed)
    large = {f"{{t{tag}}}:large": random.randbytes(4_000_000) for tag in random.sample(range(1000), 9)}
    with (
        ProcessCluster(tmp_path, ["hashslot"] * 3, formed_by="files") as cluster,
        RedisCluster(*cluster.addresses[0]) as client,
    ):
        client.mset_nonatomic({f"{{t{number % 1000}}}:{number}": "v" for number in range(10_000)} | large)
        report = plan.run(cluster.servers[0].address, monitor_s=0)
    assert {key.name for key in report.large_keys[:9]} == set(large)
    assert report.memory == pytest.approx(36_500_000, rel=0.03)
