// Six things that pages do better with a script; all of them work without.
"use strict";

// Signs in with the code behind the # of the address, and takes it out of the address and the history first.
const signIn = document.getElementById("sign-in");
function useCode() {
  if (!signIn || location.hash.length <= 1) return;
  signIn.elements.code.value = location.hash.slice(1);
  history.replaceState(null, "", location.pathname);
  signIn.submit();
}
useCode();
// A new address differs only behind the #, so it does not load the page again.
addEventListener("hashchange", useCode);

// A double click sends a form once. The browser would drop the first response, and with it a new key's secret.
const RESEND_MS = 2000;
let sentAt = -RESEND_MS;
/** Whether a form is being sent after the node has confirmed the session. */
let isConfirmed = false;
document.addEventListener("submit", async (event) => {
  if (isConfirmed || !event.target.closest(".inside main")) return;
  // Without a session, or without the node, another page would replace what was typed.
  event.preventDefault();
  if (event.timeStamp - sentAt < RESEND_MS) return;
  sentAt = event.timeStamp;
  hasWork = event.target.ariaBusy = true;
  isConfirmed = await update(async () => (await load("/state")).status !== 401);
  event.target.ariaBusy = false;
  if (isConfirmed) setTimeout(() => (event.target.requestSubmit(event.submitter), (isConfirmed = false)));
  else sentAt = -RESEND_MS;
});

// Numbers the lines of the editor, to which its errors refer.
const editor = document.querySelector("textarea");
if (editor) {
  const numbers = Object.assign(document.createElement("div"), { className: "numbers", ariaHidden: "true" });
  const follow = () => {
    numbers.textContent = editor.value.split("\n").map((_, index) => index + 1).join("\n");
    numbers.style.height = `${editor.offsetHeight}px`;
    numbers.scrollTop = editor.scrollTop;
  };
  editor.wrap = "off";
  editor.parentElement.after(numbers);
  for (const name of ["input", "scroll"]) editor.addEventListener(name, follow);
  new ResizeObserver(follow).observe(editor);
}

// Copies a new key. If the browser refuses, the key is selected instead.
const copy = document.getElementById("copy");
if (copy) {
  copy.hidden = false;
  copy.addEventListener("click", async () => {
    const secret = document.querySelector(".secret");
    try {
      await navigator.clipboard.writeText(secret.textContent);
      copy.textContent = "Copied";
    } catch {
      getSelection().selectAllChildren(secret);
      copy.textContent = "Not copied: copy the selected text";
    }
  });
}

// Shows the values of one moment in all graphs: under the pointer or a finger, or chosen with the arrow keys.
const GRAPH_WIDTH = 600;
/** The number of the chosen sample, which outlasts an update of the page. */
let chosen;

const samples = () =>
  (document.querySelector(".graphs")?.dataset.times.split("|") ?? []).map((text) => {
    const [tick, x, ...time] = text.split(" ");
    return { tick, x: x / GRAPH_WIDTH, time: time.join(" ") };
  });

function choose(tick) {
  chosen = tick;
  const all = samples();
  const index = all.findIndex((sample) => sample.tick === tick);
  for (const graph of document.querySelectorAll(".graph")) {
    const [plot, cursor, reading] = [".plot", ".cursor", ".reading"].map((part) => graph.querySelector(part));
    graph.classList.toggle("chosen", index >= 0);
    // A screen reader announces only the graph that has the focus.
    reading.ariaLive = plot === document.activeElement ? "polite" : "off";
    reading.replaceChildren();
    if (index < 0) continue;
    const { x, time } = all[index];
    for (const end of ["x1", "x2"]) cursor.setAttribute(end, `${x * 100}%`);
    const value = document.createElement("strong");
    value.textContent = plot.dataset.values.split("|")[index];
    reading.append(`${time} `, value);
  }
}

function point(event) {
  const plot = event.target.closest?.(".plot");
  if (!plot) return chosen !== undefined && !document.querySelector(".plot:focus-visible") && choose(undefined);
  const { left, width } = plot.getBoundingClientRect();
  const distance = (sample) => Math.abs(sample.x - (event.clientX - left) / width);
  choose(samples().reduce((best, sample) => (distance(sample) < distance(best) ? sample : best)).tick);
}
document.addEventListener("pointerdown", point);
document.addEventListener("pointermove", point);
document.addEventListener("focusin", ({ target }) => target.matches(".plot:focus-visible") && choose(chosen ?? samples().at(-1).tick));
document.addEventListener("focusout", ({ target, relatedTarget }) => target.matches(".plot") && relatedTarget && !relatedTarget.matches(".plot") && choose(undefined));
document.addEventListener("keydown", (event) => {
  if (!event.target.matches(".plot") || event.altKey || event.ctrlKey || event.metaKey) return;
  if (event.key === "Escape") {
    event.target.blur();
    return choose(undefined);
  }
  const all = samples();
  const step = { ArrowLeft: -1, ArrowRight: 1, PageUp: -12, PageDown: 12, Home: -all.length, End: all.length }[event.key];
  if (!step) return;
  event.preventDefault();
  const index = all.findIndex((sample) => sample.tick === chosen);
  choose(all[Math.max(0, Math.min(all.length - 1, (index < 0 ? all.length : index) + step))].tick);
});

// Keeps the parts marked data-live up to date. A part with the keyboard's focus, a selection or typed text is left alone, and the page says so.
const EVERY_MS = 3000;
const lost = document.getElementById("lost");
let seen = new Date();
/** Whether the page has something that a reload would lose. */
let hasWork = Boolean(document.querySelector("textarea, .secret, .danger, form .notice.bad"));
document.addEventListener("input", () => (hasWork = true));
const load = (address) => fetch(address, { signal: AbortSignal.timeout(8000), headers: { accept: "text/html", "quorate-refresh": "1" } });

const isInUse = (part) => {
  const selection = getSelection();
  // A click or a tap on a graph or a link must not stop the updates.
  const hasFocus = part.matches(":focus-visible") || part.querySelector(":focus-visible");
  const hasText = [...part.querySelectorAll("input")].some((input) => input.value !== input.defaultValue);
  return hasFocus || hasText || (!selection.isCollapsed && part.contains(selection.anchorNode));
};

/** Returns whether the session is still valid. */
async function refresh() {
  // A page that answers a form cannot be asked for again, and some cost too much: then only the state of the cluster is kept up to date.
  const answer = await load(document.body.dataset.refresh || location.href);
  if (answer.status === 401) return false;
  let isPaused = false;
  const page = new DOMParser().parseFromString(await answer.text(), "text/html");
  for (const part of document.querySelectorAll("[data-live]")) {
    const next = page.getElementById(part.id);
    if (!next || next.outerHTML === part.outerHTML) continue;
    if (isInUse(part)) isPaused = true;
    else part.replaceWith(document.adoptNode(next));
  }
  document.getElementById("paused").hidden = !isPaused;
  if (chosen !== undefined && !document.querySelector(".plot:focus-visible")) choose(chosen);
  seen = new Date();
  return true;
}

/** Asks the node, or says why that fails. `ask` and this function return whether the session is still valid. */
async function update(ask) {
  let problem = "";
  try {
    if (!(await ask())) {
      if (!hasWork) location.reload();
      problem = "You are signed out. Run quoratectl console, open its address in another tab, and then continue here.";
    }
  } catch {
    const node = document.querySelector(".where b").textContent;
    problem = `${node} does not respond. The data shown is from ${seen.toLocaleTimeString()}. Run quoratectl console to open the console of another node.`;
  }
  if (lost.textContent !== problem) lost.textContent = problem;
  lost.hidden = !problem;
  return !problem;
}

async function keep() {
  if (!document.hidden) await update(refresh);
  setTimeout(keep, EVERY_MS);
}

if (lost) setTimeout(keep, EVERY_MS);
