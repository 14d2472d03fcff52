// Logins to an application behind the gateway, in Chromium. tests/identity/browser_login.rs starts the servers.
//
//   CHROMIUM=… node login.mjs recipe APP ISSUER LOGOUT BURST    follows docs/browser-login.md, from login to logout
//   CHROMIUM=… node login.mjs forms OWN OTHER TOKEN             submits the forms at OWN and OTHER, with TOKEN in a cookie
import assert from "node:assert/strict";
import { setTimeout as pause } from "node:timers/promises";
import { chromium } from "playwright-core";

const DEADLINE_MS = 60_000;
/** Each poll counts against the user's limit. A refresh is due within 2 s, so waiting for it takes at most 9 requests. */
const POLL_MS = 250;

const browser = await chromium.launch({
  executablePath: process.env.CHROMIUM,
  args: [
    ...["--disable-gpu", "--disable-quic", "--disable-background-networking", "--disable-component-update", "--disable-sync"],
    // The provider's pages import a font from the internet.
    ...["--no-proxy-server", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE localhost, EXCLUDE 127.0.0.1"],
  ],
});

/** A page with cookies of its own. */
async function newPage() {
  const context = await browser.newContext({ ignoreHTTPSErrors: true });
  context.setDefaultTimeout(DEADLINE_MS);
  return context.newPage();
}

const press = (page, name) => page.getByRole("button", { name }).click();

/** Sends a request from the page. A redirect to the login has the status 0. */
const request = (page, headers = {}) =>
  page.evaluate(async (headers) => {
    const response = await fetch("/data", { headers, redirect: "manual", cache: "no-store" });
    return { status: response.status, body: await response.text() };
  }, headers);

async function recipe(app, issuer, logout, burst) {
  const original = `${app}/reports/a%20b?from=2024-01-01&tag=x%26y&tag=z`;
  const ada = await logIn(original, issuer, "ada");
  const forged = await request(ada, { "X-Auth-Request-User": "grace", "X-Auth-Request-Email": "grace@example.com" });
  assert.match(forged.body, /<h1>ada ada@example\.com<\/h1>/, "the client's own headers must be replaced");

  // Each refresh needs the token from the previous one, which only the new cookie holds.
  for (let round = 0; round < 3; round += 1) await untilRefresh(ada, issuer, [200]);

  const grace = await logIn(`${app}/`, issuer, "grace");
  await exhaustLimit(grace, Number(burst));
  // More requests than a shared bucket would have regained.
  for (let sent = 0; sent < 10; sent += 1) assert.equal((await request(ada)).status, 200, "each user has a bucket");
  // A 429 must carry the new cookie too. The bucket regains a request every few seconds, hence the 200.
  for (let round = 0; round < 2; round += 1) await untilRefresh(grace, issuer, [429, 200]);

  await logOut(ada, app, logout);
  await ada.goto(original);
  await ada.getByPlaceholder("Enter any login").waitFor();
  assert.equal((await refreshes(issuer)).rejected, 0);
}

/** Opens `url` in a new browser context, logs in at the provider, and returns the page. */
async function logIn(url, issuer, user) {
  const page = await newPage();
  await page.goto(url);
  assert.equal(new URL(page.url()).origin, issuer, await page.content());
  await page.getByPlaceholder("Enter any login").fill(user);
  await page.getByPlaceholder("and password").fill("password");
  await press(page, "Sign-in");
  await press(page, "Continue");
  await page.waitForURL((reached) => reached.origin !== issuer);
  assert.equal(page.url(), url, "the login must end at the original URL");
  assert.equal(await page.getByRole("heading").innerText(), `${user} ${user}@example.com`);
  return page;
}

const refreshes = async (issuer) => (await fetch(`${issuer}/refreshes`)).json();

/** Sends requests until the provider has granted one more refresh. Each response must have one of `statuses`. */
async function untilRefresh(page, issuer, statuses) {
  const before = await refreshes(issuer);
  const deadline = performance.now() + DEADLINE_MS;
  while (performance.now() < deadline) {
    const { status } = await request(page);
    const { granted, rejected } = await refreshes(issuer);
    assert.equal(rejected, 0, `the provider rejected a refresh token after ${granted} refreshes; status ${status}`);
    assert.ok(statuses.includes(status), `status ${status} after ${granted} refreshes`);
    if (granted > before.granted) return;
    await pause(POLL_MS);
  }
  assert.fail("the session was not refreshed");
}

/** Sends requests until one gets 429. The login has used one request of the burst. */
async function exhaustLimit(page, burst) {
  for (let admitted = 1; admitted < 2 * burst; admitted += 1) {
    const { status, body } = await request(page);
    if (status === 200) continue;
    assert.equal(status, 429, body);
    assert.ok(admitted >= burst, `only ${admitted} requests were admitted`);
    return;
  }
  assert.fail(`${2 * burst} requests were admitted`);
}

async function logOut(page, app, logout) {
  // The first tab stays in the application, to send requests afterwards.
  const tab = await page.context().newPage();
  await tab.goto(logout);
  await press(tab, "Yes, sign me out");
  await tab.getByRole("heading", { name: "Sign-out Success" }).waitFor();
  await tab.close();
  assert.deepEqual(await page.context().cookies(app), []);
  assert.equal((await request(page, { Accept: "application/json" })).status, 401);
}

async function forms(own, other, token) {
  const page = await newPage();
  await page.context().addCookies([{ name: "auth", value: token, url: new URL(own).origin, sameSite: "Lax" }]);
  // The origins differ only in the port, so `SameSite` does not stop the cookie: the gateway must.
  assert.equal(await submit(page, other, token), 401);
  assert.equal(await submit(page, own, token), 200);
}

/** Submits the form at `url`, checks that the browser sent the token, and returns the response's status. */
async function submit(page, url, token) {
  await page.goto(url);
  const posted = page.waitForResponse((response) => response.request().method() === "POST");
  await press(page, "Send");
  const response = await posted;
  const { cookie, origin } = await response.request().allHeaders();
  assert.deepEqual({ cookie, origin }, { cookie: `auth=${token}`, origin: new URL(url).origin });
  await page.waitForURL(response.url());
  return response.status();
}

const [part, ...parameters] = process.argv.slice(2);
try {
  await { recipe, forms }[part](...parameters);
} catch (error) {
  for (const page of browser.contexts().flatMap((context) => context.pages())) {
    console.error(`${page.url()}\n${await page.locator("body").innerText().catch(String)}`);
  }
  throw error;
} finally {
  await browser.close();
}
