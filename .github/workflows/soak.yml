# Once a week, run the soak tests, inject faults with seeds that no earlier run used, and test a download.
name: soak
on:
  schedule:
    - cron: "17 2 * * 6"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  soak:
    uses: ./.github/workflows/with-tools.yml
    with:
      make-args: soak
      minutes: 360
  new-seeds:
    uses: ./.github/workflows/with-tools.yml
    with:
      make-args: soak SEEDS=${{ github.run_number }}000-${{ github.run_number }}999
      minutes: 120
  export:
    if: ${{ !github.event.repository.fork }}
    runs-on: ubuntu-latest
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.13"
      - run: pip install uv && bash .ci/test-export --all
