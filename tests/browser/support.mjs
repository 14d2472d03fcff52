// Does the daily tasks of support staff as `ada`, an operator of the team `shop`. tests/admin/console/support.rs sets the
// team up. See session.mjs.
//
//   node support.mjs GATEWAY
//
// GATEWAY is the HOST:PORT at which the customer calls the API.
import assert from "node:assert/strict";
import { once } from "node:events";
import { get } from "node:http";
import { context, heading, look, open, page, sees, signIn, walk } from "./session.mjs";

const [gateway] = process.argv.slice(2);
const press = (name) => page.getByRole("button", { name, exact: true }).click();
const follow = (name) => page.getByRole("main").getByRole("link", { name, exact: true }).first().click();

/** The status of the customer's request. A limit gives 503 until the cluster has confirmed it. */
async function order(key, attempts = 100) {
  const [response] = await once(get(`http://${gateway}/orders`, { headers: { host: "shop.test", "x-api-key": key } }), "response");
  response.resume();
  return response.statusCode === 503 && attempts > 0 ? order(key, attempts - 1) : response.statusCode;
}

async function signUp() {
  await follow("Sign up a customer…");
  await page.getByLabel("Name").fill("acme");
  const plan = page.getByRole("combobox", { name: "Plan" });
  assert.deepEqual(await plan.getByRole("option").allInnerTexts(), ["No plan", "shop-gold", "shop-pro"]);
  await plan.selectOption("shop-pro");
  await page.getByRole("checkbox", { name: "customer" }).check();
  await look("sign-up");
  await press("Sign up");
  await heading("acme is signed up");
}

/** Returns the key. */
async function createKey() {
  await follow("Create a key…");
  await page.getByLabel("Name of the key").fill("production");
  await page.getByLabel("Expires").selectOption({ label: "in 90 days" });
  await page.getByRole("button", { name: "Create the key" }).dblclick();
  await heading("acme has a new key");
  const key = await page.getByText(/^qk_/).innerText();
  await look("key-created");
  await context.grantPermissions(["clipboard-read", "clipboard-write"]);
  await press("Copy the key");
  await page.getByRole("button", { name: "Copied", exact: true }).waitFor();
  assert.equal(await page.evaluate(() => navigator.clipboard.readText()), key);
  assert.ok(!page.url().includes(key));
  // A reload sends the form again.
  await page.reload();
  await heading("The key exists already");
  assert.ok(!(await page.content()).includes(key));
  return key;
}

/** On a phone, the menu is folded and the first row is in the upper half of the screen. */
async function findCustomerOnAPhone() {
  await page.setViewportSize({ width: 390, height: 844 });
  await page.getByRole("navigation").waitFor({ state: "hidden" });
  await press("Menu");
  await open("Consumers");
  await heading("Consumers");
  const { y } = await page.getByRole("rowheader", { name: "acme" }).boundingBox();
  assert.ok(y < 844 / 2, `the first row is at ${y} px`);
  await page.getByText("More filters").click();
  await page.getByRole("textbox", { name: "Plan" }).fill("shop-pro");
  await press("Search");
  await sees("(1 set)");
  await follow("acme");
  await page.setViewportSize({ width: 1280, height: 900 });
}

await walk(async () => {
  await signIn();
  await page.getByRole("banner").getByText("production").waitFor();
  await look("team-overview");
  await signUp();
  const key = await createKey();
  assert.equal(await order(key), 200);
  await findCustomerOnAPhone();

  await follow("Change the plan…");
  await page.getByRole("combobox", { name: "Plan" }).selectOption("shop-gold");
  await press("Change the plan");
  await heading("acme has the plan shop-gold");
  await follow("Open the consumer");
  await sees("90000/month (plan shop-gold)");

  await follow("Grant credit…");
  await page.getByLabel("Amount of credit").fill("500");
  await press("Grant credit…");
  await press("Grant acme 500 credit of shop-monthly");
  await heading("The credit is granted");
  await follow("Back to the limit");
  await follow("acme");

  await follow("Revoke…");
  await page.getByRole("button", { name: /^Revoke the key/ }).click();
  await sees("Done on every node");
  assert.equal(await order(key), 401);
  await follow("Back to the key");
  await follow("acme");
  for (const change of ["revoked a key of acme", "made a grant to acme", "changed the consumer acme", "signed up acme"]) {
    await page.getByRole("region", { name: "Recent changes" }).getByRole("rowheader", { name: `ada ${change}` }).waitFor();
  }
  await look("team-consumer");

  await open("Usage");
  await page.getByRole("rowheader", { name: "acme" }).waitFor();
  await look("usage");
});
