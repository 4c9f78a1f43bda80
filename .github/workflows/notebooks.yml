# Runs the notebooks in course/ and compares each cell with its stored output. Then checks the exercises.
# A fork runs this job instead of the other tests. Copy the pattern for notebooks of your own.
name: notebooks
on:
  push:
    branches: [main]
  pull_request:
  workflow_dispatch:
permissions:
  contents: read
jobs:
  notebooks:
    runs-on: ubuntu-latest
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.12"
      - run: python -m pip install -c scripts/constraints.txt -e ".[course]"
      # Like `make test`, this omits the lessons that need a Docker image or nats-server.
      - run: python -m pytest --nbval course -m "not docker and not nats"
      # nbval runs only the stubs, which never reach an exercise's check.
      - run: python -m pytest tests/lessons/test_exercises.py::test_first_solution_passes
