# A tag such as v0.1.0: the steps of `make release`, and a draft of the release with its
# files. The secrets COSIGN_PRIVATE_KEY and COSIGN_PASSWORD hold the key that signs.
# See "Untested" in docs/concepts/limitations.md.
name: release
on:
  push: { tags: ["v*"] }
permissions: { contents: read }
defaults: { run: { shell: bash } }

jobs:
  # The builds take hours, so what would fail the last step fails here first.
  preconditions:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v7
      - name: The tag names the version
        run: |
          grep -qx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
          for chart in charts/*/Chart.yaml; do
            grep -qx "version: ${GITHUB_REF_NAME#v}" "$chart"
            grep -qx "appVersion: ${GITHUB_REF_NAME#v}" "$chart"
          done
      - name: The signing key and its password are set
        env:
          COSIGN_PRIVATE_KEY: ${{ secrets.COSIGN_PRIVATE_KEY }}
          COSIGN_PASSWORD: ${{ secrets.COSIGN_PASSWORD }}
        run: |
          : "${COSIGN_PRIVATE_KEY:?add this secret to the repository}"
          : "${COSIGN_PASSWORD:?add this secret to the repository}"

  # The CLI for auditors' laptops. No test runs there, so the file's name says
  # "untested". The job `release` signs it with the other files.
  cli:
    needs: preconditions
    strategy:
      matrix:
        include:
          - { os: macos-15, platform: darwin-arm64, binary: cretoai }
          - { os: windows-2025, platform: windows-amd64, binary: cretoai.exe }
    runs-on: ${{ matrix.os }}
    env: { AWS_LC_SYS_PREBUILT_NASM: "1" }
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-python@v6
        with: { python-version-file: .python-version }
      - run: rustup toolchain install 1.100 --profile minimal
      - run: cargo +1.100 build --locked --release -p cretoai-cli
      - run: target/release/${{ matrix.binary }} --version
      - run: RUSTUP_TOOLCHAIN=1.100 python scripts/release/licences THIRD-PARTY-LICENSES cretoai-cli
      - run: tar -czf "cretoai-${GITHUB_REF_NAME#v}-${{ matrix.platform }}-untested.tar.gz" LICENSE THIRD-PARTY-LICENSES -C target/release ${{ matrix.binary }}
      - uses: actions/upload-artifact@v7
        with: { name: "cli-${{ matrix.platform }}", path: "cretoai-*.tar.gz" }

  # Each has a runner of its own, because together with the release they would outlast a job.
  test:
    needs: preconditions
    strategy:
      matrix: { target: [test-all, test-release] }
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    container: { image: "docker.io/library/rust:1.100-bookworm", options: --privileged }
    steps:
      - uses: actions/checkout@v7
      - uses: ./.github/actions/setup
      - run: make ${{ matrix.target }}

  release:
    needs: [cli, test]
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    permissions: { contents: read, packages: write }
    container: { image: "docker.io/library/rust:1.100-bookworm", options: --privileged }
    steps:
      - uses: actions/checkout@v7
      - uses: ./.github/actions/setup
      - uses: actions/download-artifact@v8
        with: { pattern: "cli-*", merge-multiple: true, path: target/cli }
      - name: Log in to the registry
        env: { TOKEN: "${{ github.token }}" }
        run: |
          mkdir -p ~/.docker
          printf '{"auths":{"ghcr.io":{"auth":"%s"}}}' "$(printf %s "$GITHUB_ACTOR:$TOKEN" | base64 -w0)" >~/.docker/config.json
      - run: CRETO_IMAGE_REPOSITORY=ghcr.io/${GITHUB_REPOSITORY_OWNER,,} scripts/release/release
        env:
          COSIGN_KEY: env://COSIGN_PRIVATE_KEY
          COSIGN_PRIVATE_KEY: ${{ secrets.COSIGN_PRIVATE_KEY }}
          COSIGN_PASSWORD: ${{ secrets.COSIGN_PASSWORD }}
          CRETO_EXTRA_FILES: target/cli
          CRETO_ARCHITECTURES: amd64 arm64
          CRETO_RELEASES: https://github.com/${{ github.repository }}/releases/download/${{ github.ref_name }}
      - uses: actions/upload-artifact@v7
        with: { name: release, path: target/dist }

  draft:
    needs: release
    runs-on: ubuntu-24.04
    permissions: { contents: write }
    steps:
      - uses: actions/download-artifact@v8
        with: { name: release, path: release }
      - run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --repo "$GITHUB_REPOSITORY" release/*
        env: { GH_TOKEN: "${{ github.token }}" }
