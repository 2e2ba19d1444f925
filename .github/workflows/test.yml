name: Test

on:
  push:
    branches: ["**"]
  pull_request:
  workflow_call:  # From release.yml.

permissions:
  contents: read

jobs:
  short:
    name: The first tier and the sample
    uses: ./.github/workflows/debian.yml
    with:
      command: .ci/run

  installed:
    name: Installed on ${{ matrix.os }}
    strategy:
      fail-fast: false
      matrix:
        os: [ubuntu-latest, ubuntu-24.04-arm, macos-latest, windows-latest]
    runs-on: ${{ matrix.os }}
    timeout-minutes: 20
    defaults:
      run:
        shell: bash
    env:
      # Require the native engine wherever it is supported.
      HASHSLOT_NATIVE: ${{ matrix.os == 'windows-latest' && '0' || '1' }}
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-python@v7
        with:
          python-version-file: .python-version
      - run: python -m pip install --constraint .ci/constraints.txt '.[pytest]'
      - run: .ci/test_installed check_any_system.py

  musl:
    name: Installed on Alpine
    runs-on: ubuntu-latest
    timeout-minutes: 20
    container: python:3.14-alpine
    env:
      HASHSLOT_NATIVE: "1"
    steps:
      - run: apk add bash build-base git
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: python -m pip install --constraint .ci/constraints.txt '.[pytest]'
      - run: .ci/test_installed check_any_system.py
