"""A Docker engine for the container tests: the one already running, or a private one for the duration of the tests.

Build machines may have the Docker client but no engine and no access to an image registry. The tests then start
Debian's `dockerd` with its own directories and socket, and build the base image named in deploy/Dockerfile from the
machine's Debian mirror and conda-forge. Machine-specific settings (mirror, certificates, pip index) are read at run time
and never stored here. An engine that is already running is used as it is, and its existing images are never replaced.
"""

import hashlib
import os
import re
import shutil
import ssl
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import docker
from docker.errors import DockerException, ImageNotFound

from tests.support.containers.cgroups import CGROUP_ROOT, enable_nesting
from tests.support.containers.documented_commands import page_commands
from tests.support.patience import scale_timeout
from tests.support.processes.polling import GiveUp, until
from tests.support.tools import ROOT

DOCKERFILE = ROOT / "deploy" / "Dockerfile"
PYTHON = f"python={(ROOT / '.python-version').read_text().strip()}"
"""The package of conda-forge that matches the Dockerfile's base image: Python with its headers, and no compiler."""
START_LIMIT_S = 60.0


class MissingTool(Exception):
    """A required tool is not installed. The message says what to install."""


@dataclass(frozen=True, slots=True)
class Engine:
    """A reachable Docker engine. `is_owned` is true if these tests started it, so that it holds no other images."""

    url: str
    is_owned: bool
    client: docker.DockerClient

    @property
    def variables(self) -> dict[str, str]:
        """The environment variables with which Docker's own clients use this engine."""
        # Use the classic builder everywhere, so that each image is built once. BuildKit needs buildx, which Debian lacks.
        variables = {"DOCKER_BUILDKIT": "0"}
        if self.url:
            variables["DOCKER_HOST"] = self.url
        return variables


def try_connect(url: str | None) -> docker.DockerClient | None:
    """Return a client for the engine at `url` (None: from the environment), or None if it does not respond."""
    try:
        client = docker.from_env() if url is None else docker.DockerClient(base_url=url)
    except DockerException:
        return None
    try:
        client.ping()
    except DockerException, OSError:
        client.close()
        return None
    return client


@contextmanager
def running_engine() -> Iterator[Engine]:
    """Yield the machine's engine, or a private one that stops when the context exits.

    Raises: MissingTool if there is none and none can be started; RuntimeError with the log's tail if it fails to start.
    """
    client = try_connect(None)
    if client is not None:
        yield Engine(os.environ.get("DOCKER_HOST", ""), False, client)
        client.close()
        return
    missing = [tool for tool in ("dockerd", "iptables") if shutil.which(tool) is None]
    if missing:
        raise MissingTool(f"no Docker engine, {' and '.join(missing)} not found: apt-get install docker.io iptables")
    if os.geteuid() != 0:
        raise MissingTool("no Docker engine runs here, and only root can start one: start it (systemctl start docker)")
    enable_nesting(CGROUP_ROOT)
    with (
        tempfile.TemporaryDirectory(prefix="hashslot-engine-", ignore_cleanup_errors=True) as directory,
        _dockerd(Path(directory)) as engine,
    ):
        yield engine


@contextmanager
def _dockerd(directory: Path) -> Iterator[Engine]:
    url = f"unix://{directory}/docker.sock"
    (directory / "daemon.json").write_text("{}")  # Ignore the machine's own daemon settings.
    command = ["dockerd", f"--host={url}"]
    places = {"config-file": "daemon.json", "data-root": "data", "exec-root": "exec", "pidfile": "pid"}
    command += [f"--{option}={directory / name}" for option, name in places.items()]
    if shutil.which("setpriv"):
        command = ["setpriv", "--pdeathsig", "TERM", *command]  # Stop the engine if the tests are killed.
    had_bridge = Path("/sys/class/net/docker0").exists()
    log = directory / "log"
    with log.open("wb") as output:
        process = subprocess.Popen(command, stdout=output, stderr=subprocess.STDOUT, stdin=subprocess.DEVNULL)
    try:
        client = _wait_for_engine(url, process, log)
        yield Engine(url, True, client)
        client.close()
    finally:
        process.terminate()
        try:
            process.wait(scale_timeout(30))
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait()
        if not had_bridge and shutil.which("ip"):
            subprocess.run(["ip", "link", "delete", "docker0"], check=False, capture_output=True)


def _wait_for_engine(url: str, process: subprocess.Popen[bytes], log: Path) -> docker.DockerClient:
    def connect() -> docker.DockerClient | None:
        if process.poll() is not None:
            raise GiveUp(f"exit status {process.returncode}")
        return try_connect(url)

    def read_log() -> str:
        return "\n".join(log.read_text(errors="replace").splitlines()[-15:])

    return until(connect, "reaching dockerd", START_LIMIT_S, interval_s=0.1, details=read_log)


def base_names(dockerfile: str) -> list[str]:
    """Return the images that a Dockerfile builds on, excluding its own stages."""
    stages = re.findall(r"^FROM\s+(\S+)(?:\s+AS\s+(\S+))?", dockerfile, re.MULTILINE | re.IGNORECASE)
    own = {stage for _, stage in stages if stage}
    return sorted({image for image, _ in stages} - own)


def ensure_bases(engine: Engine) -> str:
    """Make the Dockerfile's base image available, by pulling it or building it locally, and return its name."""
    (name,) = base_names(DOCKERFILE.read_text())
    try:
        engine.client.images.get(name)
        return name
    except ImageNotFound:
        pass
    if not engine.is_owned:
        try:
            engine.client.images.pull(*name.split(":"))
            return name
        except DockerException:
            pass  # No registry is reachable, so build it.
    repository, _, tag = name.partition(":")
    # Optimizing would take most of the image's build time. The other tests run the optimized engine.
    changes = [f"ENV {key}={value}" for key, value in {**pip_environment(os.environ), "CFLAGS": "-O0"}.items()]
    engine.client.api.import_image_from_file(
        str(base_archive()), repository=repository, tag=tag or "latest", changes=[*changes, 'CMD ["python3"]']
    )
    return name


def build_image(engine: Engine, mark: str = "image") -> str:
    """Build an image with the command under `mark` in the manual, and return its name. Call `ensure_bases` first."""
    command = page_commands(mark)[0]
    environment = os.environ | engine.variables
    built = subprocess.run(
        command, cwd=ROOT, env=environment, capture_output=True, text=True, timeout=scale_timeout(500), check=False
    )
    assert built.returncode == 0, built.stdout + built.stderr
    return command[command.index("-t") + 1]


def pip_environment(environ: Mapping[str, str]) -> dict[str, str]:
    """Return this machine's pip settings that also apply in a container: certificates, index and timeout, but no paths."""
    found = {"PIP_CERT": "/etc/ssl/certs/ca-certificates.crt"}
    command = [sys.executable, "-m", "pip", "config", "list"]
    listing = subprocess.run(command, capture_output=True, text=True, check=False)
    settings = dict(re.findall(r"^[^.=]+\.([a-z-]+)='(.*)'$", listing.stdout, re.MULTILINE))
    for name in ("index-url", "extra-index-url", "trusted-host", "default-timeout"):
        variable = "PIP_" + name.upper().replace("-", "_")
        words = environ.get(variable, settings.get(name, "")).split()
        words = [word for word in words if not word.startswith(("file:", "/"))]
        if words:
            found[variable] = '"' + " ".join(words) + '"'
    return found


def debian_source() -> tuple[str, str]:
    """Return the mirror and suite of this machine's Debian installation.

    Raises: MissingTool if this is not Debian.
    """
    release = dict(re.findall(r'^(\w+)="?([^"\n]*)"?$', Path("/etc/os-release").read_text(), re.MULTILINE))
    suite = release.get("VERSION_CODENAME", "")
    directory = Path("/etc/apt/sources.list.d")
    for path in [Path("/etc/apt/sources.list"), *sorted(directory.glob("*.list"))]:
        text = path.read_text() if path.exists() else ""
        match = re.search(rf"^deb\s+(?:\[[^]]*\]\s+)?(\S+)\s+{suite}\s", text, re.MULTILINE)
        if match and suite:
            return match[1], suite
    for path in sorted(directory.glob("*.sources")):
        for paragraph in re.split(r"\n\s*\n", path.read_text()):
            fields = dict(re.findall(r"^([\w-]+):\s*(.*)$", paragraph, re.MULTILINE))
            if suite and suite in fields.get("Suites", "").split() and fields.get("URIs"):
                return fields["URIs"].split()[0], suite
    raise MissingTool("the base image cannot be pulled, and only Debian can make one: give the engine a registry")


def base_archive() -> Path:
    """Return a cached tar file of a minimal Debian with Python and this machine's certificates.

    Building it takes about a minute.

    Raises: MissingTool without root, debootstrap or micromamba.
    """
    if shutil.which("debootstrap") is None:
        raise MissingTool("the base image cannot be pulled, nor made here: apt-get install debootstrap")
    if shutil.which("micromamba") is None:
        raise MissingTool("the base image cannot be pulled, nor made here: install micromamba")
    if os.geteuid() != 0:
        raise MissingTool("the base image cannot be pulled, and only root can make one: give the engine a registry")
    mirror, suite = debian_source()
    paths = ssl.get_default_verify_paths()
    bundle = Path(os.environ.get("SSL_CERT_FILE") or paths.cafile or "/etc/ssl/certs/ca-certificates.crt")
    certificates = bundle.read_bytes()
    recipe = hashlib.sha256(b"\0".join([mirror.encode(), suite.encode(), PYTHON.encode(), certificates])).hexdigest()
    home = Path(os.environ.get("HASHSLOT_TEST_CACHE") or os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache")
    cache = home / "hashslot-tests"
    archive = cache / f"base-{suite}-{recipe[:16]}.tar"
    if archive.exists():
        return archive
    cache.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(prefix="hashslot-base-") as directory:
        tree = Path(directory) / "root"
        command = ["debootstrap", "--variant=minbase", "--include=ca-certificates", suite, str(tree), mirror]
        made = subprocess.run(command, capture_output=True, text=True, check=False)
        if made.returncode:
            raise RuntimeError("debootstrap failed:\n" + "\n".join((made.stdout + made.stderr).splitlines()[-15:]))
        (tree / "etc/ssl/certs/ca-certificates.crt").write_bytes(certificates)
        _install_python(tree)
        for unused in ("var/cache/apt/archives", "var/lib/apt/lists", "usr/share/doc", "usr/share/locale"):
            shutil.rmtree(tree / unused, ignore_errors=True)
        partial = archive.with_suffix(f".{os.getpid()}")
        excluded = ["--exclude=./dev/*", "--exclude=./proc/*"]
        subprocess.run(["tar", "-C", str(tree), *excluded, "-cf", str(partial), "."], check=True)
        partial.rename(archive)
    return archive


def _install_python(tree: Path) -> None:
    """Install Python into the root directory `tree`. Of its environment's programs, only `python3` gets on the PATH."""
    places = ["--prefix", str(tree / "opt/python"), "--relocate-prefix", "/opt/python"]
    subprocess.run(["micromamba", "create", "-q", "-y", "--always-copy", *places, "-c", "conda-forge", PYTHON], check=True)
    (tree / "usr/local/bin/python3").symlink_to("/opt/python/bin/python3")


def compose_commands() -> dict[str, list[str]]:
    """Return the installed compose commands: "v2" (plugin or standalone, version 2 or later) and "v1" (1.29)."""
    places = os.environ.get("PATH", "").split(os.pathsep)
    candidates = [["docker", "compose"]] if shutil.which("docker") else []
    candidates += [[str(path)] for place in places if (path := Path(place) / "docker-compose").is_file()]
    found: dict[str, list[str]] = {}
    for command in candidates:
        answer = subprocess.run([*command, "version"], capture_output=True, text=True, check=False)
        if answer.returncode == 0:  # Packagers set arbitrary version strings, or none.
            found.setdefault("v1" if re.search(r"version:? v?1\.", answer.stdout) else "v2", command)
    return found
