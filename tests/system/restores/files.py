"""Runs of `backup`, and of `restore` from a backup or from a server's directory."""

import signal

from tests.support.faults.clocks import pass_second
from tests.support.processes.polling import until
from tests.system.restores import model
from tests.system.restores.model import Application
from tests.system.restores.world import Cluster, Standalone


def _fill(world, source):
    application = Application(world.random, source)
    application.write(60)
    application.change_library()
    if source.kind == "hashslot" and world.chance(0.5):
        application.change_index()
    return application


def play_backup(world):
    """Back up, and then restore into an empty target, or over a mistake in the source."""
    kind = world.random.choice(("hashslot", "redis", "redis8", "valkey", "cluster"))
    options = ("--rename-command", "REPLCONF", "") if kind not in ("cluster", "hashslot") and world.chance(0.3) else ()
    world.note(f"backup of {kind}" + (" without REPLCONF" if options else ""))
    source = Cluster(world, has_replicas=world.chance(0.5)) if kind == "cluster" else Standalone(world, kind, *options)
    application, backup = _fill(world, source), world.directory / "backup"
    is_undone = world.chance(0.4)
    for number in range(0 if is_undone else 40):
        application.set(b"bulk:%d" % number, world.random.randbytes(300_000))
    application.set(b"code", b"good", expire_ms := model.now_ms() + 2500)
    expected, command = application.data, world.start("backup", source.address, backup)
    if source.can_fail_over and world.chance(0.5):
        world.note("failover during the backup", is_fault=True)
        source.fail_over()
    model.require_success(command.wait(), world.faults)
    model.require_unharmed("the source", expected, source.primaries)
    if is_undone and command.wait() == 0 and model.now_ms() < expire_ms:
        world.note("a mistake outlives the old value")
        application.set(b"code", b"bad")
        until(lambda: model.now_ms() > expire_ms, "expired")
        status = world.run("restore", source.address, backup, "--existing", "replace", "--yes")
        model.require_success(status, ())
        model.require_equal_on_success(status, expected, source.primaries)
    else:
        _restore_into_cluster(world, backup, expected, is_complete=command.wait() == 0)


def _restore_into_cluster(world, backup, expected, *, is_complete):
    target = Cluster(world, has_replicas=False)
    restore = "restore", target.address, backup, "--yes"
    if is_complete and world.chance(0.7):
        world.note("Ctrl-C")
        command = world.start(*restore)
        until(lambda: not command.is_running or target.count_keys() > 1, "restoring", 60, interval_s=0.001)
        command.stop(signal.SIGINT)
        if world.chance(0.6):
            world.note("another restore")
            world.run(*restore, "--match", "bulk:1", "--existing", "keep")
        for judge in ("check",), ("fix", "--yes"):  # Either says that nothing is wrong with the target.
            model.require_equal_on_success(
                status := world.run(judge[0], target.address, *judge[1:]), expected, target.primaries
            )
        if status == 0:
            return
    status = world.run(*restore)
    model.require_success(status, () if is_complete else world.faults)
    model.require_equal_on_success(status, expected, target.primaries)


def play_server_directory(world):
    """Restore the directory of a standalone server that has an AOF with timestamps."""
    kind = world.random.choice(("hashslot", "redis", "redis8", "valkey"))
    world.note(f"directory of {kind}")
    source = Standalone(world, kind, "--appendonly", "yes", "--appendfsync", "always", "--aof-timestamp-enabled", "yes")
    application, server, options = _fill(world, source), source.primaries[0], ()
    expected = application.data
    if world.chance(0.5):
        world.note("--until")
        options = "--until", pass_second()
        source.send_to_all("FLUSHALL")
    elif world.chance(0.6):
        world.note("AOF is turned off", is_fault=True)
        server.client.config_set("appendonly", "no")
        application.write(20)
        server.client.save()
        expected = application.data
    server.kill()
    target = Standalone(world, "hashslot")
    status = world.run("restore", target.address, server.directory, *options, "--yes")
    model.require_equal_on_success(status, expected, target.primaries)
    model.require_success(status, world.faults)
