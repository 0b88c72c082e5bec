# Every change: `make test`, as on a developer's machine. Once a week `make audit`, because new
# vulnerabilities become known without a change. See "Untested" in docs/concepts/limitations.md.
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
    timeout-minutes: 240
    # The images are made of Debian's packages, and the local Kubernetes needs namespaces of its own.
    container: { image: "docker.io/library/rust:1.95-bookworm", options: --privileged }
    steps:
      - uses: actions/checkout@v4
      - uses: ./.github/actions/setup
      - run: make test
      - if: failure()
        uses: actions/upload-artifact@v4
        with: { name: logs, path: target/test }

  audit:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    container: { image: "docker.io/library/rust:1.95-bookworm" }
    steps:
      - uses: actions/checkout@v4
      - uses: ./.github/actions/setup
      - run: make audit
