// Follows an incident through the web console, as the person on call does. tests/admin/console/incident.rs causes it.
// See session.mjs.
//
//   node incident.mjs bad-deploy REVISION    rolls back REVISION, which pointed the upstream `orders` at a closed port
//   node incident.mjs spent-quota ID         grants more to the consumer `globex`, whose request ID got a 429
//   node incident.mjs recovery               waits until the console reports no failure
//   node incident.mjs slow                   follows the slow routes of tests/admin/console/slow.rs
import assert from "node:assert/strict";
import { browser, context, heading, look, open, page, sees, signIn, walk } from "./session.mjs";

const [part, ...parameters] = process.argv.slice(2);
const region = (name) => page.getByRole("region", { name });
const press = (name) => page.getByRole("button", { name }).click();
/** Waits for the badge in the header, which the page updates by itself. */
const badge = (state) => page.getByRole("link", { name: `Cluster: ${state}` }).waitFor();

/** From the overview to the page of the route that fails the most requests. */
async function openWorstRoute() {
  await badge("2 routes failing");
  await region("Attention").getByRole("alert").first().getByText("Route orders fails").waitFor();
  await look("incident-overview", ["light", "dark"]);
  await page.getByRole("link", { name: "Open route orders" }).click();
  await heading("Route orders");
  await sees("The connection to the upstream failed");
  await region("Targets").getByText("Ejected").first().waitFor();
  await region("Policies that can apply").getByRole("link", { name: "read-only-orders" }).waitFor();
  await region("Recent failures").getByRole("link", { name: "acme" }).first().waitFor();
  await look("incident-route", ["light", "dark"]);
}

/** On a route's page, returns the link to the newest change that can affect it. */
async function findChange(revision) {
  const newest = region("Latest changes").getByRole("row").nth(1);
  await newest.getByRole("rowheader", { name: "upstream orders" }).waitFor();
  await newest.getByRole("cell", { name: "dev", exact: true }).waitFor();
  const link = newest.getByRole("link", { name: `Revision ${revision}` });
  assert.equal(await link.getAttribute("href"), `/history/${revision}`);
  return link;
}

async function readWithoutScripts() {
  const plain = await browser.newContext({ javaScriptEnabled: false, storageState: await context.storageState() });
  const still = await plain.newPage();
  const expected = [still.getByText("Route orders fails"), still.getByRole("img", { name: /^Latency now: p50 [<\d]/ })];
  // This page does not update itself, and a sample has no latency if the nodes were too busy to report.
  for (let loads = 1; ; loads++) {
    await still.goto(page.url());
    if ((await Promise.all(expected.map((part) => part.count()))).every(Boolean)) break;
    assert.ok(loads < 60, `without scripts: ${await still.locator("body").innerText()}`);
    await still.waitForTimeout(1000);
  }
  await plain.close();
}

/** The values of a moment appear under the pointer, under a finger, and with the keyboard. */
async function readGraphs() {
  const plot = (within) => within.getByRole("img", { name: /^Failed:/ });
  const reading = (within) => within.locator(".graph.failed .reading");
  const shown = /^\d\d:\d\d:\d\d UTC(, incomplete)? [<\d.]+\/s$/;
  await page.locator(".graph .axis").getByText(/^\d\d:\d\d:\d\d UTC$/).first().waitFor();
  await plot(page).hover();
  await reading(page).filter({ hasText: shown }).waitFor();
  await page.locator(".graph.latency .reading").getByText(/^p50 |^no requests/).waitFor();
  await page.getByRole("heading", { level: 1 }).hover();
  assert.equal(await reading(page).textContent(), "");

  // The keyboard stops the updates of the graphs, so two samples must be there before.
  await page.locator('.graphs[data-times*="|"]').waitFor();
  await page.keyboard.press("Tab");
  await plot(page).focus();
  const newest = await reading(page).textContent();
  assert.match(newest, shown);
  await page.keyboard.press("ArrowLeft");
  assert.notEqual(await reading(page).textContent(), newest);
  await look("incident-graphs", ["light", "dark"]);
  await page.keyboard.press("Escape");
  assert.equal(await reading(page).textContent(), "");

  const phone = await browser.newContext({ hasTouch: true, viewport: { width: 390, height: 900 }, storageState: await context.storageState() });
  const touched = await phone.newPage();
  await touched.goto(page.url());
  await plot(touched).tap();
  // The reading outlasts an update, which the tap must not stop.
  const times = await touched.locator(".graphs").getAttribute("data-times");
  await touched.locator(`.graphs:not([data-times="${times}"])`).waitFor();
  await reading(touched).filter({ hasText: shown }).waitFor();
  await phone.close();
}

async function slow() {
  await signIn();
  await region("Attention").getByText("Route orders is slow").waitFor();
  await look("slow-overview", ["light", "dark"]);
  await page.getByRole("link", { name: "Open route orders" }).click();
  await heading("Route orders");
  await sees("The time goes to the upstream");
  await look("slow-route");
  await open("Upstreams");
  await page.getByRole("link", { name: "Targets, ejected ones first" }).click();
  await region("Targets").getByRole("link", { name: "search" }).first().click();
  await sees("A target of route search is slow");
  await look("slow-upstream");
}

async function badDeploy(revision) {
  await signIn();
  await openWorstRoute();
  await readGraphs();
  await readWithoutScripts();
  await (await findChange(revision)).click();
  await heading(`Revision ${revision}`);
  await region("What changed").getByText(/^\+.*127\.0\.0\.1:1\b/).waitFor();
  await look("incident-revision");
  await page.getByRole("link", { name: "Roll back…" }).click();
  await region("What changes").getByText(/^-.*127\.0\.0\.1:1\b/).waitFor();
  await look("incident-rollback");
  await press(`Roll back revision ${revision}`);
  await heading(`Revision ${revision} is rolled back`);
  await look("incident-rolled-back");
}

async function spentQuota(id) {
  await signIn();
  await open("Failed requests");
  await page.getByLabel("Request id").fill(id);
  await press("Look up");
  await heading(`Request ${id}`);
  await sees("is used up for globex");
  await look("incident-request");
  await page.getByRole("link", { name: "Grant more…" }).click();
  await heading("Limit monthly for globex");
  await page.getByLabel("More in this window").fill("100");
  await look("incident-quota");
  await press("Grant…");
  await sees("+granted: 100");
  await press("Grant globex 100 more of monthly");
  await heading("The grant is recorded");
}

async function recovery() {
  await signIn();
  await badge("Healthy");
  await sees("Nothing needs attention");
}

await walk(() => ({ "bad-deploy": badDeploy, "spent-quota": spentQuota, recovery, slow })[part](...parameters));
