"""The responses that an exploration observes."""

import asyncio

from hashslot.testing.exploration import responses


class AsyncResponse:
    status = None

    async def start(self, status):
        await asyncio.sleep(0)
        self.status = status


def test_status_is_read_after_an_asynchronous_method_has_set_it(monkeypatch):
    monkeypatch.setattr(responses, "_HOOKS", [responses._ResponseHook(__name__, "AsyncResponse", "start", "status")])
    are_errors = []
    with responses.observe_responses(are_errors.append):
        for status in (200, 503):
            asyncio.run(AsyncResponse().start(status))
    assert are_errors == [False, True]
