# Every night `make explore`. It draws fresh seeds, so it can fail without a change, and blocks none.
# See "Seeds" in docs/internals/testing.md, and "Untested" in docs/concepts/limitations.md.
name: explore
on:
  schedule: [{ cron: "43 2 * * *" }]
  workflow_dispatch:
permissions: { contents: read }
defaults: { run: { shell: bash } }

jobs:
  explore:
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    container: { image: "docker.io/library/rust:1.100-bookworm", options: --privileged }
    steps:
      - uses: actions/checkout@v7
      - uses: ./.github/actions/setup
      - run: make explore MINUTES=120
      - if: failure()
        uses: actions/upload-artifact@v7
        with:
          name: explore
          path: |
            target/test
            target/robustness
