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
    name: ${{ matrix.stage }}
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        # Together, these jobs do what .ci/run does.
        stage: [quick, lints, processes, crates, compare, packaging]
    steps:
      - name: Free disk space for the build
        run: sudo rm -rf /usr/local/lib/android /usr/local/.ghcup /usr/share/dotnet
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - name: Cache dependencies, stock servers and tools
        uses: actions/cache@v6
        with:
          path: target
          key: ${{ matrix.stage }}-${{ hashFiles('Cargo.lock', 'Cargo.toml', '.cargo/config.toml', '.ci/Dockerfile', 'tests/setup.sh') }}
      - if: matrix.stage == 'quick'
        run: .ci/in-container tests/run
      - if: matrix.stage != 'quick'
        run: .ci/in-container tests/run --all ${{ matrix.stage }}
      - name: Keep Balas' own crates, which each checkout rebuilds, out of the cache
        run: |
          sudo chown -R "$(id -u)" target
          rm -rf target/{doc,packaged,site} target/{ci,quick,release}/{balas,libbalas,build/balas}*

  macos:
    runs-on: macos-15
    timeout-minutes: 90
    # macOS support is experimental, so a failure does not block a change.
    continue-on-error: true
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - name: Add the loopback addresses that the tests use
        run: for host in {2..9}; do sudo ifconfig lo0 alias "127.0.0.$host" up; done
      - run: tests/run
