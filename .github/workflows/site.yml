# Builds the course as a web site and publishes it on GitHub Pages, whenever main changes.
# In the repository's settings, under Pages, choose "GitHub Actions" as the source. Until then, the jobs
# are skipped.
name: site
on:
  push:
    branches: [main]
  workflow_dispatch:
permissions:
  contents: read
concurrency:
  group: pages
  cancel-in-progress: true
jobs:
  build:
    if: github.event.repository.has_pages
    runs-on: ubuntu-latest
    timeout-minutes: 60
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
      - run: pip install uv && make site
      - name: Run every notebook in the browser, with pandas and matplotlib from Pyodide's CDN
        run: .venv/bin/python -m pytest tests/browser/test_site.py -k runs_in_jupyterlite
        env:
          KVCORE_ONLINE: "1"
          KVCORE_REQUIRE: browser,node
      - uses: actions/upload-pages-artifact@v5
        with:
          path: build/site
          include-hidden-files: true # the lessons' manifest, .copied.json
  publish: # the only job that may write, and it runs none of the project's code
    needs: build
    runs-on: ubuntu-latest
    timeout-minutes: 10
    permissions:
      pages: write
      id-token: write
    environment:
      name: github-pages
      url: ${{ steps.published.outputs.page_url }}
    steps:
      - id: published
        uses: actions/deploy-pages@v5
