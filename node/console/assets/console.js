// Four things that pages do better with a script; all of them work without.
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

// Keeps the parts marked data-live up to date. A part in which somebody works is left alone.
const EVERY_MS = 3000;
const lost = document.getElementById("lost");
let seen = new Date();

const isInUse = (part) => {
  const selection = getSelection();
  return part.contains(document.activeElement) || (!selection.isCollapsed && part.contains(selection.anchorNode));
};

async function refresh() {
  if (document.hidden) return;
  // A page that answers a form cannot be asked for again, and some cost too much: then only the state of the cluster is kept up to date.
  const answer = await fetch(document.body.dataset.refresh || location.href, { signal: AbortSignal.timeout(8000), headers: { accept: "text/html" } });
  if (answer.status === 401) return location.reload();
  const page = new DOMParser().parseFromString(await answer.text(), "text/html");
  for (const part of document.querySelectorAll("[data-live]")) {
    const next = page.getElementById(part.id);
    if (next && next.outerHTML !== part.outerHTML && !isInUse(part)) part.replaceWith(document.adoptNode(next));
  }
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
