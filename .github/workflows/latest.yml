# Once a week, run the tests with the newest dependencies that pyproject.toml allows.
name: latest dependencies
on:
  schedule:
    - cron: "17 4 * * 1"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  test:
    uses: ./.github/workflows/test.yml
    with:
      make-args: CONSTRAINTS=
