name: Gate

on:
  pull_request:
  push:
    branches: [main]

permissions:
  contents: read

concurrency:
  group: gate-${{ github.ref }}
  cancel-in-progress: true

jobs:
  gate:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: ./.github/actions/host
      # As root, it installs the Debian packages that the stages need and skips no test.
      - run: sudo env "PATH=$PATH" .ci/run
      - uses: actions/upload-artifact@v4
        if: ${{ !cancelled() }}
        with:
          name: gate
          path: .ci/results
          include-hidden-files: true

  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 40
    strategy:
      fail-fast: false
      matrix:
        python: ["3.11", "3.12", "3.13"]
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: ./.github/actions/host
        with:
          python: ${{ matrix.python }}
      - run: sudo apt-get update && sudo apt-get install -y bubblewrap slirp4netns iproute2
      # Unlike `make test` alone, this fails if the sandbox tests cannot run or any other test is skipped.
      - run: .ci/run default processes
