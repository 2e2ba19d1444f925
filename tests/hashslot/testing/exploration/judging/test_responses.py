"""The responses that an exploration observes."""

import asyncio
import sys

from hashslot.testing.exploration.judging import responses


class AsyncResponse:
    status = None

    async def start(self, status):
        await asyncio.sleep(0)
        self.status = status


def test_status_is_read_after_an_asynchronous_method_has_set_it(monkeypatch):
    monkeypatch.setattr(responses, "_HOOKS", [responses._ResponseHook(__name__, "AsyncResponse", "start", "status")])
    statuses = []
    with responses.observe_responses(statuses.append):
        for status in (200, 503):
            asyncio.run(AsyncResponse().start(status))
    assert statuses == [0, 503]


def test_client_that_the_test_does_not_use_is_not_imported(monkeypatch):
    monkeypatch.delitem(sys.modules, "click.testing", raising=False)
    with responses.observe_responses(print):
        assert "click.testing" not in sys.modules
