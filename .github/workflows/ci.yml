name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  tests:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - name: Free disk space for the build
        run: sudo rm -rf /usr/local/lib/android /usr/local/.ghcup /usr/share/dotnet
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: .ci/in-container .ci/run

  macos:
    runs-on: macos-15
    timeout-minutes: 90
    # macOS support is experimental, so a failure does not block a change.
    continue-on-error: true
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Add the loopback addresses that the tests use
        run: for host in {2..9}; do sudo ifconfig lo0 alias "127.0.0.$host" up; done
      - run: tests/run
