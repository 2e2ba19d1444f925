name: All groups and new seeds

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
  workflow_call:  # From release.yml.

permissions:
  contents: read

jobs:
  list:
    name: List the groups
    runs-on: ubuntu-latest
    outputs:
      groups: ${{ steps.list.outputs.groups }}
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - id: list
        shell: bash  # With pipefail.
        run: |
          groups=$(.ci/run --list | jq -Rnc '[inputs | split(" ")[0]] - ["sample"]')
          echo "groups=$groups" >>"$GITHUB_OUTPUT"

  group:
    name: ${{ matrix.group }}
    needs: list
    strategy:
      fail-fast: false
      matrix:
        group: ${{ fromJSON(needs.list.outputs.groups) }}
    uses: ./.github/workflows/debian.yml
    with:
      command: .ci/run ${{ matrix.group }}

  seeds:
    name: An hour of new seeds ${{ matrix.kind }}
    strategy:
      fail-fast: false
      matrix:
        kind: ["", --overlapping, --operator, --processes, --fixture]
    uses: ./.github/workflows/debian.yml
    with:
      command: .ci/play_new_seeds --minutes 60 ${{ matrix.kind }}
