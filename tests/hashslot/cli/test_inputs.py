"""Each part of an address, and each kind of file, takes effect in every command, gives a warning or is refused.

The arguments come from the commands' declarations. A new one that takes free text needs a row in one of the tables.
"""

import os
import re
import shutil
import signal
import socket
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

import click
import pytest
import redis
from click.testing import CliRunner
from redis.backoff import NoBackoff
from redis.retry import Retry

import hashslot
from hashslot.cli.console.arguments import OPTIONS
from hashslot.cli.main import main
from hashslot.client.options import TLS_FILE_OPTIONS
from hashslot.formats.option_types import ADDRESS, COUNTS, Duration
from tests.support.processes.polling import until
from tests.support.processes.ports import find_free_port_range
from tests.support.processes.up import COMMAND

pytestmark = pytest.mark.real


def list_commands(command=main, path=()):
    yield " ".join(path), command
    if isinstance(command, click.Group):
        context = click.Context(command)
        for name in command.list_commands(context):
            yield from list_commands(command.get_command(context, name), (*path, name))


def list_text_arguments():
    """Yield "COMMAND:ARGUMENT" for everything that could take an address or a file."""
    closed_types = (click.Choice, click.types.IntParamType, click.types.FloatParamType, click.types.BoolParamType, Duration)
    for path, command in list_commands():
        for param in command.params:
            if param.name in TLS_FILE_OPTIONS:  # One decorator declares and handles these for all commands.
                yield f"cluster info:{param.name}"
            elif not isinstance(param.type, closed_types) and param.type is not COUNTS:
                yield f"{path}:{param.name}"
    for rows in OPTIONS.values():
        yield from (f"cli:{attribute}" for _, attribute, parse, _ in rows if parse is str)


# Addresses ------------------------------------------------------------------------------------------------------------

URL_SPELLINGS = {"address": "{url}", "node": "{url}", "node=w": "{url}=2"}
"""By the name of an argument's type."""
REQUIRED_VALUES = {"address": "{port}", "node": "{port}", "directory": "new", "path": ".", "text": "PING", "time": "5s"}
REQUIRED_OPTIONS = {
    "cluster reshard": "--slots 1",
    "cluster create": "--allow-few",
    "cluster undo": "--since 2m --until 1m",
    "lab": "--json",
    "scale": "--shards 1",
}
LOCAL_COMMANDS = ("down", "logs", "restart", "scale", "status")
"""Their address chooses among the user's own servers. Only `status` logs in, which test_running.py covers."""
WRITING_COMMANDS = ("cli:cluster", "cluster call:", "cluster restore:", "cluster undo:", "lab:", "verify:")


def build_command_line(path, command, chosen):
    words = [path, REQUIRED_OPTIONS.get(path, "")]
    for param in command.params:
        if param is chosen or (param.required and param.opts[0] not in words[1]):
            if isinstance(param, click.Option):
                words.append(param.opts[0])
            words.append((URL_SPELLINGS if param is chosen else REQUIRED_VALUES)[param.type.name])
    return " ".join(words)


ADDRESSES = {
    f"{path}:{param.name}": build_command_line(path, command, param)
    for path, command in list_commands()
    for param in command.params
    if param.type.name in URL_SPELLINGS
} | {
    "plan:sources": "plan {url}",
    "cli:address": "cli {url} PING",
    "cli:url": "cli -u {url} PING",
    "cli:cluster": "cli --cluster call {url} PING",
}


def run_against_listener(template, url):
    """Run a command against a port that refuses every request. Return its output, and the arguments that arrived."""
    received = []
    with socket.create_server(("127.0.0.1", 0)) as listener, ThreadPoolExecutor(1) as pool:

        def refuse_all():
            while True:
                with listener.accept()[0] as peer:
                    if (data := peer.recv(1000)) == b"end":
                        return
                    received.extend(data.decode().split("\r\n")[2::2])
                    peer.sendall(b"-WRONGPASS invalid username-password pair\r\n")

        pool.submit(refuse_all)
        port = listener.getsockname()[1]
        words = template.format(url=url.format(f"127.0.0.1:{port}"), port=port).split()
        try:
            if words[0] == "cli":
                process = subprocess.run([*COMMAND, *words], capture_output=True, text=True, timeout=60, check=False)
                assert process.returncode
                return process.stderr, received
            result = CliRunner().invoke(main, words, catch_exceptions=False)
            assert result.exit_code or words[0] == "down"  # It succeeds if nothing runs there.
            return result.output, received
        finally:
            with socket.create_connection(("127.0.0.1", port)) as last:
                last.sendall(b"end")


@pytest.fixture(autouse=True)
def _own_directories(tmp_path, monkeypatch):
    monkeypatch.setenv("HASHSLOT_RUN_DIR", str(tmp_path / "run"))
    monkeypatch.chdir(tmp_path)


@pytest.mark.parametrize("name", ADDRESSES)
def test_each_part_of_a_url_reaches_the_server_gives_a_warning_or_is_refused_before_connecting(name):
    is_local = name.startswith(LOCAL_COMMANDS)
    for url in ("redis://{}/3", "redis://{}?db=3", "redis://{}?Database=3"):
        output, received = run_against_listener(ADDRESSES[name], url)
        if name.startswith(WRITING_COMMANDS):
            assert not received and "cannot be limited to database 3" in output, output
        elif name.startswith("cli:"):
            assert received[:2] == ["SELECT", "3"] and "no effect" not in output, output
        else:
            assert (received or is_local) and "database 3 has no effect" in output, output
    for url in ("redis://:secret@{}?protocol=3&ssl=false", "redis://{}?password=a&secret", "redis://:a@{}#secret"):
        output, received = run_against_listener(ADDRESSES[name], url)
        assert (received or is_local) and "the URL has no effect" in output and "secret" not in output, output
    for url in ("redis://:secret@{}?ssl=true", "redis://:secret@{}/name"):
        output, received = run_against_listener(ADDRESSES[name], url)
        assert not received and "the URL" in output and "secret" not in output, output
    if not is_local:
        for url in ("redis://ann:s%40@{}/0", "redis://{}?username=ann&password=s%40"):
            output, received = run_against_listener(ADDRESSES[name], url)
            assert received[:3] == ["AUTH", "ann", "s@"], output


@pytest.fixture(scope="module")
def encrypted():
    with hashslot.Cluster(nodes=1, tls=True, tls_auth_clients="yes") as cluster:
        yield cluster


@pytest.mark.parametrize("template", ["cluster info {}", "cli {} PING", "cli --cluster call {} PING"])
def test_tls_parameters_of_a_url_take_effect(encrypted, template):
    without_authority = re.sub(r"ssl_ca_certs=[^&]*&", "", encrypted.url)
    for url, status in ((encrypted.url, 0), (without_authority, 1), (without_authority.replace("=required", "=none"), 0)):
        assert subprocess.run([*COMMAND, *template.format(url).split()], timeout=60, check=False).returncode == status


def test_call_on_all_nodes_refuses_to_select_a_database():
    output, received = run_against_listener("cli -n 3 --cluster call {url} FLUSHDB", "redis://{}")
    assert "database 3" in output and not received


@pytest.fixture(scope="module")
def without_client_certificates():
    with hashslot.Cluster(nodes=1, tls=True, tls_auth_clients="no") as cluster:
        yield cluster


@pytest.mark.parametrize(
    ("template", "warning"),
    [
        ("cli --key file {} PING", "Pass --cert too"),
        ("cluster info --key file {}", "Pass --cert too"),
        ("cli --cacertdir file {} PING", "is not a directory"),
        ("cluster info --cacertdir file {}", "is not a directory"),
        ("cli -n 3 --cluster info {}", "database 3"),
        ("cluster backup {}&db=3 backup", "database 3"),
    ],
)
def test_command_succeeds_with_one_warning_about_an_option_without_effect(without_client_certificates, template, warning):
    Path("file").touch()
    url = f"rediss://127.0.0.1:{without_client_certificates.port}?ssl_ca_certs="
    url += dict(ADDRESS(without_client_certificates.url).tls_files)["cacert"]
    process = subprocess.run(
        [*COMMAND, *template.format(url).split()], capture_output=True, text=True, timeout=60, check=True
    )
    assert process.stderr.count(warning) == 1 and warning not in process.stdout


def test_snapshot_has_all_databases_although_the_url_names_one():
    with hashslot.Server() as server, server.get_client() as client:
        client.set("stored", 1)
        command = [*COMMAND, "cli", f"redis://127.0.0.1:{server.port}/3", "--rdb", "-"]
        process = subprocess.run(command, capture_output=True, timeout=60, check=True)
    assert b"stored" in process.stdout and b"database 3 has no effect" in process.stderr


# Files ----------------------------------------------------------------------------------------------------------------


class FileUse(NamedTuple):
    """A command with `{}` in place of `file`, and the text that shows that it has used the file.

    The text is in the command's output, in a file named out.*, or in the reply of the server on $PORT to `request`.
    """

    command: str
    file: str
    effect: str
    request: str = ""


SETTING = ("redis.conf", "4321", "CONFIG GET timeout")
USER = ("users.acl", "ann", "ACL USERS")
TARGET = ("target.conf", "4321", "CONFIG GET timeout")
NODE = "node --port $PORT"
UP = "up --nodes 1 --port $PORT"
STARTED = "up --nodes 1 --port $PORT --dir data --detach > /dev/null; hashslot "
LAB = "lab --json --nodes 1 --port $PORT"
EXPERIMENT = "experiment steady shards=1 replicas=0 rate=100 warmup=100ms lasts=500ms after=500ms"
TLS = "--tls --cacert cacert --cert cert --key key"
FILES = {
    "node:arguments": [
        FileUse("node {} --port $PORT", *SETTING),
        FileUse(NODE + " --include {}", *SETTING),
        FileUse(NODE + " --aclfile {}", *USER),
        FileUse(NODE + " --target {}", *TARGET),
    ],
    "up:options": [
        FileUse(UP + " --include {}", *SETTING),
        FileUse(UP + " --detach --include {}", *SETTING),
        FileUse(UP + " --aclfile {}", *USER),
        FileUse(UP + " --target {}", *TARGET),
    ],
    "up:settings": [FileUse(UP + " --setting include={}", *SETTING)],
    "restart:settings": [FileUse(STARTED + "restart --dir data --yes --setting include={}", *SETTING)],
    "lab:settings": [FileUse(LAB + " --setting include={}", *SETTING)],
    "verify:settings": [FileUse("verify --setting include={}", "invalid.conf", "no-such-setting")],
    "aof check:path": [
        FileUse("aof check {}", "aof/a.1.incr.aof", "valid, 1 requests"),
        FileUse("aof check {}", "aof/a.manifest", "valid, 1 requests"),
    ],
    "rdb check:file": [FileUse("rdb check {}", "dump.rdb", "1 key")],
    "rdb info:file": [FileUse("rdb info {}", "dump.rdb", "string")],
    "rdb json:file": [FileUse("rdb json {}", "dump.rdb", "stored")],
    "cluster restore:paths": [FileUse("cluster restore $URL {} --existing replace --yes", "dump.rdb", "at least 1.")],
    "plan:sources": [FileUse("plan {}", "monitor.log", "logged"), FileUse("plan {}", "aof/a.manifest", "appended")],
    "plan:target": [FileUse("plan monitor.log --target {}", "target.conf", "Do without SET")],
    "lab:entry": [FileUse(LAB + " {}", "monitor.log", "logged", "KEYS *")],
    "lab:load": [
        FileUse(LAB + " --load file={}", "monitor.log", "logged", "KEYS *"),
        FileUse(LAB + " --load reads=0,keys={}", "monitor.log", "logged", "KEYS *"),
        FileUse(LAB + " --load file=monitor.log,rdb={}", "dump.rdb", "stored", "KEYS *"),
    ],
    "lab:recording": [FileUse("lab --json --replay {}", "frames.jsonl", "4321")],
    "simulate:scenario": [FileUse("simulate {}", "scenario.toml", "Is it read?")],
    "simulate:assignments": [FileUse("simulate hot-key keys={} --seeds 2 --jobs 2", "monitor.log", "busiest")],
    "experiment:scenario": [FileUse("experiment {} --show", "scenario.toml", "Is it read?")],
    "experiment:assignments": [FileUse(EXPERIMENT + " keys={}", "monitor.log", "p99")],
    "experiment:settings": [FileUse(EXPERIMENT + " --setting include={}", "invalid.conf", "no-such-setting")],
    "cli:script": [FileUse("cli $URL --eval {}", "script.lua", "4321")],
    **{
        f"cli:{name}": [FileUse(f"cli {TLS} --{name} {{}} $TLS_PORT PING", name, "PONG")]
        for name in ("cacert", "cert", "key")
    },
    **{
        f"cluster info:{name}": [FileUse(f"cluster info {TLS} --{name} {{}} $TLS_PORT", name, "16,384")]
        for name in ("cacert", "cert", "key")
    },
}
OUTPUTS = {
    "cli:rdb": FileUse("cli $URL --rdb {}", "out.rdb", "stored"),
    "lab:record": FileUse("lab $URL --record {}", "out.jsonl", '"nodes"'),
    "plan:page": FileUse("plan monitor.log -o {}", "out.html", "<html"),
    "simulate:files": FileUse("simulate scenario.toml -o {}", "out.csv", "seed,"),
    "experiment:files": FileUse(EXPERIMENT + " -o {}", "out.csv", "seed,"),
    "experiment:record": FileUse(EXPERIMENT + " --record {}", "out.jsonl", '"nodes"'),
}
DIRECTORIES = {
    "up:directory": FileUse(UP + " --dir {}", "data", "/data/", "CONFIG GET dir"),
    "cluster backup:directory": FileUse("cluster backup $URL {} && ls data", "data", "manifest.json"),
    "status:directory": FileUse(STARTED + "status --dir {}", "data", "healthy"),
    "logs:directory": FileUse(STARTED + "logs --dir {}", "data", "Ready to accept"),
    "scale:directory": FileUse(STARTED + "scale --dir {} --shards 2 --dry-run", "data", "A new shard"),
    "restart:directory": FileUse(STARTED + "restart --dir {} --dry-run", "data", "has no replica"),
    "down:directory": FileUse(STARTED + "down --dir {} && ! hashslot status $PORT", "data", "Stopped"),
    "cluster check:local_directory": FileUse(STARTED + "cluster check --dir {}", "data", "16,384"),
    "cluster history:paths": FileUse(STARTED + "cluster history {}", "data", "No write matches"),
    "cluster undo:paths": FileUse(
        STARTED + "cli $PORT BLPOP empty 3; hashslot cluster undo $PORT {} --since 2s --until 1s", "data", "Selected writes"
    ),
    "cli:directory": FileUse(STARTED + "cli --dir {} PING", "data", "PONG"),
    "cli:cacertdir": FileUse("cli --tls --cert cert --key key --cacertdir {} $TLS_PORT PING", "trusted", "PONG"),
    "cluster info:cacertdir": FileUse(
        "cluster info --tls --cert cert --key key --cacertdir {} $TLS_PORT", "trusted", "16,384"
    ),
}
OTHER_TEXT = re.compile(
    r".*:(password|user|tags|names|figure|max_bytes)|cluster call:words|cluster reshard:ranges|plan:accept|verify:faults"
    r"|cluster restore:(patterns|prefixes|until)|cluster (history|undo):(patterns|commands|arguments|since|until)"
    r"|cluster (?!check:).*:local_directory"  # All subcommands share the option of `check`.
    r"|up:bind|lab:page|cli:(host|socket_path|sni|name|stdin_tag|pattern|element_delimiter|reply_delimiter)"
)
"""The arguments that are neither a URL nor a file to read or write."""
TEXT_FILES = {
    "redis.conf": "timeout 4321\n",
    "invalid.conf": "no-such-setting 1\n",
    "users.acl": "user ann on nopass\n",
    "target.conf": "setting timeout 4321\nunavailable SET\n",
    "aof/a.manifest": "file a.1.incr.aof seq 1 type i\n",
    "aof/a.1.incr.aof": "*3\r\n$3\r\nSET\r\n$8\r\nappended\r\n$1\r\n1\r\n",
    "monitor.log": '1700000000.000000 [0 127.0.0.1:5000] "SET" "logged" "1"\n',
    "frames.jsonl": '{"t": 0.4321, "nodes": [], "slots": []}\n',
    "scenario.toml": 'question = "Is it read?"\nlasts = "1s"\n',
    "script.lua": "return 4321\n",
}


def test_every_argument_that_takes_text_is_in_a_table():
    known = {*ADDRESSES, *FILES, *OUTPUTS, *DIRECTORIES}
    assert {name for name in list_text_arguments() if not OTHER_TEXT.fullmatch(name)} == known - {"cli:address"}


@pytest.fixture(scope="module")
def snapshot(encrypted):
    with encrypted.get_client() as client:
        client.set("stored", 1)
    return subprocess.run([*COMMAND, "cli", encrypted.url, "--rdb", "-"], capture_output=True, timeout=60, check=True).stdout


@pytest.fixture
def _files(encrypted, snapshot, monkeypatch):
    for name in ("aof", "data", "trusted", "links", "empty"):
        Path(name).mkdir()
    for name, text in TEXT_FILES.items():
        Path(name).write_bytes(text.encode())
    Path("dump.rdb").write_bytes(snapshot)
    for name, path in ADDRESS(encrypted.url).tls_files:
        Path(name).write_bytes(Path(path).read_bytes())
    Path("trusted/ca.pem").write_bytes(Path("cacert").read_bytes())
    subprocess.run(["openssl", "rehash", "trusted"], check=True)
    monkeypatch.setenv("URL", encrypted.url)
    monkeypatch.setenv("TLS_PORT", str(encrypted.port))


@contextmanager
def start_in_shell(line, port):
    script = f'hashslot() {{ "$0" -m hashslot "$@"; }}; trap : TERM; PORT={port}; hashslot {line}'
    with open("out.txt", "ab") as output:
        process = subprocess.Popen(
            ["bash", "-c", script, sys.executable], stdin=subprocess.DEVNULL, stdout=output, stderr=output, process_group=0
        )
    try:
        yield process
    finally:
        if process.poll() is None:
            os.killpg(process.pid, signal.SIGTERM)
        process.wait(60)
        CliRunner().invoke(main, ["down", "--port", str(port)])


def try_file(use, spelling):
    """Return "used", or the text with which the command has refused the file. Fail if it does neither."""
    port = find_free_port_range(1)
    for path in Path().glob("out.*"):
        path.unlink()
    shutil.rmtree("data")
    Path("data").mkdir()

    def find_outcome():
        status = process.poll()
        text = "".join(path.read_text(errors="replace") for path in Path().glob("out.*"))
        assert "Traceback" not in text, text
        evidence = "" if use.request else text
        with (
            suppress(redis.RedisError),
            redis.Redis("127.0.0.1", port, retry=Retry(NoBackoff(), 0), socket_timeout=20) as client,
        ):
            evidence += str(client.execute_command(*use.request.split())) if use.request else ""
        if use.effect in evidence:
            return "used"
        return status and text

    with start_in_shell(use.command.format(spelling), port) as process:
        return until(find_outcome, f"{spelling} used or refused", 60)


def check_spellings(use, others):
    """Check that `use` works through a link, and that it uses or refuses each of the `others`."""
    link = Path("links", Path(use.file).name)
    link.symlink_to(Path(use.file).absolute())
    assert try_file(use, link) == "used"
    for spelling in others:
        try_file(use, spelling)


@pytest.mark.usefixtures("_files")
@pytest.mark.parametrize("use", [use for uses in FILES.values() for use in uses], ids=lambda use: use.command)
def test_input_file_is_used_or_refused(use):
    check_spellings(use, [f"<(cat {use.file})", f"/dev/stdin < {use.file}", f"- < {use.file}", "./empty"])


@pytest.mark.usefixtures("_files")
@pytest.mark.parametrize("use", OUTPUTS.values(), ids=list(OUTPUTS))
def test_output_file_is_written_or_refused(use):
    check_spellings(use, [f">(cat > {use.file})", "/dev/stdout", "./empty"])


@pytest.mark.usefixtures("_files")
@pytest.mark.parametrize("use", DIRECTORIES.values(), ids=list(DIRECTORIES))
def test_directory_is_used_or_refused(use):
    check_spellings(use, ["<(cat redis.conf)", "/dev/stdin < redis.conf"])
