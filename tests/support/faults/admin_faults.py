"""Faults for the middle of a `hashslot cluster` command that runs in the test process."""

from tests.support.admin_tool import run
from tests.support.patience import scale_timeout
from tests.support.processes.polling import until
from tests.support.processes.server_run import client_of


def execute(port, *request):
    with client_of(port) as client:
        return client.execute_command(*request)


def kill(node):
    node.process.kill()
    node.process.wait(scale_timeout(20))


def inject(monkeypatch, owner, name, fault):
    """Run `fault` once, after the next call of the function `name` of `owner`."""
    original = getattr(owner, name)

    def call(*arguments):
        monkeypatch.setattr(owner, name, original)
        result = original(*arguments)
        fault()
        return result

    monkeypatch.setattr(owner, name, call)


def interrupt():
    raise KeyboardInterrupt


def discard_first_half(claimant):
    """Let `claimant` take the slots 0-8191 without their keys, and wait until their owner has saved those."""
    with client_of(claimant) as client:
        claim = client.pipeline(transaction=False)
        for request in (("DELSLOTSRANGE", 0, 8191), ("ADDSLOTSRANGE", 0, 8191), ("BUMPEPOCH",)):
            claim.execute_command("CLUSTER", *request)
        claim.execute()
    until(lambda: "saved in" in run("list-discarded", claimant).output, "saved")
