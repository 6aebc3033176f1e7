# Runs the tests that need no root, and the linters. The tests on hosts are in .ci/run and in shards.yml.
name: test
on:
  push:
    branches: ["**"]
  pull_request:
permissions: {contents: read}
concurrency:
  group: test-${{ github.ref }}
  cancel-in-progress: true
jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v5
        with: {fetch-depth: 0, persist-credentials: false}
      - uses: actions/setup-go@v6 # reads the toolchain line, which v5 ignores
        with: {go-version-file: go.mod, cache-dependency-path: "**/go.sum"}
      - uses: actions/setup-node@v6
        with: {node-version-file: test/pagelint/package.json}
      - run: make test test-agents lint
