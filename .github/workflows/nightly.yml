# Runs new seeds and the other long checks, which .ci/stages marks as nightly.
name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  stages:
    uses: ./.github/workflows/stages.yml
    with:
      list: --list-nightly
      minutes: 240
      container-options: --privileged # the damage matrix creates namespaces
