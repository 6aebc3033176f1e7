# Runs the slow tests each week, with a job for each shard; see docs/dev/testing.md.
name: shards
on:
  schedule:
    - cron: "17 2 * * 1"
  workflow_dispatch:
permissions: {contents: read}
jobs:
  shard:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    strategy:
      fail-fast: false
      matrix:
        shard: [1, 2, 3, 4, 5, 6, 7, 8, 9, 10, nohosts]
    steps:
      - uses: actions/checkout@v5
        with: {fetch-depth: 0, persist-credentials: false} # Old releases are built from their commits.
      - uses: actions/setup-go@v6 # reads the toolchain line, which v5 ignores
        with: {go-version-file: go.mod, cache-dependency-path: "**/go.sum"}
      - uses: mamba-org/setup-micromamba@v2
        with: {init-shell: none}
      - run: sudo env PATH="$PATH" sh -c 'PATH=$PATH:$(make -s prepare) make e2e SKIPS=.ci/skips SHARD=${{ matrix.shard }}'
      - if: failure()
        uses: actions/upload-artifact@v4
        with: {name: "journals-${{ matrix.shard }}", path: /var/cache/relevo-test/logs}
