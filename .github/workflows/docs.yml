# Publishes the documentation on GitHub Pages. In the repository's settings, choose GitHub Actions as the source of Pages.
# A manual run always publishes. To publish every push to main as well, set the repository variable PUBLISH_DOCS to true.
name: Documentation

on:
  push:
    branches: [main]
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}

jobs:
  build:
    if: github.event_name == 'workflow_dispatch' || vars.PUBLISH_DOCS == 'true'
    runs-on: ubuntu-latest # has cargo, which compiles mdBook
    timeout-minutes: 20
    permissions:
      contents: read
      pages: read
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-go@v5
        with:
          go-version: "1.27"
          check-latest: true
          cache: false
      - id: pages
        uses: actions/configure-pages@v5
      - run: make docs
        env:
          MDBOOK_OUTPUT__HTML__SITE_URL: ${{ steps.pages.outputs.base_path }}/
      - uses: actions/upload-pages-artifact@v4
        with:
          path: bin/docs

  publish:
    needs: build
    runs-on: ubuntu-latest
    timeout-minutes: 10
    permissions:
      pages: write
      id-token: write
    environment:
      name: github-pages
      url: ${{ steps.deployment.outputs.page_url }}
    steps:
      - id: deployment
        uses: actions/deploy-pages@v4
