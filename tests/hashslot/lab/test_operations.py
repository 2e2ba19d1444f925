"""The lab runs the operations of `hashslot cluster` in a thread."""

import asyncio
import threading

import pytest

from hashslot.admin.moves.classic_move import OpenSlotsError
from hashslot.admin.remote.connection import AdminError
from hashslot.formats.host_port import HostPort
from hashslot.lab.operations import run_operation
from hashslot.lab.own_nodes import ActionError
from tests.support.processes.polling import until


def test_operation_is_confirmed_and_prints_nothing(capsys):
    def operation(reporter):
        reporter.report("a plan")
        return reporter.confirm()

    assert asyncio.run(run_operation(operation, is_disposable=True)) is True
    assert capsys.readouterr() == ("", "")


def test_failure_becomes_the_error_of_the_action():
    def operation(reporter):
        raise AdminError("the cluster is not healthy")

    with pytest.raises(ActionError, match="not healthy"):
        asyncio.run(run_operation(operation, is_disposable=True))


@pytest.mark.parametrize("is_disposable", [False, True])
def test_repair_is_advised_only_for_a_cluster_that_stays(is_disposable):
    def operation(reporter):
        raise OpenSlotsError("the target is full", [7], HostPort("127.0.0.1", 1))

    with pytest.raises(ActionError, match="the target is full") as raised:
        asyncio.run(run_operation(operation, is_disposable=is_disposable))
    assert ("cluster fix" in str(raised.value)) != is_disposable


@pytest.mark.real
def test_cancelled_move_on_an_existing_cluster_finishes_its_step():
    has_begun, has_finished = threading.Event(), threading.Event()

    def operation(reporter):
        with reporter.track_moves(1, 0):
            has_begun.set()
            until(lambda: reporter.interrupt.stop_requested, "asked to stop")
            has_finished.set()

    async def cancel():
        task = asyncio.create_task(run_operation(operation, is_disposable=False))
        await asyncio.to_thread(has_begun.wait)
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)
        return task.cancelled() and has_finished.is_set()

    assert asyncio.run(cancel())
