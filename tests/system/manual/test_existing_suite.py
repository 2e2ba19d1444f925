"""With each setup of docs/existing-suite.md, the gate finds a planted bug. `test_pages.py` runs the page's main example."""

import os
import re
import subprocess
import sys

import pytest

from tests.support.manual import SavedFile, blocks, list_steps, read_page
from tests.support.processes.environments import ensure_python_environment, is_installed

pytestmark = pytest.mark.real

PAGE = "docs/existing-suite.md"
FRAMEWORKS = ("django>=5.2", "pytest-django", "fastapi", "httpx", "uvicorn")
DOUBLE_WRITE = "A write took effect twice"
LOST_TTL = "was left without the TTL"

DJANGO_INI = """
[pytest]
hashslot_env = REDIS_URL
DJANGO_SETTINGS_MODULE = mysite.settings
python_files = test*.py
"""
DJANGO_CACHES = """
import os

CACHES = {
    "default": {
        "BACKEND": "django.core.cache.backends.redis.RedisCache",
        "LOCATION": os.environ.get("REDIS_URL", "redis://localhost:6379"),
    }
}
"""
TEST_CLIENT_CONFTEST = """
import pytest
from fastapi.testclient import TestClient

from main import app

@pytest.fixture
def http():
    with TestClient(app) as client:
        yield client
"""
SUBPROCESS_CONFTEST = """
import socket
import subprocess
import sys

import httpx
import pytest

@pytest.fixture(scope="session")
def server_url(redis_node_proc):
    with socket.create_server(("127.0.0.1", 0)) as listener:
        command = [sys.executable, "-m", "uvicorn", "main:app", "--fd", str(listener.fileno())]
        with subprocess.Popen(command, pass_fds=[listener.fileno()]) as server:
            yield f"http://127.0.0.1:{listener.getsockname()[1]}"
            server.terminate()

@pytest.fixture
def http(server_url):
    with httpx.Client(base_url=server_url, timeout=60) as client:
        yield client
"""
DJANGO_URLS = """
from django.core.cache import cache
from django.http import HttpResponse
from django.urls import path

def visit(request):
    cache.add("visits", 0)
    return HttpResponse(str(cache.incr("visits")))

urlpatterns = [path("visit", visit)]
"""
DJANGO_TEST = """
import os

from django.test import TestCase

class VisitTest(TestCase):
    def test_visit(self):
        self.assertIn("REDIS_URL", os.environ)
        self.assertContains(self.client.post("/visit"), "1")
"""
FASTAPI_APP = """
import os
from contextlib import asynccontextmanager

from fastapi import FastAPI
from redis.asyncio import Redis

@asynccontextmanager
async def lifespan(app):
    async with Redis.from_url(os.environ["REDIS_URL"]) as app.state.redis:
        yield

app = FastAPI(lifespan=lifespan)

@app.post("/login")
async def log_in():
    await app.state.redis.set("session", "ann")
    await app.state.redis.expire("session", 600)
"""
HTTP_TEST = """
def test_login(http):
    assert http.post("/login").status_code == 200
"""
CLUSTER_APP = """
def count_visit():
    return get_client().incr("visits")
"""
CLUSTER_TEST = """
from visits import count_visit

def test_visit():
    assert count_visit() == 1
"""
WALLET_TEST = """
from wallet import pay

def test_pay(redis_node):
    pay(redis_node, "order-1", 30)
    assert redis_node.get("balance") == b"-30"
"""


def list_examples(heading):
    """Return the code blocks in the page's section `heading`."""
    section = read_page(PAGE).partition(f"\n## {heading}\n")[2].partition("\n## ")[0]
    return re.findall(r"^```\w+\n(.*?)^```$", section, re.M | re.S)


def run_python(directory, *arguments, status=0):
    """Run Python in `directory`, check its exit status, and return its output."""
    done = subprocess.run([sys.executable, *arguments], cwd=directory, capture_output=True, text=True, check=False)
    output = done.stdout + done.stderr
    assert done.returncode == status, output
    return output


def assert_gate_finds(directory, warning):
    output = run_python(directory, "-m", "pytest", "--hashslot-gate", status=1)
    assert warning in output and "1 failed, 1 passed" in output, output


@pytest.fixture
def frameworks(monkeypatch):
    """Let subprocesses import the web frameworks."""
    if not (os.environ.get("CI") or os.environ.get("HASHSLOT_APPS") or is_installed("python", FRAMEWORKS)):
        pytest.skip("the web frameworks are not installed yet: HASHSLOT_APPS=all does that")
    libraries = next(ensure_python_environment(FRAMEWORKS).parents[1].glob("lib/*/site-packages"))
    monkeypatch.setenv("PYTHONPATH", str(libraries))
    monkeypatch.delenv("REDIS_URL", raising=False)


@pytest.mark.usefixtures("frameworks")
def test_gate_finds_the_double_write_of_a_django_project(tmp_path):
    run_python(tmp_path, "-m", "django", "startproject", "mysite", ".")
    (tmp_path / "pytest.ini").write_text(DJANGO_INI)
    (tmp_path / "mysite/urls.py").write_text(DJANGO_URLS)
    (tmp_path / "mysite/tests.py").write_text(DJANGO_TEST)
    with (tmp_path / "mysite/settings.py").open("a") as settings:
        settings.write(DJANGO_CACHES)
    assert_gate_finds(tmp_path, DOUBLE_WRITE)


@pytest.mark.usefixtures("frameworks")
@pytest.mark.parametrize("conftest", [TEST_CLIENT_CONFTEST, SUBPROCESS_CONFTEST], ids=["in process", "subprocess"])
def test_gate_finds_the_lost_ttl_of_a_web_application(tmp_path, conftest):
    (tmp_path / "pytest.ini").write_text(next(blocks(PAGE, "ini")))
    (tmp_path / "conftest.py").write_text(conftest)
    (tmp_path / "main.py").write_text(FASTAPI_APP)
    (tmp_path / "test_login.py").write_text(HTTP_TEST)
    assert_gate_finds(tmp_path, LOST_TTL)


def test_gate_finds_the_double_write_of_a_cluster_client(tmp_path):
    conftest, client = list_examples("A cluster client")
    (tmp_path / "conftest.py").write_text(conftest)
    (tmp_path / "visits.py").write_text(client + CLUSTER_APP)
    (tmp_path / "test_visits.py").write_text(CLUSTER_TEST)
    assert_gate_finds(tmp_path, DOUBLE_WRITE)


def test_gate_passes_with_the_fix_of_the_double_write(tmp_path):
    files = {step.name: step.text for step in list_steps("docs/exploring.md") if isinstance(step, SavedFile)}
    (tmp_path / "wallet.py").write_text(files["wallet.py"])
    (tmp_path / "test_wallet.py").write_text(WALLET_TEST)
    assert "(100 %)" in run_python(tmp_path, "-m", "pytest", "--hashslot-gate")
