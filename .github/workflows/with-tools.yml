# Runs make with nats-server, Docker, Node and the browsers. A test fails if its tool is missing.
name: with tools
on:
  workflow_call:
    inputs:
      make-args:
        description: The target and variables to pass to make
        type: string
        required: true
      minutes:
        description: The time limit
        type: number
        required: true
permissions:
  contents: read
jobs:
  make:
    if: ${{ !github.event.repository.fork }}
    runs-on: ubuntu-latest
    timeout-minutes: ${{ inputs.minutes }}
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.13"   # the minimum for nats-core
      - uses: actions/setup-go@v6
        with:
          go-version: ">=1.25"
      - uses: actions/setup-node@v6
        with:
          node-version: "22"
      # The runner has Chromium. Ubuntu's package is a snap, which can't read the tests' temporary pages.
      - run: sudo apt-get update && sudo apt-get install -y strace && pip install uv
      - run: make ${{ inputs.make-args }}
        env:
          KVCORE_REQUIRE: git,go,browser,strace,node,rocksdb,docker,newer-python
