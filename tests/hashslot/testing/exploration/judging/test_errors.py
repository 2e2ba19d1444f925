"""Which exceptions a fault explains, and which one a report shows."""

import asyncio

import coredis.exceptions
import pytest
import redis
import valkey

from hashslot.testing.exploration.faults import Fault
from hashslot.testing.exploration.judging.errors import is_explained
from hashslot.testing.exploration.runs import describe_error

LOST = redis.ConnectionError("lost")


class CacheError(Exception):
    pass


class Hang(BaseException):
    pass


def link(error, *, cause=None, context=None):
    error.__cause__, error.__context__ = cause, context
    return error


def explains(fault, error, allow=()):
    return all(is_explained(causes, [fault], allow) for causes in describe_error(error).chains)


@pytest.mark.parametrize(
    "error",
    [
        LOST,
        redis.TimeoutError(),
        redis.exceptions.ClusterDownError("down"),
        valkey.ConnectionError(),
        coredis.exceptions.ConnectionError(),
        ConnectionResetError(),
        OSError(),
        link(CacheError(), context=LOST),
        link(KeyError(), cause=LOST),
        link(redis.ConnectionError(), context=KeyError()),
        ExceptionGroup("", [LOST, ExceptionGroup("", [link(CacheError(), cause=LOST)])]),
        link(CacheError(), cause=ExceptionGroup("", [LOST])),
    ],
    ids=repr,
)
def test_connection_error_is_explained_however_it_is_wrapped(error):
    assert explains(Fault.CLOSED, error)


@pytest.mark.parametrize(
    ("error", "shown"),
    [
        (CacheError(), "CacheError"),
        (FileNotFoundError(), "FileNotFoundError"),
        (redis.exceptions.NoScriptError(), "NoScriptError"),
        (redis.exceptions.MaxConnectionsError(), "MaxConnectionsError"),
        (link(UnboundLocalError(), context=LOST), "UnboundLocalError"),
        (link(AssertionError(), context=LOST), "AssertionError"),
        (link(redis.ConnectionError(), context=AssertionError()), "AssertionError"),
        (link(Hang(), context=LOST), "Hang"),
        (link(redis.ConnectionError(), context=Hang()), "Hang"),
        (ExceptionGroup("", [LOST, ValueError()]), "ValueError"),
        (BaseExceptionGroup("", [LOST, Hang()]), "Hang"),
    ],
    ids=repr,
)
def test_other_error_is_a_finding_and_is_the_one_shown(error, shown):
    assert not explains(Fault.DOWNTIME, error) and describe_error(error).kind == shown


def test_timeout_of_the_code_is_explained_only_by_a_fault_that_takes_time():
    error = link(TimeoutError(), cause=asyncio.CancelledError())
    assert explains(Fault.LATE_REPLY, error) and not explains(Fault.LOST_REPLY, error)


def test_allowed_error_is_explained_but_a_hang_never_is():
    assert explains(Fault.CLOSED, CacheError(), (CacheError,)) and not explains(Fault.CLOSED, Hang(), (BaseException,))


def test_error_that_is_its_own_cause_is_described():
    error = CacheError()
    assert describe_error(link(error, cause=link(CacheError(), cause=error))).kind == "CacheError"
