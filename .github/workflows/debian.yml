name: Run a script of CI on Debian

on:
  workflow_call:
    inputs:
      command:
        description: The command line, relative to the checkout.
        type: string
        required: true

permissions:
  contents: read

jobs:
  run:
    runs-on: ubuntu-latest
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v3
        with:
          micromamba-binary-path: ${{ runner.temp }}/bin/micromamba
          init-shell: none
      # The scripts need Debian 12, npm and root. The tests create network namespaces and start a Docker engine of their own,
      # whose files in /tmp cannot be on the container's overlay file system.
      - env:
          COMMAND: ${{ inputs.command }}
        run: >-
          docker run --rm --init --privileged --env COMMAND --volume /tmp --volume "$PWD:/checkout:ro"
          --volume "$RUNNER_TEMP/bin/micromamba:/usr/local/bin/micromamba:ro"
          node:26-bookworm sh -c 'cp -R /checkout /src && cd /src && exec $COMMAND'
