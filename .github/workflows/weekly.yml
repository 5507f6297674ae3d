name: Weekly

on:
  schedule:
    - cron: "17 3 * * 0"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  weekly:
    strategy:
      fail-fast: false
      matrix:
        part: [all, advisories, simulations, clusters, fuzz]
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    container:
      image: rust:1.100-bookworm
      # The tests create network namespaces and run their own Docker daemon.
      options: --privileged --init --volume /var/lib/docker
    env:
      CARGO_INCREMENTAL: "0"
      CRABCACHE_CI_CACHE: /var/cache/crabcache-ci
    steps:
      - uses: actions/checkout@v5
        with:
          # The upgrade tests build the previous release from the history.
          fetch-depth: 0
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - run: .ci/prepare-container
      - run: .ci/weekly ${{ matrix.part }}
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.part }}
          if-no-files-found: ignore
          path: |
            /var/cache/crabcache-ci/logs
            fuzz/artifacts
