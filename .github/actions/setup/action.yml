name: Set up
description: What the verbs of the Makefile need on a Debian with Rust, and the builds of earlier runs
runs:
  using: composite
  steps:
    - uses: actions/setup-go@v7
      with: { go-version: "1.27", cache: false }
    - uses: actions/setup-node@v7
      with: { node-version: "26" }
    - uses: actions/setup-python@v6
      with: { python-version-file: .python-version }
    - uses: actions/cache@v5
      with:
        path: ~/.cache/creto
        key: creto-${{ runner.arch }}-${{ github.job }}-${{ strategy.job-index }}-${{ github.run_id }}
        restore-keys: |
          creto-${{ runner.arch }}-${{ github.job }}-${{ strategy.job-index }}-
          creto-${{ runner.arch }}-
    # The container's user does not own the clone, which git refuses otherwise.
    - run: |
        git config --global --add safe.directory "$GITHUB_WORKSPACE"
        apt-get update -qq
        echo "CI=true" >>"$GITHUB_ENV"
      shell: bash
