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
const FORMS = "main form:has(input:not([type]), textarea)";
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

/** A tab for each width, in which pages are laid out. That takes a fraction of the time of opening and drawing them. */
const rulers = new Map();
async function openRulers() {
  for (const width of [PHONE, DESKTOP]) {
    const tab = await context.newPage();
    await tab.setViewportSize({ width, height: 900 });
    await tab.goto(new URL("/state", page.url()).href);
    rulers.set(width, tab);
  }
  await page.bringToFront();
}

/** Runs in a ruler. */
function layOut([markup, rowsMax, formSelector]) {
  const empty = document.body;
  empty.replaceWith(new DOMParser().parseFromString(markup, "text/html").body);
  const all = (selector) => [...document.querySelectorAll(selector)];
  const found = {
    wide: all("html, section, .where").filter((part) => part.scrollWidth > part.clientWidth + 1).map((part) => part.id || part.tagName),
    hasJoinedTimes: all("time + small").some((part) => getComputedStyle(part).display === "inline"),
    menu: all("nav a").map((link) => link.href),
    links: all('main a[href^="/"]').map((link) => link.href.split("#")[0]),
    hasUnpagedList: all("table:not(.paged table)").some((table) => table.tBodies[0].rows.length >= rowsMax),
    lists: all(".paged:has(table)").filter((list) => list.textContent.includes("Next page")).map((list) => list.id),
    hasSearch: all("main form[method=get] input:not([type])").length > 0,
    forms: all(formSelector).map((form) => `${form.getAttribute("action")} ${form.querySelector("[name=do]")?.value} ${[...form.elements].map((it) => it.name)}`),
  };
  document.body.replaceWith(empty);
  return found;
}

/** Checks that a page fits each width, and returns its links, lists and forms. */
async function inspect(where, markup) {
  let found;
  for (const [width, tab] of rulers) {
    found = await tab.evaluate(layOut, [markup, PAGE_ROWS, FORMS]);
    if (found.wide.length > 0) wrong.push(`${where}: too wide at ${width} px: ${found.wide}`);
    if (found.hasJoinedTimes) wrong.push(`${where}: two times run together at ${width} px`);
  }
  return found;
}

/** The next page has other rows, and on a phone it comes into view. */
async function checkList(where, address, id) {
  await resize(PHONE);
  await page.goto(address);
  const list = page.locator(`#${id}`);
  // Targets with the same URL differ only in the link to their upstream.
  const rows = () => list.locator("tbody :is(th, a)").allTextContents();
  const first = await rows();
  assert.equal(await leave(() => list.getByText("Next page").click()), 200, where);
  assert.notDeepEqual(await rows(), first, where);
  await page.waitForFunction((id) => Math.abs(document.getElementById(id).getBoundingClientRect().top) < innerHeight, id);
}

/** The form keeps its text through an update, without a session, and after an error. */
async function checkForm(where, address, index) {
  await resize(DESKTOP);
  await page.goto(address);
  const form = page.locator(FORMS).nth(index);
  const fields = await form.locator(`input:not([type], [name=${SECRET_FIELD}]), textarea`).all();
  for (const field of fields) await field.fill(TYPED);
  const kept = () => page.locator("main").locator("input:not([type]), textarea").evaluateAll((all, text) => all.filter((it) => it.value === text).length, TYPED);
  const submit = () => form.locator("button").last().press("Enter");

  if (await form.evaluate((it) => Boolean(it.closest("[data-live]")))) {
    await page.evaluate(() => (document.activeElement.blur(), globalThis.refresh()));
    assert.equal(await kept(), fields.length, `${where} after an update`);
  }

  const cookies = await context.cookies();
  await context.clearCookies();
  await submit();
  await page.locator("#lost", { hasText: "You are signed out" }).waitFor();
  assert.equal(await kept(), fields.length, `${where} without a session`);
  await context.addCookies(cookies);

  const status = await leave(submit);
  const isError = status >= 400 || (await page.locator("main .notice.bad").count()) > 0;
  if (status >= 500 || (isError && (await kept()) < fields.length)) wrong.push(`${where} loses its text with ${status}`);
  await inspect(where, await page.content());
}

/** Reads the longest address of each shape, which has the longest names, and asks for each kind of link of each page. */
async function crawl(operator, tried) {
  const responses = new Map();
  const get = async (link) => {
    const response = await fetch(link);
    return { status: response.status, type: response.headers.get("content-type"), markup: await response.text() };
  };
  const ask = async (link) => responses.get(link) ?? responses.set(link, await rulers.get(DESKTOP).evaluate(get, link)).get(link);
  const isFirst = (name) => !tried.has(name) && tried.add(name);

  const { menu: queue } = await inspect(operator, await page.content());
  const known = new Set(queue.map(shape));
  for (const address of queue) {
    const where = `${operator}: ${address}`;
    const { status, markup } = await ask(address);
    assert.equal(status, 200, `${where}: ${markup}`);
    const { links, hasUnpagedList, lists, hasSearch, forms } = await inspect(where, markup);
    for (const [kind, same] of Map.groupBy(links, shape)) {
      const longest = same.reduce((one, other) => (other.length > one.length ? other : one));
      const isNew = !known.has(kind) && !/[?,]([a-z]+-)?page(,|$)/.test(kind);
      for (const link of new Set([longest, same.at(-1)])) {
        const { status, type } = await ask(link);
        // A rollback can conflict with later changes.
        if (status >= 400 && !(link.includes("do=rollback") && [400, 409].includes(status))) wrong.push(`${where}: ${link} gives ${status}`);
        if (isNew && link === longest && status === 200 && type.startsWith("text/html")) {
          known.add(kind);
          queue.push(link);
        }
      }
    }
    // The effect of a change is reviewed as a whole.
    if (hasUnpagedList && !/\/(change|history\/)/.test(address)) wrong.push(`${where}: a long list has no pages`);
    if (lists.length > 0 && !hasSearch) wrong.push(`${where}: no search`);
    for (const id of lists) {
      if (isFirst(`${new URL(address).pathname}#${id} list`)) await checkList(where, address, id);
    }
    for (const [index, name] of forms.entries()) {
      if (isFirst(name)) await checkForm(`${where}: ${name}`, address, index);
    }
  }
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
  // The script fills in the numbers when the editor is first drawn.
  await page.locator(".numbers", { hasText: /^1\s2\s3$/ }).waitFor();
  await look("editor-error", ["light", "dark"]);
  await type("consumers: { typed: {} }");
  await enter("button", "Apply");
  await heading(/^Applied$/);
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
  // The console itself may take 60 s for a write among so many resources.
  context.setDefaultTimeout(90_000);
  context.on("request", (request) => reached.add(new URL(request.url()).pathname));
  // A hidden page does not update itself, so no update replaces what a check is reading. work.mjs checks the updates.
  await context.addInitScript(() => {
    Object.defineProperty(document, "hidden", { value: true, configurable: true });
    // The script gives up on a node after 8 s, which a busy machine can take.
    AbortSignal.timeout = () => undefined;
  });
  const tried = new Set();
  for (const operator of [...others, process.env.QUORATE_CONTEXT]) {
    process.env.QUORATE_CONTEXT = operator;
    await page.goto("about:blank");
    await signIn();
    if (rulers.size === 0) await openRulers();
    await crawl(operator, tried);
  }
  await resize(DESKTOP);
  await page.goto(new URL("/state", page.url()).href);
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
