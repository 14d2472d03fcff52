// Five things that pages do better with a script; all of them work without.
"use strict";

// Signs in with the code behind the # of the address, and takes it out of the address and the history first.
const signIn = document.getElementById("sign-in");
if (signIn && location.hash.length > 1) {
  signIn.elements.code.value = location.hash.slice(1);
  history.replaceState(null, "", location.pathname);
  signIn.submit();
}

// A double click sends a form once. The browser would drop the first response, and with it a new key's secret.
const RESEND_MS = 2000;
let sentAt = -RESEND_MS;
document.addEventListener("submit", (event) => {
  if (event.target.getAttribute("method") !== "post") return;
  if (event.timeStamp - sentAt < RESEND_MS) event.preventDefault();
  else sentAt = event.timeStamp;
});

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

// Keeps the parts marked data-live up to date. A part in which somebody works is left alone.
const EVERY_MS = 3000;
const lost = document.getElementById("lost");
let seen = new Date();

const isInUse = (part) => {
  const selection = getSelection();
  // A click or a tap on a graph must not stop its updates.
  const hasFocus = part.contains(document.activeElement) && !document.activeElement.matches(".plot:not(:focus-visible)");
  return hasFocus || (!selection.isCollapsed && part.contains(selection.anchorNode));
};

async function refresh() {
  if (document.hidden) return;
  // A page that answers a form cannot be asked for again, and some cost too much: then only the state of the cluster is kept up to date.
  const answer = await fetch(document.body.dataset.refresh || location.href, { signal: AbortSignal.timeout(8000), headers: { accept: "text/html", "quorate-refresh": "1" } });
  if (answer.status === 401) return location.reload();
  const page = new DOMParser().parseFromString(await answer.text(), "text/html");
  for (const part of document.querySelectorAll("[data-live]")) {
    const next = page.getElementById(part.id);
    if (next && next.outerHTML !== part.outerHTML && !isInUse(part)) part.replaceWith(document.adoptNode(next));
  }
  if (chosen !== undefined && !document.querySelector(".plot:focus-visible")) choose(chosen);
  seen = new Date();
  lost.hidden = true;
}

async function keep() {
  try {
    await refresh();
  } catch {
    const node = document.querySelector(".where b").textContent;
    lost.textContent = `${node} does not respond. The data shown is from ${seen.toLocaleTimeString()}. Run quoratectl console to open the console of another node.`;
    lost.hidden = false;
  }
  setTimeout(keep, EVERY_MS);
}

if (lost) setTimeout(keep, EVERY_MS);
