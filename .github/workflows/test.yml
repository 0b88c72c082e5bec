# Every change: `make test`, and a job for each suite of the second tier.
# Once a week `make suite NAME=audit`, because new vulnerabilities become known without a change.
# See "Untested" in docs/concepts/limitations.md.
name: test
on:
  push: { branches: [main] }
  pull_request:
  schedule: [{ cron: "17 5 * * 1" }]
permissions: { contents: read }
defaults: { run: { shell: bash } }

jobs:
  test:
    if: github.event_name != 'schedule'
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    # As a new contributor runs it: without root or micromamba.
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-node@v7
        with: { node-version: "26" }
      - uses: actions/setup-python@v6
        with: { python-version-file: .python-version }
      - uses: actions/cache@v5
        with:
          path: ~/.cache/creto
          key: first-tier-${{ runner.arch }}-${{ github.run_id }}
          restore-keys: first-tier-${{ runner.arch }}-
      - run: rustup default 1.100 && sudo apt-get update -qq && sudo apt-get install -y libclang-dev
      - run: make test
      - if: always()
        uses: actions/upload-artifact@v7
        with: { name: test, path: target/test }

  suite:
    if: github.event_name != 'schedule'
    name: ${{ matrix.suite }}
    strategy:
      fail-fast: false
      matrix:
        suite: [released, local, slow, exhaustive, doctests, lint, simulator, browser, robustness, packages, decade, kubernetes]
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    # The images are made of Debian's packages, and the local Kubernetes needs namespaces of its own.
    container: { image: "docker.io/library/rust:1.100-bookworm", options: --privileged }
    steps:
      - uses: actions/checkout@v7
      - uses: ./.github/actions/setup
      - run: make suite NAME=${{ matrix.suite }}
      - if: always()
        uses: actions/upload-artifact@v7
        with: { name: "${{ matrix.suite }}", path: target/test }

  audit:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    container: { image: "docker.io/library/rust:1.100-bookworm" }
    steps:
      - uses: actions/checkout@v7
      - uses: ./.github/actions/setup
      - run: make suite NAME=audit
