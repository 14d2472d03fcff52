// Walks through the web console as a person who has never seen it: by what stands on the pages. See session.mjs.
//
//   node console.mjs PART KEY
//
// PART is `healthy` or `half-down`, and KEY the id of a key.
import assert from "node:assert/strict";
import { address, browser, context, look, open, page, sees, signIn, walk, wrong } from "./session.mjs";

const [part, key] = process.argv.slice(2);

async function healthy() {
  await signIn();
  assert.ok(!page.url().includes("#"), "the code does not stay in the address");
  await sees("is ejected");
  await look("overview", ["light", "dark"]);

  // Why does this key get 403?
  await page.getByLabel("Key or token").fill(key);
  await page.getByLabel("Method").selectOption("POST");
  await page.getByLabel("URL or path").fill("/orders/42");
  await page.getByRole("button", { name: "Explain" }).click();
  await sees("POST /orders/42 is rejected");
  await sees(/403 forbidden: no policy permits it/i);
  await look("explain");

  // Which target is sick?
  await open("Overview");
  await page.getByRole("link", { name: "See its upstream" }).first().click();
  const sick = page.getByRole("row").filter({ hasText: "Ejected" });
  await sick.getByText("http://127.0.0.1:1").waitFor();
  await sick.getByText("the connection is refused").waitFor();
  await look("upstream");

  // Who has changed the route since yesterday?
  await open("Audit log");
  await page.getByLabel("When").selectOption({ label: "yesterday and today" });
  await page.getByLabel("What").fill("route orders");
  await page.getByRole("button", { name: "Search" }).click();
  await page.waitForURL(/about=/);
  await page.getByRole("row").filter({ hasText: "route/orders" }).getByText("dev", { exact: true }).first().waitFor();
  await look("audit");

  // A route is edited: first the difference, then every node has it.
  await open("Routes");
  await look("routes");
  await page.getByRole("link", { name: "orders", exact: true }).first().click();
  await page.getByRole("link", { name: "Edit…" }).click();
  const text = page.getByLabel("Resource file");
  await text.fill((await text.inputValue()).replace("/orders/", "/purchases/"));
  await page.getByRole("button", { name: "Review the change…" }).click();
  await page.locator("ins", { hasText: "/purchases/" }).waitFor();
  await look("review", ["light", "dark"]);
  await page.getByRole("button", { name: "Apply" }).click();
  await sees(/^Done/);
  await look("applied");

  // How many requests does a customer have in flight?
  await open("Limits");
  await page.getByRole("link", { name: "parallel", exact: true }).first().click();
  await page.getByLabel("Counted by consumer").fill("acme");
  await page.getByRole("button", { name: "Show", exact: true }).click();
  await sees("0 of 4 places in use");
  await look("places");

  // And a key revoked.
  await open("Keys");
  await look("keys");
  await page.getByRole("link", { name: key }).click();
  await look("key");
  await page.getByRole("link", { name: "Revoke…" }).click();
  await sees("cannot be undone");
  await page.getByRole("button", { name: `Revoke the key ${key}` }).click();
  await sees(/^Done/);
  await open("Keys");
  await page.getByRole("table", { name: "Revoked and expired keys" }).getByRole("link", { name: key }).waitFor();
  assert.equal(await page.getByRole("table", { name: "Valid keys" }).getByRole("link", { name: key }).count(), 0);
  await look("keys-revoked");

  for (const title of ["Traffic", "Suspensions", "Consumers", "Limits", "Policies", "Issuers", "Certificates"]) {
    await open(title);
    await page.getByRole("heading", { level: 1, name: title }).waitFor();
    await look(title.toLowerCase());
  }
  // Without scripts everything is there; it is only not kept up to date.
  const plain = await browser.newContext({ javaScriptEnabled: false, storageState: await context.storageState() });
  const still = await plain.newPage();
  await still.goto(new URL("/", page.url()).href);
  await still.getByRole("heading", { name: "Nodes" }).waitFor();
}

async function halfDown() {
  // Which nodes hold a write up? One can still sign in to find out, and who was signed in still is.
  const fresh = address();
  await page.goto(new URL("/", fresh).href);
  await page.getByRole("heading", { name: "Overview" }).waitFor();
  await page.goto(fresh);
  await sees("No leader: read only");
  await sees(/2 of 3 voters must respond, and node-\d and node-\d do not/);
  await look("half-down");
  for (const title of ["Routes", "Keys", "Upstreams", "Audit log"]) {
    const began = performance.now();
    await open(title);
    await page.getByRole("heading", { level: 1, name: title }).waitFor();
    wrong.push(...(performance.now() - began > 20_000 ? [`${title} hangs`] : []));
  }
  await look("half-down-audit");
}

await walk({ healthy, "half-down": halfDown }[part]);
