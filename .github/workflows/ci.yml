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
  ci:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    # .ci/run installs the S3 and mail clients with apt-get if it runs as root, as it does in this container.
    container: golang:1.26-bookworm
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # the upgrade test builds an earlier commit
      - name: Trust the checkout, which belongs to the runner's user
        run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: .ci/run

  # Releases include binaries for these systems, on which no test runs.
  cross-compile:
    runs-on: ubuntu-latest
    timeout-minutes: 20
    container: golang:1.26-bookworm
    strategy:
      matrix:
        os: [darwin, freebsd]
    steps:
      - uses: actions/checkout@v4
      - run: go build -buildvcs=false -o /dev/null ./prod/cmd/granary
        env:
          GOOS: ${{ matrix.os }}
