// Walks every page, list and form of the web console without naming one. It begins at the menu, follows each kind of link,
// and ends by comparing the paths that it has reached with the console's tables of pages. tests/admin/console/walk.rs fills
// the cluster. See session.mjs.
//
//   node walk.mjs everything CONTEXT…    as the admin of QUORATE_CONTEXT, and as the operator of each CONTEXT
//   node walk.mjs billing-day CUSTOMER   just after the end of the customer's billing day
import assert from "node:assert/strict";
import { globSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { context, heading, look, open, page, sees, signIn, walk, wrong } from "./session.mjs";

const [part, ...parameters] = process.argv.slice(2);
const [DESKTOP, PHONE] = [1280, 390];
const PAGE_ROWS = 50;
/** Wrong for nearly every field, and not safe in markup or in a URL. */
const TYPED = 'a "b" <c> & d';
/** May hold a secret, so its text must not come back. */
const SECRET_FIELD = "credential";
const reached = new Set();

const resize = (width) => page.setViewportSize({ width, height: 900 });

/** Addresses with the same shape show the same page for different objects. */
function shape(address) {
  const { pathname, searchParams } = new URL(address);
  const fields = [...searchParams].map(([name, value]) => (["do", "view"].includes(name) ? `${name}=${value}` : name));
  return `${pathname.replace(/^(\/history|\/requests)\/.+/, "$1/ID")}?${fields.sort()}`;
}

/** Does what leads to another page, and returns that page's status. */
async function leave(action) {
  const response = page.waitForResponse((response) => response.request().isNavigationRequest());
  await Promise.all([response, page.waitForEvent("load"), action()]);
  return (await response).status();
}

async function checkWidths(where) {
  for (const width of [PHONE, DESKTOP]) {
    await resize(width);
    const wide = await page.evaluate(() =>
      [document.documentElement, ...document.querySelectorAll("section, .where")].filter((part) => part.scrollWidth > part.clientWidth + 1).map((part) => part.id || part.tagName),
    );
    if (wide.length > 0) wrong.push(`${where}: too wide at ${width} px: ${wide}`);
  }
}

/** A full table has a next page and a search, and on a phone the next page comes into view. */
async function checkLists(where) {
  const address = page.url();
  const unpaged = await page.locator("table").evaluateAll((tables, most) => tables.filter((it) => it.tBodies[0].rows.length >= most && !it.closest(".paged")).length, PAGE_ROWS);
  // The effect of a change is reviewed as a whole.
  if (unpaged > 0 && !/\/(change|history\/)/.test(address)) wrong.push(`${where}: a long list has no pages`);
  const ids = await page.locator(".paged:has(table)", { hasText: "Next page" }).evaluateAll((lists) => lists.map((list) => list.id));
  for (const id of ids) {
    if ((await page.locator("main form[method=get] input:not([type=hidden])").count()) === 0) wrong.push(`${where}: no search`);
    const list = page.locator(`#${id}`);
    const rows = () => list.locator("tbody tr").allInnerTexts();
    const first = await rows();
    await resize(PHONE);
    assert.equal(await leave(() => list.getByRole("link", { name: "Next page" }).click()), 200, where);
    assert.notDeepEqual(await rows(), first, where);
    await page.waitForFunction((id) => Math.abs(document.getElementById(id).getBoundingClientRect().top) < innerHeight, id);
    await resize(DESKTOP);
    await page.goto(address);
  }
}

/** Each form keeps its text without a session, and after an error. */
async function checkForms(where, seen) {
  const address = page.url();
  const forms = page.locator("main form").filter({ has: page.locator("input:not([type]), textarea") });
  const names = await forms.evaluateAll((all) => all.map((form) => `${form.getAttribute("action")} ${form.querySelector("[name=do]")?.value} ${[...form.elements].map((it) => it.name)}`));
  for (const [index, name] of names.entries()) {
    if (seen.has(name)) continue;
    seen.add(name);
    const form = forms.nth(index);
    const fields = await form.locator(`input:not([type], [name=${SECRET_FIELD}]), textarea`).all();
    for (const field of fields) await field.fill(TYPED);
    const kept = () => page.locator("main").locator("input:not([type]), textarea").evaluateAll((all, text) => all.filter((it) => it.value === text).length, TYPED);
    const submit = () => form.getByRole("button").last().press("Enter");

    if (await form.evaluate((it) => Boolean(it.closest("[data-live]")))) {
      await page.evaluate(() => (document.activeElement.blur(), globalThis.refresh()));
      assert.equal(await kept(), fields.length, `${where}: ${name} after an update`);
    }

    const cookies = await context.cookies();
    await context.clearCookies();
    await submit();
    await sees("You are signed out");
    await page.locator("main form[aria-busy=true]").waitFor({ state: "detached" });
    assert.equal(await kept(), fields.length, `${where}: ${name} without a session`);
    await context.addCookies(cookies);

    const status = await leave(submit);
    const isError = status >= 400 || (await page.locator("main .notice.bad").count()) > 0;
    if (status >= 500 || (isError && (await kept()) < fields.length)) wrong.push(`${where}: ${name} loses its text with ${status}`);
    await checkWidths(`${where}: ${name}`);
    await page.goto(address);
  }
}

/** Opens the longest address of each shape, which has the longest names, and asks for each kind of link of each page. */
async function crawl(operator, formsSeen) {
  const queue = await page.locator("nav a").evaluateAll((links) => links.map((link) => link.href));
  const known = new Set(queue.map(shape));
  for (const address of queue) {
    const where = `${operator}: ${address}`;
    const opened = (await page.goto(address)).status();
    if (opened !== 200) {
      wrong.push(`${where} gives ${opened}`);
      continue;
    }
    await checkWidths(where);
    const links = await page.locator("main a[href]").evaluateAll((all) => all.map((link) => link.href.split("#")[0]));
    for (const [kind, same] of Map.groupBy(links, shape)) {
      const longest = same.reduce((one, other) => (other.length > one.length ? other : one));
      // A file is no page, and a rollback can conflict with later changes.
      const isPage = !kind.includes(".csv?") && !(kind.includes("do=rollback") && (await ask(longest)) !== 200);
      const isNew = isPage && !known.has(kind) && !/[?,]([a-z]+-)?page(,|$)/.test(kind);
      if (isNew) {
        known.add(kind);
        queue.push(longest);
      }
      for (const link of new Set([longest, same.at(-1)]).difference(new Set(queue))) {
        const status = await ask(link);
        if (status >= 400 && !(kind.includes("do=rollback") && [400, 409].includes(status))) wrong.push(`${where}: ${link} gives ${status}`);
      }
    }
    await checkLists(where);
    await checkForms(where, formsSeen);
  }
}

const statuses = new Map();
async function ask(link) {
  if (!statuses.has(link)) statuses.set(link, await page.evaluate(async (link) => (await fetch(link)).status, link));
  return statuses.get(link);
}

/** Presses Tab until the element has the focus. */
async function tabTo(element) {
  for (let presses = 0; !(await element.evaluate((it) => it === document.activeElement)); presses++) {
    assert.ok(presses < 100, "the keyboard does not reach it");
    await page.keyboard.press("Tab");
  }
}

async function editWithTheKeyboardAlone() {
  const enter = async (role, name) => {
    await tabTo(page.getByRole(role, { name, exact: true }));
    await leave(() => page.keyboard.press("Enter"));
  };
  const type = async (text) => {
    await tabTo(page.getByLabel("Resource file"));
    await page.keyboard.press("ControlOrMeta+A");
    await page.keyboard.type(text);
    await enter("button", "Review the change…");
  };
  await enter("link", "Listeners");
  await enter("link", "Add or change with a resource file…");
  await type("consumers:\n  typed: {}\nlimitz: {}");
  await sees("The text has 1 error");
  assert.match(await page.locator(".places").innerText(), /^line 3 [^`]+$/);
  assert.equal(await page.locator(".numbers").innerText(), "1\n2\n3");
  await look("editor-error", ["light", "dark"]);
  await type("consumers: { typed: {} }");
  await enter("button", "Apply");
  await heading("Applied");
}

/** The browser drops the cookie after 8 hours, when the node ends the session too. */
async function sessionEnds() {
  const [{ name, secure, expires }] = await context.cookies();
  assert.match(name, /^__Host-/);
  assert.ok(secure);
  assert.equal(Math.round((expires - Date.now() / 1000) / 3600), 8);
  await open("Teams");
  await heading("Teams");
  await context.clearCookies();
  await page.evaluate(() => delete document.hidden);
  await page.getByRole("button", { name: "Sign in" }).waitFor();
}

/** The paths in the tables of pages, and those that the tables take from constants. */
function definedPaths() {
  const sources = globSync(join(import.meta.dirname, "../../node/console/src/{pages.rs,pages/**/*.rs}")).map((file) => readFileSync(file, "utf8"));
  return [...sources.join("").matchAll(/(?:\bpath: |const \w+: &str = )"(\/[^"]*)"/g)].map(([, path]) => path);
}

async function everything(...others) {
  context.on("request", (request) => reached.add(new URL(request.url()).pathname));
  // A hidden page does not update itself, so no update replaces what a check is reading. work.mjs checks the updates.
  await page.addInitScript(() => Object.defineProperty(document, "hidden", { value: true, configurable: true }));
  const formsSeen = new Set();
  for (const operator of [...others, process.env.QUORATE_CONTEXT]) {
    process.env.QUORATE_CONTEXT = operator;
    statuses.clear();
    await page.goto("about:blank");
    await signIn();
    await crawl(operator, formsSeen);
  }
  await editWithTheKeyboardAlone();
  await sessionEnds();
  const defined = definedPaths();
  assert.ok(defined.length > 25, `${defined}`);
  assert.deepEqual(defined.filter((path) => !reached.has(path)), []);
  // The browser logs every rejected request as an error. The walk has judged their statuses itself.
  wrong.splice(0, wrong.length, ...wrong.filter((error) => !error.includes("Failed to load resource: the server responded with a status of 4")));
}

async function billingDay(customer) {
  await signIn();
  await open("Usage");
  await page.getByLabel("Or a day in it").fill("2020-01-31");
  await leave(() => page.getByRole("button", { name: "Show" }).click());
  await sees("in the window of 2020-01-31");
  await page.getByRole("combobox", { name: "Window" }).selectOption("previous");
  await leave(() => page.getByRole("button", { name: "Show" }).click());
  await sees("in the previous window");
  await page.getByRole("rowheader", { name: customer }).waitFor();
  await look("billing-day");
}

await walk(() => ({ everything, "billing-day": billingDay })[part](...parameters));
