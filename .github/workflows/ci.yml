# The checks are defined in .ci/run, so that they can also run locally or on another forge.
name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  # The script has the only list of stages, so a new stage cannot be forgotten here.
  list-stages:
    runs-on: ubuntu-latest
    timeout-minutes: 5
    outputs:
      stages: ${{ steps.list.outputs.stages }}
    steps:
      - uses: actions/checkout@v4
      - id: list
        shell: bash
        run: |
          stages=$(.ci/run --list | jq --raw-input --null-input --compact-output '[inputs]')
          echo "stages=$stages" >>"$GITHUB_OUTPUT"

  ci:
    name: ${{ matrix.stage }}
    needs: list-stages
    strategy:
      fail-fast: false
      matrix:
        stage: ${{ fromJSON(needs.list-stages.outputs.stages) }}
    runs-on: ubuntu-latest
    timeout-minutes: 60
    # .ci/run installs the S3 and mail clients with apt-get if it runs as root, as it does in this container.
    container: golang:1.27-bookworm
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # the upgrade test builds an earlier commit
      - uses: actions/setup-node@v4
        if: matrix.stage == 'check' || matrix.stage == 'console-sample'
        with:
          node-version: 26
      - name: Trust the checkout, which belongs to the runner's user
        run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: .ci/run "$STAGE"
        env:
          STAGE: ${{ matrix.stage }}

  # Releases include binaries for these systems, on which no test runs.
  cross-compile:
    runs-on: ubuntu-latest
    timeout-minutes: 20
    container: golang:1.27-bookworm
    strategy:
      matrix:
        os: [darwin, freebsd]
    steps:
      - uses: actions/checkout@v4
      - run: go build -buildvcs=false -o /dev/null ./prod/cmd/granary
        env:
          GOOS: ${{ matrix.os }}
