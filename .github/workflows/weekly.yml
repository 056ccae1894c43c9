# The checks that take too long for each change, or that can fail without a change.
name: Weekly

on:
  schedule:
    - cron: "17 2 * * 1"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  check:
    name: ${{ matrix.name }}
    runs-on: ubuntu-24.04
    timeout-minutes: 330
    strategy:
      fail-fast: false
      matrix:
        include:
          - name: rustdoc
            command: .ci/in-container tests/rustdoc
          - name: advisories
            command: .ci/in-container tests/advisories
          - name: fuzzing
            command: .ci/in-container tests/fuzz/run
            evidence: target/fuzz/failures
          - name: sanitizer
            command: .ci/in-container tests/sanitizer
          - name: simulation
            command: .ci/in-container tests/simulation/run
          - name: soak
            command: >-
              .ci/in-container sh -c 'cargo build --locked --release --package balas &&
              tests/compare/run --soak --minutes 60 --binary target/release/balas'
            evidence: target/faults
          - name: packages
            command: .ci/in-container .ci/packages
          - name: macos-on-linux
            command: .ci/in-container tests/macos
          - name: cargo-install
            command: .ci/in-container tests/packaging/install/run git crates
          - name: containers
            command: tests/packaging/containers/run
          - name: chart
            command: .ci/in-container tests/packaging/deploy/kubernetes/run
          - name: redis-suite
            command: .ci/in-container tests/redis-suite/run target/redis
            evidence: target/redis-suite
    steps:
      - name: Free disk space for the build
        run: sudo rm -rf /usr/local/lib/android /usr/local/.ghcup /usr/share/dotnet
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
          # `cargo install --git` clones this checkout.
          fetch-depth: 0
      - name: Get the tests of Redis
        if: matrix.name == 'redis-suite'
        uses: actions/checkout@v7
        with:
          repository: redis/redis
          ref: ae6a2aa95cd094b032e7a69b8b59f64dd1ed085f # 7.2.6
          path: target/redis
          persist-credentials: false
      - run: ${{ matrix.command }}
      - name: Make the files of the container readable
        if: failure() && matrix.evidence
        run: sudo chown -R "$(id -u)" target
      - name: Keep the logs or the inputs that have failed
        if: failure() && matrix.evidence
        uses: actions/upload-artifact@v7
        with:
          name: ${{ matrix.name }}
          path: ${{ matrix.evidence }}
          retention-days: 14
