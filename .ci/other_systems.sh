# Functions of the groups that build or run hashslot for another system. They need no native engine for this one.
# shellcheck shell=bash disable=SC2154

tools="$PWD/.servers/cross-tools"

# Install uv, Cython and the packages in the arguments into $tools.
install_cross_tools() {
  install_python
  [ -x "$tools/bin/uv" ] || { python3 -m venv "$tools" && "$tools/bin/pip" install -q uv; }
  "$tools/bin/uv" pip install -q -p "$tools" -c "$PIP_CONSTRAINT" cython "$@"
}

cross_build() { PYTHONPATH="$PWD" "$tools/bin/python" .ci/cross_build.py "$@"; }

# Install the checkout without an engine, its dependencies and pytest into the site-packages $1 of another Python.
# $2 is uv's name for that Python's platform.
install_for_platform() {
  HASHSLOT_NATIVE=0 "$tools/bin/uv" build -q -p "$tools" -b "$PIP_CONSTRAINT" --wheel --out-dir "$scratch/wheel"
  "$tools/bin/uv" pip install -q -p "$tools" -c "$PIP_CONSTRAINT" --target "$1" --python-platform "$2" \
    --only-binary :all: --reinstall-package hashslot "$scratch"/wheel/*.whl pytest
}

# Compile the modules in the directory $1. Bytecode is the same on every platform, and an emulated Python is slow to write it.
compile_bytecode() { python3 -m compileall -q -j0 -x '/(idlelib|tests?|pip|setuptools)/' "$1"; }

# Run the checks for any system outside the checkout. The arguments are the command that starts the Python to check.
check_any_system() {
  mkdir "$scratch/checks"
  cp tests/system/packaging/check_any_system.py "$scratch/checks"
  # The pytest that a check starts would spend over a minute on rewriting the assertions of hashslot's modules.
  local command=(env -u PYTHONPATH PYTEST_ADDOPTS=--assert=plain timeout 900 "$@" -m pytest --assert=rewrite)
  local options=(-v -rs --maxfail=3 --disable-warnings --durations=5 --basetemp=temporary)
  # Wine can use a pipe as its output, but not every kind of file.
  (cd "$scratch/checks" && "${command[@]}" "${options[@]}" check_any_system.py </dev/null 2>&1 | cat)
}
