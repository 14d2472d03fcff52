// One browser for a walk through the web console, and the checks that every page must pass. Whatever breaks the content
// security policy, is written to the browser's console as an error, or is found by axe fails the walk.
//
//   QUORATECTL=… QUORATE_CONTEXT=… NODE=HOST:PORT CHROMIUM=… [SESSION=FILE] node SCRIPT PART [ARGUMENT…]
//
// SESSION is a file that keeps the session between parts. With SCREENSHOTS=FOLDER each page is also drawn, at the widths of a
// desktop and a phone.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { existsSync, readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { join } from "node:path";
import { chromium } from "playwright-core";

const state = process.env.SESSION;
const axe = readFileSync(createRequire(import.meta.url).resolve("axe-core/axe.min.js"), "utf8");
export const wrong = [];

export const browser = await chromium.launch({
  executablePath: process.env.CHROMIUM,
  args: ["--disable-gpu", "--disable-quic", "--disable-background-networking", "--disable-component-update", "--disable-sync"],
});
export const context = await browser.newContext({
  storageState: state && existsSync(state) ? state : undefined,
  viewport: { width: 1280, height: 900 },
  // A test's node has a self-signed certificate.
  ignoreHTTPSErrors: true,
});
context.setDefaultTimeout(60_000);
export const page = await context.newPage();
page.on("console", (message) => message.type() === "error" && wrong.push(`${page.url()}: ${message.text()}`));
page.on("pageerror", (error) => wrong.push(`${page.url()}: ${error}`));
await page.addInitScript(() =>
  document.addEventListener("securitypolicyviolation", (event) => console.error(`policy: ${event.violatedDirective} ${event.blockedURI}`)),
);

/** What `quoratectl console` prints. Asked for when the browser is there: the code is good for a minute. */
export const address = () => {
  const { QUORATECTL, NODE } = process.env;
  return JSON.parse(execFileSync(QUORATECTL, ["--endpoint", NODE, "--timeout", "60s", "-o", "json", "console"])).address;
};

/** Checks a page by the rules for people who do not see it or use no mouse, and draws it if that is wanted. */
export async function look(name, schemes = ["light"]) {
  await page.evaluate(axe);
  // The page must not update itself meanwhile: axe would report the elements that were replaced under it.
  await page.evaluate(() => {
    globalThis.replaceWith = Element.prototype.replaceWith;
    Element.prototype.replaceWith = () => {};
  });
  for (const scheme of schemes) {
    await page.emulateMedia({ colorScheme: scheme, reducedMotion: "reduce" });
    const { violations } = await page.evaluate(() => globalThis.axe.run());
    for (const { id, nodes } of violations) {
      wrong.push(`${name} (${scheme}): ${id}: ${nodes.map((node) => `${node.html} ${node.failureSummary}`).join("\n")}`);
    }
    if (process.env.SCREENSHOTS) {
      for (const width of scheme === "light" ? [1280, 390] : [1280]) {
        await page.setViewportSize({ width, height: 900 });
        await page.screenshot({ path: join(process.env.SCREENSHOTS, `${name}-${scheme}-${width}.png`), fullPage: true });
      }
      await page.setViewportSize({ width: 1280, height: 900 });
    }
  }
  await page.emulateMedia({ colorScheme: "light" });
  for (const width of [390, 1280]) {
    await page.setViewportSize({ width, height: 900 });
    const overflow = await page.evaluate(() => document.documentElement.scrollWidth - document.documentElement.clientWidth);
    if (overflow > 0) wrong.push(`${name} is ${overflow} px too wide at ${width} px`);
  }
  await page.evaluate(() => void (Element.prototype.replaceWith = globalThis.replaceWith));
}

export const open = (title) => page.getByRole("navigation").getByRole("link", { name: title }).click();
export const sees = (text) => page.getByRole("main").getByText(text).first().waitFor();

export const heading = (name) => page.getByRole("heading", { level: 1, name }).waitFor();

export async function signIn() {
  await page.goto(address());
  await heading("Overview");
}

/** Runs a walk, and prints the page at which it fails. */
export async function walk(steps) {
  try {
    await steps();
    if (state) await context.storageState({ path: state });
    assert.deepEqual(wrong, []);
  } catch (error) {
    console.error(`${page.url()}\n${await page.locator("body").innerText()}`);
    console.error(wrong.join("\n"));
    throw error;
  } finally {
    await browser.close();
  }
}
