// Runs the first cells of a lesson of the site in Firefox, and prints what they print.
//
//     node firefox.mjs FIREFOX ADDRESS

import puppeteer from "../../.tools/node_modules/puppeteer-core/lib/esm/puppeteer/puppeteer-core.js";

const [executablePath, address] = process.argv.slice(2);
const waiting = { protocolTimeout: 0 };
const browser = await puppeteer.launch({ browser: "firefox", executablePath, ...waiting });
try {
  const page = await browser.newPage();
  page.setDefaultTimeout(0); // the test has a time limit
  await page.goto(address);
  await page.waitForFunction(() => window.jupyterapp?.shell?.currentWidget?.context?.isReady);
  const printed = await page.evaluate(async () => {
    const { commands, shell } = window.jupyterapp;
    const { content, sessionContext } = shell.currentWidget;
    await sessionContext.ready;
    const cells = content.model.sharedModel.cells;
    const last = cells.findIndex((cell) => cell.source.includes("outcome("));
    for (let at = 0; at <= last; at++) {
      content.activeCellIndex = at;
      content.deselectAll();
      await commands.execute("notebook:run-cell");
    }
    const outputs = cells.flatMap((cell) => cell.outputs ?? []);
    return outputs.map((each) => [each.text ?? each.evalue ?? ""].flat().join("")).join("");
  });
  console.log(printed);
} finally {
  await browser.close();
}
