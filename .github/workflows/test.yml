# The same commands as on your own machine. Forks skip these jobs; see notebooks.yml.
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
permissions:
  contents: read
env:
  MAKEFLAGS: ${{ inputs.make-args }}
jobs:
  lint:
    if: ${{ !github.event.repository.fork }}
    runs-on: ubuntu-latest
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.12"
      - uses: actions/setup-node@v6
        with:
          node-version: "22"
      - run: make lint lint-js
  test:
    if: ${{ !github.event.repository.fork }}
    strategy:
      fail-fast: false
      matrix:
        os: [ubuntu-latest]
        python: ["3.11", "3.12", "3.13", "3.14", "3.15"]
        include:
          - os: macos-latest
            python: "3.14"
    runs-on: ${{ matrix.os }}
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: ${{ matrix.python }}
      - run: make lab LAB_ARGS=--copy-only && make test EXTENDED=1
        env: # The stored plots match on Linux with the pinned packages.
          KVCORE_STRICT_OUTPUTS: >-
            ${{ runner.os == 'Linux' && matrix.python == '3.11'
            && !contains(inputs.make-args, 'CONSTRAINTS=') && '1' || '' }}
  windows:
    if: ${{ !github.event.repository.fork }}
    runs-on: windows-latest
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.13"
      - run: python -m pip install -c scripts/constraints.txt -e ".[course]" hypothesis
      - run: python -m pytest --nbval course tests/storage
  test-slow:
    uses: ./.github/workflows/with-tools.yml
    with:
      make-args: test-slow ${{ inputs.make-args }}
      minutes: 90
