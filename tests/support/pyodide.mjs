// Runs the Python script on its standard input as a browser would, with the repository and the
// packages of its .venv: `node pyodide.mjs FOLDER_OF_PYODIDE REPOSITORY PACKAGES WHEEL…`. The wheels
// are of packages that are compiled, and so differ in a browser.

import { readFileSync } from "node:fs";
import { pathToFileURL } from "node:url";

const [pyodide, repository, packages, ...wheels] = process.argv.slice(2);
const { loadPyodide } = await import(pathToFileURL(`${pyodide}/pyodide.mjs`).href);
const python = await loadPyodide();
python.mountNodeFS("/repository", repository);
python.mountNodeFS(python.runPython("import site; site.getsitepackages()[0]"), packages);
python.runPython(
  "import os, sys; os.chdir('/repository'); sys.path[:0] = ['/repository', '/repository/course']",
);
for (const wheel of wheels) {
  python.unpackArchive(new Uint8Array(readFileSync(wheel)), "zip", { extractDir: "/wheels" });
}
python.runPython("sys.path.insert(0, '/wheels')");
try {
  await python.runPythonAsync(readFileSync(0, "utf8"));
} catch (error) {
  console.error(error.message);
  process.exitCode = 1;
}
