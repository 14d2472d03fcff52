// Follows an incident through the web console, as the person on call does. tests/admin/console/incident.rs causes it.
// See session.mjs.
//
//   node incident.mjs bad-deploy REVISION
//
// REVISION has pointed the upstream of the route `orders` at a closed port.
import assert from "node:assert/strict";
import { browser, context, heading, look, page, sees, signIn, walk } from "./session.mjs";

const [part, ...parameters] = process.argv.slice(2);
const region = (name) => page.getByRole("region", { name });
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
  await region("Targets").getByText("Ejected").waitFor();
  await region("Policies that can apply").getByRole("link", { name: "read-only-orders" }).waitFor();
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
  await still.goto(page.url());
  await still.getByText("Route orders fails").waitFor();
  await still.getByRole("img", { name: /^Latency now: p50 [<\d]/ }).waitFor();
  await plain.close();
}

async function badDeploy(revision) {
  await signIn();
  await openWorstRoute();
  await readWithoutScripts();
  await findChange(revision);
}

await walk(() => ({ "bad-deploy": badDeploy })[part](...parameters));
