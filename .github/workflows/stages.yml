# Runs stages of .ci/run, each as a job of its own. The script prints their list, so none can be forgotten here.
name: Stages

on:
  workflow_call:
    inputs:
      list:
        description: The option with which .ci/run lists the stages
        type: string
        required: true
      minutes:
        description: The time limit of each stage
        type: number
        required: true
      container-options:
        type: string
        default: --init

jobs:
  list:
    runs-on: ubuntu-latest
    timeout-minutes: 5
    outputs:
      stages: ${{ steps.list.outputs.stages }}
    steps:
      - uses: actions/checkout@v4
      - id: list
        shell: bash
        run: |
          stages=$(.ci/run "$LIST" | jq --raw-input --null-input --compact-output '[inputs]')
          echo "stages=$stages" >>"$GITHUB_OUTPUT"
        env:
          LIST: ${{ inputs.list }}

  run:
    name: ${{ matrix.stage }}
    needs: list
    strategy:
      fail-fast: false
      matrix:
        stage: ${{ fromJSON(needs.list.outputs.stages) }}
    runs-on: ubuntu-latest
    timeout-minutes: ${{ inputs.minutes }}
    # .ci/run installs the S3 and mail clients with apt-get if it runs as root, as it does in this container.
    container:
      image: golang:1.27-bookworm
      options: ${{ inputs.container-options }}
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # the upgrade test builds an earlier commit
      - uses: actions/setup-node@v4
        if: matrix.stage == 'check' || startsWith(matrix.stage, 'console')
        with:
          node-version: 26
      - uses: astral-sh/setup-uv@v7
      - name: Install Python, for its linters and for boto3
        run: uv python install --default 3.15 && uv python dir --bin >>"$GITHUB_PATH"
      - name: Trust the checkout, which belongs to the runner's user
        run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: .ci/run "$STAGE"
        env:
          STAGE: ${{ matrix.stage }}
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: failures-${{ matrix.stage }}
          path: |
            bin/failures
            **/testdata/fuzz
          if-no-files-found: ignore
