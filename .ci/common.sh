# The environment and the functions of every script. `.ci/run` sources this in the repository's root, and then the script.
# shellcheck shell=bash

export CI=true # A test whose tool is missing fails instead of being skipped.
export PIP_CONSTRAINT="$PWD/.ci/constraints.txt" PIP_DISABLE_PIP_VERSION_CHECK=1
export DEBIAN_FRONTEND=noninteractive
# CI must be repeatable, so generated tests use a fixed seed. Other runs print a random seed and generate twice as many cases.
export HASHSLOT_ORACLE_SEED=20261121 HASHSLOT_ORACLE_EXAMPLES=20 HASHSLOT_FUZZ_SEED=20261121
export PYTEST_ADDOPTS="--hypothesis-seed=20261121 --durations=10"
# Fail if the native engine cannot be compiled, instead of falling back to the Python engine.
export HASHSLOT_NATIVE=1
# If this is set, every node that a test starts recompiles its modules, which doubles its startup time.
unset PYTHONDONTWRITEBYTECODE

python_version=$(cat .python-version)

scratch=$(mktemp -d)
trap 'kill $(jobs -pr) 2>/dev/null || true; rm -rf "$scratch"' EXIT

step() { printf '\n== %d:%02d %s\n' $((SECONDS / 60)) $((SECONDS % 60)) "$*"; }

# Background jobs ------------------------------------------------------------------------------------------------------

declare -A job_pids

# Run the function $1 in the background.
start_job() {
  "$1" >"$scratch/$1.log" 2>&1 </dev/null &
  job_pids[$1]=$!
}

# Wait for the job $1, print its output, and fail if it has failed.
await_job() {
  local status=0
  wait "${job_pids[$1]}" || status=$?
  cat "$scratch/$1.log"
  return "$status"
}

# Installation. Each function does next to nothing if its tools are there. ----------------------------------------------

install_debian_packages() {
  local installed
  installed=$(dpkg-query -W -f '${db:Status-Status}\n' "$@" 2>/dev/null | grep -cx installed) || true
  [ "$installed" -lt $# ] || return 0
  [ -e "$scratch/apt_updated" ] || apt-get update -qq
  touch "$scratch/apt_updated"
  # In runlevel 1 no package starts its server.
  RUNLEVEL=1 apt-get install -y -qq --no-install-recommends -o Dpkg::Options::=--force-unsafe-io "$@" >/dev/null
}

# Create the environment .servers/$1 with the remaining arguments, unless it was created with the same ones.
install_conda_packages() {
  local prefix=".servers/$1"
  [ "$(cat "$prefix/installed.txt" 2>/dev/null)" != "$*" ] || return 0
  rm -rf "$prefix"
  micromamba create -q -y -p "$PWD/$prefix" -c conda-forge "${@:2}" >/dev/null
  echo "$*" >"$prefix/installed.txt"
}

install_real_servers() {
  install_debian_packages redis-server redis-tools
  install_conda_packages redis redis-server=8.8.0
  install_conda_packages valkey valkey-server=9.1.0
}

install_node_clients() {
  local directory=tests/system/clients/node
  [ "$directory/node_modules/.package-lock.json" -nt "$directory/package-lock.json" ] ||
    (cd "$directory" && npm ci --silent --no-fund --no-audit)
}

install_docker() {
  install_debian_packages docker.io iptables debootstrap iproute2
  # Debian does not package Compose as a Docker plugin.
  install_conda_packages compose docker-compose=5.5.1
  install -D -m755 .servers/compose/bin/docker-compose ~/.docker/cli-plugins/docker-compose
}

# Make `python3` conda-forge's optimized build, whichever one the machine has first. The other programs of that environment
# stay off the PATH.
install_python() {
  install_debian_packages gcc libc6-dev ca-certificates
  install_conda_packages cpython "python=$python_version"
  .servers/cpython/bin/python3 -m venv --without-pip .servers/python
  export PATH="$PWD/.servers/python/bin:$PATH"
  python3 -V | grep -F "Python $python_version."
}

# Give .venv all test tools, and the checkout with an up-to-date native engine.
install_project() {
  install_python
  [ -x ".venv/bin/python$python_version" ] || python3 -m venv --clear .venv
  [ -x .venv/bin/uv ] || .venv/bin/pip install -q uv
  .venv/bin/uv pip install -q -p .venv -c "$PIP_CONSTRAINT" -r pyproject.toml --extra test
  [ -x .venv/bin/hashslot ] || .venv/bin/uv pip install -q -p .venv -b "$PIP_CONSTRAINT" --no-deps -e .
  .venv/bin/python deploy/build_native.py
}

# Tests ----------------------------------------------------------------------------------------------------------------

# Run the pytest command line $1. If every failure is a timeout of real processes (tests/support/determinism.py), those files
# are retried once. A test that passes only on the retry is reported as flaky and must be fixed.
run_tests() {
  local own files
  own=$(mktemp -d "$scratch/XXX") # Short, because the paths of Unix sockets are limited.
  echo "$1"
  bash -c "$1 -o cache_dir=$own/cache --basetemp=$own/t --timeouts-to=$own/timeouts" && return
  [ -s "$own/timeouts" ] || exit 1
  mapfile -t files < <(sed 's/::.*//' "$own/timeouts" | sort -u)
  step "Retrying the files whose tests have timed out"
  .venv/bin/python -m pytest ${tier_option-} -p no:cacheprovider --basetemp="$own/t" "${files[@]}"
  sed 's/^/FLAKY, passed only on the retry: /' "$own/timeouts" | tee -a "$flaky_report"
}

# Run the tests that tests/support/tiers.py selects for $1, with one worker for each core, so that no two clusters share
# one. The remaining arguments are options for pytest.
run_tier() {
  local tier_option="--tier=$1"
  run_tests ".venv/bin/python -m pytest $tier_option -n $(nproc) ${*:2} tests"
}
