# Once a week, run the soak tests, and inject faults with seeds that no earlier run used.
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
