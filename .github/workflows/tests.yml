# This workflow has not run on GitHub yet. Only actionlint has checked it.
name: tests

on:
  push:
    branches: ["**"] # for a tag, release.yml calls this workflow
  workflow_call:
  pull_request:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  # As an ordinary user, without HAProxy and Serf: this shows a test that lacks the tag for what it needs.
  user:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      - run: CI=false npm test

  audit:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      - run: npm ci
      - run: npm run audit

  # Fails if a cost has clearly grown, compared with its peer.
  bench:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    container:
      image: node:26-bookworm
      options: --privileged --init --cpuset-cpus 0,1 # the ratios were recorded on two cores
    steps:
      - uses: actions/checkout@v5
      - uses: mamba-org/setup-micromamba@v2 # for Traefik and Kubernetes
      - run: npm run bench -- --check

  # In Debian 12, because the recorded bytes are those of its Serf. The tests make namespaces, and start Docker engines.
  real-parts:
    strategy:
      fail-fast: false
      matrix:
        suite: ${{ fromJSON(contains(fromJSON('["push", "pull_request"]'), github.event_name) && '["test", "test:system"]' || '["test", "test:system", "test:slow -- --shard=1/2", "test:slow -- --shard=2/2"]') }}
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    container:
      image: node:26-bookworm
      options: --privileged --init
      volumes:
        - /var/tmp # Docker cannot keep its layers on the container's own file system
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # the upgrade test builds the newest tag
      - id: node
        run: echo "version=$(node -p 'require("./packaging/node.json").version')" >>"$GITHUB_OUTPUT"
      - uses: actions/setup-node@v5
        with:
          node-version: ${{ steps.node.outputs.version }}
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - if: matrix.suite != 'test'
        uses: mamba-org/setup-micromamba@v2 # for the lab's Compose, the registries, the orchestrators and the gallery
      - if: matrix.suite != 'test'
        uses: actions/setup-go@v6 # for Pebble and the gallery
        with:
          go-version: "1.27"
          cache: false
      - if: startsWith(matrix.suite, 'test:slow')
        run: apt-get update && apt-get install --yes maven # for the gallery
      - run: npm run ${{ matrix.suite }}
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: test-logs-${{ strategy.job-index }}
          path: test-logs
