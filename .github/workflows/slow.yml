name: Slow stages

on:
  schedule:
    - cron: "17 2 * * 1,4"
  workflow_dispatch:
  workflow_call:
    inputs:
      group:
        type: string
        required: true

permissions:
  contents: read

jobs:
  list:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      stages: ${{ steps.list.outputs.stages }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - id: list
        shell: bash
        run: |
          stages=$(.ci/run "$GROUP" --list | jq -Rnc '[inputs]')
          echo "stages=$stages" >>"$GITHUB_OUTPUT"
        env:
          GROUP: ${{ inputs.group || 'slow' }}

  stage:
    needs: list
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    strategy:
      fail-fast: false
      matrix:
        stage: ${{ fromJSON(needs.list.outputs.stages) }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
          fetch-depth: 0  # The cluster stage upgrades from the last release.
      - uses: ./.github/actions/host
      - uses: actions/setup-go@v6
        with:
          go-version-file: scripts/knative/go.mod
          cache: false
      - run: sudo env "PATH=$PATH" .ci/run "$STAGE"
        env:
          STAGE: ${{ matrix.stage }}
      - uses: actions/upload-artifact@v4
        if: ${{ !cancelled() }}
        with:
          name: ${{ matrix.stage }}
          path: .ci/results
          include-hidden-files: true
