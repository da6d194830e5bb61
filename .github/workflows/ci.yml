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
  stages:
    uses: ./.github/workflows/stages.yml
    with:
      list: --list
      minutes: 60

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
