name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 3 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-python@v5
        with:
          python-version: "3.11"
          cache: pip
          cache-dependency-path: requirements-dev.txt
      - uses: actions/cache@v4
        with:
          path: ~/.cache/raft-bench
          key: raft-bench-${{ hashFiles('faults/install/download.py') }}
      - run: .ci/run
      - name: Long tests
        if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
        run: .venv/bin/pytest --long -m long
      - name: Compare the links with the kernel
        if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
        run: |
          sudo apt-get update
          sudo apt-get install --yes iproute2 nftables
          sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
          .venv/bin/python -m tools.network.compare --kernel

  newest-python:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-python@v5
        with:
          python-version: "3.14"
          cache: pip
          cache-dependency-path: requirements-dev.txt
      - run: python -m venv .venv && .venv/bin/pip install -q -r requirements-dev.txt
      - run: .venv/bin/pytest

  fuzz:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    strategy:
      fail-fast: false
      matrix:
        nodes: [3, 5]
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-python@v5
        with:
          python-version: "3.11"
      - run: python -m venv .venv && .venv/bin/pip install -q -r requirements.txt
      - name: Fuzz the bundled node with new seeds
        run: >-
          .venv/bin/python -m tools.fuzz_node --nodes ${{ matrix.nodes }} --for 20m
          --seeds "${GITHUB_RUN_NUMBER}000000-${GITHUB_RUN_NUMBER}999999"
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: fuzz-${{ matrix.nodes }}-nodes
          path: runs

  acceptance:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04 # It already has conda, Maven, npm and rustup.
    timeout-minutes: 150
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-python@v5
        with:
          python-version: "3.11"
      - uses: actions/setup-go@v5
        with:
          go-version: "1.26"
          cache-dependency-path: "**/go.sum"
      - uses: actions/setup-java@v4
        with:
          distribution: temurin
          java-version: "17"
          cache: maven
      - run: rustup toolchain install 1.95.0 --profile minimal && rustup default 1.95.0
      - run: sudo apt-get update && sudo apt-get install --yes mariadb-server galera-4 rsync lsof go-dqlite
      - run: pip install tox && tox -e acceptance

  macos:
    runs-on: macos-15
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-python@v5
        with:
          python-version: "3.11"
      - run: python -m venv .venv && .venv/bin/pip install -q -r requirements-dev.txt
      - run: .venv/bin/python -m bench up 3 --detach && .venv/bin/python -m bench down
      - run: .venv/bin/pytest tests/integration
      - run: .venv/bin/pytest tests/unit/bench/checkers tests/unit/bench/backends/simulated

  arm64: # With only the runtime's packages, so this also tests that tests/live skips what needs more.
    runs-on: ubuntu-24.04-arm
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-python@v5
        with:
          python-version: "3.11"
      - run: python -m venv .venv && .venv/bin/pip install -q -r requirements.txt
      - run: .venv/bin/python -m bench doctor
      - run: .venv/bin/pytest tests/integration
      - run: .venv/bin/pytest tests/live

  container:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: docker build --tag raft-bench --build-arg UID="$(id -u)" --file .devcontainer/Dockerfile .
      - run: >-
          docker run --detach --name bench --init --cap-add SYS_PTRACE
          --publish 127.0.0.1:8400:8400 --volume "$PWD:/work" raft-bench sleep infinity
      - name: Partitions drop packets
        run: docker exec bench python -m bench doctor | grep 'real partitions  *ok'
      - run: docker exec bench pytest tests/integration
      - run: docker exec bench pytest --pyargs raft_bench.scenarios.test_basics --cluster-system etcd
      - run: docker exec bench python -m bench explore --system etcd --rounds power_loss --seeds 1 --for 20s
      - name: The live page is reachable, and needs its token
        run: |
          docker exec bench python -m bench up 3 --detach --listen 0.0.0.0:8400
          address=$(docker exec bench python -m bench status --open)
          curl --fail --header "Authorization: Bearer ${address#*#}" http://127.0.0.1:8400/poll
          test "$(curl --silent --output /dev/null --write-out '%{http_code}' http://127.0.0.1:8400/poll)" = 401
