# The same commands as on your own machine. Copy the pattern for notebooks of your own.
name: test
on:
  push:
    branches: [main]
  pull_request:
  workflow_call:
    inputs:
      make-args:
        description: Variables to pass to make
        type: string
env:
  MAKEFLAGS: ${{ inputs.make-args }}
jobs:
  lint:
    runs-on: ubuntu-latest
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-python@v5
        with:
          python-version: "3.12"
      - run: pip install uv && make lint
  test:
    strategy:
      fail-fast: false
      matrix:
        python: ["3.11", "3.12", "3.13", "3.14"]
    runs-on: ubuntu-latest
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-python@v5
        with:
          python-version: ${{ matrix.python }}
      - run: pip install uv && make test
  test-all:
    strategy:
      fail-fast: false
      matrix:
        part: [core, interop, lessons]
    runs-on: ubuntu-latest
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-python@v5
        with:
          python-version: "3.13"   # the minimum for nats-core
      - uses: actions/setup-go@v5
        with:
          go-version: ">=1.25"
      - uses: actions/setup-node@v4
        with:
          node-version: "22"
      - name: Install system packages
        run: sudo apt-get update && sudo apt-get install -y chromium strace && pip install uv
      - name: Run the tests, and fail if a tool is missing
        run: make test-all PART=${{ matrix.part }}
        env:
          KVCORE_REQUIRE: go,browser,strace,node,rocksdb,docker,newer-python
