// Opens every menu entry in each role, and checks that pages lose no typed work and do not stand still in silence.
// tests/admin/console/truth.rs sets the cluster up. See session.mjs.
//
//   node work.mjs CONTEXT…
//
// Each CONTEXT is the file of an operator with another role than that of QUORATE_CONTEXT.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { address, context, heading, page, sees, signIn, walk, wrong } from "./session.mjs";

const { QUORATECTL, QUORATE_CONTEXT: admin } = process.env;
const ctl = (line) => execFileSync(QUORATECTL, ["--context", admin, "--yes", ...line.split(" ")], { stdio: "pipe" }).toString();
const go = (path) => page.goto(new URL(path, page.url()).href);
const press = (name, on = page) => on.getByRole("button", { name }).click();
const route = (path) => `routes: { alpha: { paths: [/${path}], upstream: alpha } }`;
const editor = page.getByLabel("Resource file");

async function everyMenuEntry() {
  for (const operator of [...process.argv.slice(2), admin]) {
    process.env.QUORATE_CONTEXT = operator;
    await context.clearCookies();
    await signIn();
    const paths = await page.locator("nav a").evaluateAll((links) => links.map((link) => link.pathname));
    assert.ok(paths.length >= 18, `${paths}`);
    for (const path of paths) {
      const status = (await go(path)).status();
      assert.deepEqual([status, await page.locator("main .notice.bad").allInnerTexts()], [200, []], `${operator}: ${path}`);
    }
  }
}

async function updatesOrSaysThatItIsPaused() {
  ctl("suspensions add --consumer acme --for 1h");
  await go("/");
  await page.getByRole("link", { name: "See who, and why" }).click({ modifiers: ["Control"] });
  await page.bringToFront();
  ctl("suspensions add --ip 192.0.2.1 --for 1h");
  await sees("2 callers suspended");
  await page.getByText("2 callers suspended").selectText();
  ctl("suspensions add --ip 192.0.2.2 --for 1h");
  await sees("Updates are paused");
  await page.evaluate(() => getSelection().removeAllRanges());
  await sees("3 callers suspended");
}

async function correctedTextIsReviewedAgain() {
  await go("/edit?kind=route&name=alpha");
  await editor.fill(route("first"));
  await press("Review the change…");
  await sees("What changes");
  await editor.fill(route("second"));
  await press("Apply");
  await sees("The text has changed since its review");
  await press("Apply");
  await heading(/^Applied$/);
  assert.match(ctl("routes get alpha"), /second/);
}

async function diffsWrapOnAPhone() {
  await go("/edit");
  await editor.fill(route("x".repeat(200)));
  await press("Review the change…");
  await page.setViewportSize({ width: 390, height: 900 });
  assert.ok(await page.locator(".diff").evaluate((diff) => diff.scrollWidth <= diff.clientWidth));
}

async function aLongNameLeavesOtherColumnsInView() {
  await go("/consumers");
  assert.ok(await page.locator("#list").evaluate((list) => list.scrollWidth <= list.clientWidth));
}

/** A restart ends a session as signing out does, because sessions are only in the node's memory. */
async function outlastsItsSession(path, label, text, button, { isSent }) {
  await go(path);
  const field = page.getByLabel(label);
  await field.fill(text);
  const other = await context.newPage();
  await other.goto(page.url());
  await press("Sign out", other);
  await other.getByRole("button", { name: "Sign in" }).waitFor();
  await page.bringToFront();
  // A page that is left alone notices at its next update.
  if (isSent) await press(button);
  await sees("You are signed out");
  await page.locator("form[aria-busy=true]").waitFor({ state: "detached" });
  assert.equal(await field.count(), 1, "the form is gone");
  assert.equal(await field.inputValue(), text);
  await other.goto("about:blank");
  await other.goto(address());
  await other.getByRole("heading", { name: "Overview" }).waitFor();
  await other.close();
  // The next update removes the notice, which moves the button. That must not happen in the middle of the click.
  await page.bringToFront();
  await page.locator("#lost").waitFor({ state: "hidden" });
  await press(button);
}

async function anEditOutlastsItsSession() {
  await outlastsItsSession("/edit", "Resource file", route("kept"), "Review the change…", { isSent: true });
  await sees("What changes");
}

async function aGrantOutlastsItsSession() {
  await outlastsItsSession("/limits?name=monthly&subject=acme", "Amount of credit", "250", "Grant credit…", { isSent: false });
  await heading("Grant acme 250 credit");
}

async function aSignUpOutlastsItsSession() {
  await outlastsItsSession("/consumers/new", /^Name/, "patient", "Sign up", { isSent: true });
  await heading("patient is signed up");
}

async function aNewAddressSignsInAfterSigningOut() {
  await press("Sign out");
  await page.getByRole("button", { name: "Sign in" }).waitFor();
  await signIn();
}

await walk(async () => {
  const failures = [];
  for (const check of [
    everyMenuEntry,
    updatesOrSaysThatItIsPaused,
    correctedTextIsReviewedAgain,
    diffsWrapOnAPhone,
    aLongNameLeavesOtherColumnsInView,
    anEditOutlastsItsSession,
    aGrantOutlastsItsSession,
    aSignUpOutlastsItsSession,
    aNewAddressSignsInAfterSigningOut,
  ]) {
    await page.setViewportSize({ width: 1280, height: 900 });
    await check().catch(async (error) => {
      failures.push(`${check.name}: ${error.message}`);
      process.env.QUORATE_CONTEXT = admin;
      await page.goto("about:blank");
      await signIn();
    });
  }
  // The browser logs the requests of the ended session as errors.
  wrong.splice(0, wrong.length, ...wrong.filter((error) => !error.includes("status of 401")), ...failures);
});
