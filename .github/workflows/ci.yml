# A push runs `.ci/run --quick`, and a pull request runs the whole gate on six runners.
# This file has been checked with actionlint, but it has not run on GitHub yet.
name: CI

on: [push, pull_request]

permissions:
  contents: read

concurrency:
  group: ${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  quick:
    if: github.event_name == 'push'
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    env:
      OPTION: --quick
    # The gate installs Debian's packages as root. Its tests create network and mount namespaces,
    # and need an init process that reaps the children of killed nodes.
    container: &container
      image: python:3.15-bookworm
      options: --privileged --init
    steps: &steps
      - name: Install the system's tools
        run: |
          apt-get update
          apt-get install --yes --no-install-recommends \
            ca-certificates curl git iproute2 openssl procps tzdata
          git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # the upgrade tests run the released commits
          persist-credentials: false
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - name: Install micromamba, with which the gate installs the oldest supported Python
        uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - name: Run the gate
        run: .ci/run "$OPTION"

  gate:
    if: github.event_name == 'pull_request'
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    strategy:
      fail-fast: false
      matrix:
        part: [1, 2, 3, 4, 5, 6]
    env:
      OPTION: --part=${{ matrix.part }}/${{ strategy.job-total }}
    container: *container
    steps: *steps
