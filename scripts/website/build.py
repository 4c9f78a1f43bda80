"""Build the course as a static site, as `make site` does.

    python -m scripts.website.build build/site
    python -m scripts.website.build build/site --play 02    # record only lesson 02's player

The site contains the guides, the rendered lessons and JupyterLite, which runs them in the browser.
Any static HTTPS host can serve it. pandas, matplotlib and other optional packages load from
Pyodide's CDN.
"""

import argparse
import shutil
from pathlib import Path

from scripts.website import api_reference, guides, live, pages
from scripts.website.links import Site


def main() -> None:
    """Parse the command line and build the site."""
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("folder", type=Path)
    parser.add_argument("--play", nargs="*", metavar="LESSON", help="run these; all by default")
    args = parser.parse_args()
    if any(args.folder.glob("*")) and not (args.folder / "live").is_dir():
        parser.error(f"{args.folder} would be deleted, but it is not an earlier build of the site")
    shutil.rmtree(args.folder, ignore_errors=True)
    live.build(args.folder.resolve() / "live")
    prefetch = [f"live/{path}" for path in live.list_startup_files(args.folder / "live")]
    site = Site(args.folder.resolve())
    pages.build(site, prefetch, args.play)
    api_reference.build(site.folder / "api")
    guides.build(site)  # last, because it adds the files that the other pages link to
    print(f"The site is in {args.folder}. To see it: python3 -m http.server -d {args.folder}")


if __name__ == "__main__":
    main()
