# Grades the notebooks after each push. The scores are in the summary of the run.
name: Autograding Tests
on: [push, workflow_dispatch]
permissions:
  contents: read
concurrency:
  group: grade-${{ github.ref }}
  cancel-in-progress: true
jobs:
  grade:
    runs-on: ubuntu-latest
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.12"
      - name: Install kvcore
        env:
          KVCORE_SOURCE: ${{ vars.KVCORE_SOURCE }}
        run: pip install -c .github/constraints.txt "kvcore[course,grading] @ ${KVCORE_SOURCE:?ask your instructor to set this variable}"
      - name: Grade
        run: |
          kvcore grade . --student "$GITHUB_ACTOR" --trust-students LESSON_OPTIONS
          { echo '```'; cat grades.csv; echo '```'; } >>"$GITHUB_STEP_SUMMARY"
      - name: Require full marks
        shell: python
        run: |
          import csv
          import sys

          with open("grades.csv", encoding="utf-8") as file:
              (row,) = csv.DictReader(file)
          if float(row["total"]) < float(row["possible"]):
              sys.exit(f"{row['total']} of {row['possible']} points")
