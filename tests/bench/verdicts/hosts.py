"""The ways in which a test reaches an application. In the templates, `$function` is the application's function."""

from dataclasses import dataclass

FRAMEWORKS = ("django==6.1.4", "fastapi==0.172.0", "httpx==0.29.0")


@dataclass(frozen=True)
class Host:
    """The code around an application.

    Attributes:
        fixture: The part of the test file that defines the fixture `call`.
        module: The application's `host.py`, if it has one.
    """

    fixture: str
    module: str = ""
    is_async: bool = False
    has_async_test: bool = False
    packages: tuple[str, ...] = ()


_PLAIN = Host(
    fixture="""
from functools import partial

from .application import $function


@pytest.fixture
def call():
    with connect() as client:
        yield partial($function, client)
"""
)

_ASYNCIO = Host(
    is_async=True,
    has_async_test=True,
    fixture="""
from functools import partial

from .application import $function


@pytest.fixture
async def call():
    async with connect_async() as client:
        yield partial($function, client)
""",
)

_DJANGO = Host(
    packages=FRAMEWORKS,
    module="""
from functools import cache

from django.http import HttpResponse
from django.urls import path

from .application import $function
from .connection import connect

get_client = cache(connect)


def view(request, argument):
    return HttpResponse($function(get_client(), argument))


urlpatterns = [path("<argument>", view)]
""",
    fixture="""
import django
from django.conf import settings
from django.test import Client, override_settings

from . import host

if not settings.configured:
    settings.configure(ALLOWED_HOSTS=["testserver"], SECRET_KEY="test")
    django.setup()


@pytest.fixture
def call():
    def post(argument):
        response = Client().post(f"/{argument}")
        assert response.status_code == 200
        return response.content.decode()

    with override_settings(ROOT_URLCONF=host.__name__), host.get_client():
        yield post
    host.get_client.cache_clear()
""",
)

_FASTAPI = Host(
    is_async=True,
    packages=FRAMEWORKS,
    module="""
from contextlib import asynccontextmanager

from fastapi import FastAPI

from .application import $function
from .connection import connect_async


@asynccontextmanager
async def lifespan(api):
    async with connect_async() as client:
        api.state.client = client
        yield


api = FastAPI(lifespan=lifespan)


@api.post("/{argument}")
async def endpoint(argument: str):
    return await $function(api.state.client, argument)
""",
    fixture="""
from fastapi.testclient import TestClient

from .host import api


@pytest.fixture
def call():
    def post(argument):
        response = http.post(f"/{argument}")
        assert response.status_code == 200
        return response.json()

    with TestClient(api) as http:
        yield post
""",
)

_THREAD = Host(
    module="""
import threading

from .application import $function


class Worker(threading.Thread):
    def __init__(self, client, argument):
        super().__init__()
        self.client = client
        self.argument = argument
        self.result = None

    def run(self):
        self.result = $function(self.client, self.argument)
""",
    fixture="""
from .host import Worker


@pytest.fixture
def call():
    def run_worker(argument):
        worker = Worker(client, argument)
        worker.start()
        worker.join()
        return worker.result

    with connect() as client:
        yield run_worker
""",
)

_SUBPROCESS = Host(
    module="""
from wsgiref.simple_server import make_server

from .application import $function
from .connection import connect

client = connect()


def respond(environ, start_response):
    # The server answers an exception with status 500.
    result = $function(client, environ["PATH_INFO"].removeprefix("/"))
    start_response("200 OK", [("Content-Type", "text/plain")])
    return [result.encode()]


with make_server("127.0.0.1", 0, respond) as server:
    print(server.server_port, flush=True)
    server.serve_forever()
""",
    fixture="""
import subprocess
import sys
from contextlib import closing
from http.client import HTTPConnection


@pytest.fixture(scope="module")
def port():
    with subprocess.Popen([sys.executable, "-m", f"{__package__}.host"], stdout=subprocess.PIPE) as server:
        try:
            yield int(server.stdout.readline())
        finally:
            server.terminate()


@pytest.fixture
def call(port):
    def post(argument):
        with closing(HTTPConnection("127.0.0.1", port)) as http:
            http.request("POST", f"/{argument}")
            response = http.getresponse()
            text = response.read().decode()
        assert response.status == 200
        return text

    return post
""",
)

_FORK = Host(
    module="""
import multiprocessing

from .application import $function
from .connection import connect


def run_worker(argument, results):
    with connect() as client:
        results.put($function(client, argument))


def start_worker(argument):
    context = multiprocessing.get_context("fork")
    results = context.SimpleQueue()
    worker = context.Process(target=run_worker, args=(argument, results))
    worker.start()
    return worker, results
""",
    fixture="""
from .host import start_worker


@pytest.fixture
def call():
    def run_worker(argument):
        worker, results = start_worker(argument)
        worker.join()
        assert worker.exitcode == 0
        return results.get()

    return run_worker
""",
)

HOSTS = {
    "plain": _PLAIN,
    "asyncio": _ASYNCIO,
    "django": _DJANGO,
    "fastapi": _FASTAPI,
    "thread": _THREAD,
    "subprocess": _SUBPROCESS,
    "fork": _FORK,
}
