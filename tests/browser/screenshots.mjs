// Draws every page of the web console with realistic data, for a person to look at. It starts its own cluster, upstreams and
// clients on loopback, breaks a route with a bad change, and at last kills two of the three nodes.
//
//   QUORATE=… QUORATECTL=… CHROMIUM=… SCREENSHOTS=FOLDER [TRAFFIC_SECONDS=90] node screenshots.mjs
//
// It needs `openssl`. The two WebP files in the folder are the images of docs/console.md.
import { execFile, spawn } from "node:child_process";
import { generateKeyPairSync } from "node:crypto";
import { once } from "node:events";
import { existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import { look, page, sees, signIn, walk } from "./session.mjs";

const { QUORATE, QUORATECTL, SCREENSHOTS, TRAFFIC_SECONDS = "90" } = process.env;
const CUSTOMERS = 2000;
const run = promisify(execFile);
const folder = mkdtempSync(join(tmpdir(), "console-"));
const servers = [];
let calling = true;

async function ctl(words, input = "") {
  const ran = run(QUORATECTL, ["--timeout", "60s", "-o", "json", ...words], { maxBuffer: 1 << 28 });
  ran.child.stdin.end(input);
  return JSON.parse((await ran).stdout);
}

function apply(resources, owner, message) {
  writeFileSync(join(folder, "resources.json"), JSON.stringify(resources));
  return ctl(["apply", "-f", join(folder, "resources.json"), "--yes", "--owner", owner, "--message", message]);
}

/** Starts a server that responds after `ms` on average, with a 500 for the share `failing`. Returns its URL. */
async function backend(ms, failing = 0, body = "{}") {
  const server = createServer((_, response) =>
    setTimeout(() => response.writeHead(Math.random() < failing ? 500 : 200).end(body), ms / 2 - (ms / 2) * Math.log(Math.random())),
  );
  servers.push(server.listen(0, "127.0.0.1"));
  await once(server, "listening");
  return `http://127.0.0.1:${server.address().port}`;
}

/** The URL of a port that was just closed. */
async function deadBackend() {
  const url = await backend(0);
  servers.pop().close();
  return url;
}

async function certificate(name, days) {
  const [key, chain] = [`${name}.key`, `${name}.pem`].map((file) => join(folder, file));
  const subject = ["-subj", `/CN=${name}.example.com`, "-addext", `subjectAltName=DNS:${name}.example.com`];
  const curve = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"];
  await run("openssl", ["req", "-x509", ...curve, ...subject, "-days", `${days}`, "-keyout", key, "-out", chain]);
  await ctl(["secrets", "set", `${name}-key`], readFileSync(key));
  return { key: `secret:${name}-key`, chain: readFileSync(chain, "utf8") };
}

/** Applies a shop's resources, and returns some of its customers' keys. */
async function fill() {
  const jwk = generateKeyPairSync("ec", { namedCurve: "P-256" }).publicKey.export({ format: "jwk" });
  const provider = await backend(1, 0, JSON.stringify({ keys: [{ ...jwk, kid: "1", alg: "ES256" }] }));
  const health = { tcp: true, interval: "2s" };
  const route = (name, upstream, more) => ({ paths: [`/${name}/{*rest}`], upstream, limits: ["burst", "monthly"], ...more });
  await apply(
    {
      upstreams: {
        orders: { targets: [await backend(30), await backend(30)], health },
        catalog: { targets: [await backend(8), await backend(8), await deadBackend()], health },
        search: { targets: [await backend(120, 0.03)] },
      },
      issuers: {
        staff: { issuer: "https://login.example.com", jwks_url: `${provider}/keys`, audiences: ["shop"] },
        partners: { issuer: "https://partners.example.com", jwks_url: `${await backend(1, 1)}/keys`, audiences: ["shop"] },
      },
      certificates: { shop: await certificate("shop", 80), partners: await certificate("partners", 9) },
      limits: {
        burst: { rate: "50/s", burst: 100, per: "consumer" },
        monthly: { quota: "100/month", per: "consumer", plans: { pro: { quota: "5000/month" }, enterprise: { quota: "1000000/month" } } },
      },
      routes: {
        orders: route("orders", "orders"),
        invoices: route("invoices", "orders", { methods: ["GET"] }),
        search: route("search", "search"),
        catalog: { paths: ["/catalog/{*rest}"], upstream: "catalog", authenticate: ["none"] },
        "back-office": { paths: ["/admin/{*rest}"], upstream: "catalog", authenticate: ["token:staff"] },
        "old-shop": { paths: ["/shop"], redirect: { to: "/catalog/" }, authenticate: ["none"] },
      },
      policies: {
        customers: 'permit(principal in Role::"customer", action in [Action::"GET", Action::"POST"], resource)\nunless { resource == Route::"back-office" };',
        "keep-orders": 'forbid(principal, action == Action::"DELETE", resource == Route::"orders");',
        staff: 'permit(principal is Subject, action, resource == Route::"back-office");',
      },
      suspensions: { guessers: { after: "600/min", of: ["unauthenticated"], per: "ip", for: "10min" } },
    },
    "shop",
    "Open the shop",
  );
  const plans = ["enterprise", "pro", "free", "pro", "free", "free"];
  const names = Array.from({ length: CUSTOMERS }, (_, n) => `customer-${`${n}`.padStart(4, "0")}`);
  await apply({ consumers: Object.fromEntries(names.map((name, n) => [name, { roles: ["customer"], plan: plans[n % 6] }])) }, "billing", "Import the customers");
  const travel = { hosts: ["travel.example.com"], prefixes: ["api.example.com/travel"], targets: ["*.travel.internal", "10.1.0.0/16"], uses: ["issuer/staff"] };
  await apply({ teams: { travel } }, "platform", "Give the travel team its hosts");
  await ctl(["operators", "create", "ada", "--role", "operator", "--team", "travel", "--out", join(folder, "ada.toml")]);
  await ctl(["cluster", "settings", "set", "--name", "production"]);
  await ctl(["suspensions", "add", "--consumer", names.at(-1), "--for", "1h", "--reason", "Scrapes the catalog"]);
  const keys = [];
  for (const name of names.slice(0, 4)) keys.push((await ctl(["keys", "create", "--consumer", name, "--name", "production"])).key);
  return keys;
}

/** Sends a varying number of requests to all nodes until the end. */
async function call(nodes, keys) {
  const pick = (items) => items[Math.floor(Math.random() * items.length)];
  const paths = ["orders", "orders", "orders", "invoices", "search", "search", "catalog", "catalog", "catalog"];
  while (calling) {
    const headers = { "x-api-key": Math.random() < 0.03 ? "mistyped" : pick(keys) };
    fetch(`http://${pick(nodes).gateway}/${pick(paths)}/1`, { headers }).then((response) => response.text()).catch(() => {});
    await sleep(25 + 6 * Math.sin(Date.now() / 15_000));
  }
}

/** Draws the pages of the menu, and the first page of each other kind that they lead to. */
async function drawAll(origin) {
  const links = (selector) => page.locator(selector).evaluateAll((all) => all.map((link) => link.getAttribute("href")));
  const kindOf = (href) => {
    const url = new URL(href, origin);
    const words = [url.pathname.split("/")[1] || "overview", url.pathname.split("/")[2]?.replace(/^(?!new$|plan$|top$).+/, "one"), ...url.searchParams.keys()];
    return [...words, url.searchParams.get("do")].filter(Boolean).join("-");
  };
  const examples = ["/routes?name=orders", "/upstreams?name=orders", "/consumers?name=customer-0002", "/limits?name=monthly", "/issuers?name=partners"];
  const queue = [...(await links("nav a")), ...examples];
  const drawn = new Set();
  for (const href of queue) {
    if (drawn.has(kindOf(href))) continue;
    drawn.add(kindOf(href));
    const response = await page.goto(new URL(href, origin).href);
    if (!response.ok()) console.error(`${href}: ${response.status()}`);
    // A download is no page, and `goto` fails on it.
    queue.push(...(await links('main a[href^="/"]:not([href*=".csv"])')));
    await look(kindOf(href), href === "/" ? ["light", "dark"] : ["light"]);
  }
}

async function drawMenu() {
  await page.setViewportSize({ width: 390, height: 844 });
  await page.getByRole("button", { name: "Menu" }).click();
  await page.screenshot({ path: join(SCREENSHOTS, "menu-light-390.png") });
}

async function drawForDocs(name, height) {
  await page.setViewportSize({ width: 1280, height });
  const devtools = await page.context().newCDPSession(page);
  const { data } = await devtools.send("Page.captureScreenshot", { format: "webp", quality: 88 });
  writeFileSync(join(SCREENSHOTS, `${name}.webp`), data, "base64");
}

mkdirSync(SCREENSHOTS, { recursive: true });
const readyFile = join(folder, "ready.json");
writeFileSync(join(folder, "empty.yaml"), "routes: {}\n");
const options = { stdio: "ignore", env: { ...process.env, TMPDIR: folder } };
const dev = spawn(QUORATE, ["dev", "--ready-file", readyFile, "--config", join(folder, "empty.yaml")], options);
const ended = once(dev, "exit");
try {
  await walk(async () => {
    while (!existsSync(readyFile)) {
      if (dev.exitCode !== null) throw new Error("quorate dev ended before it was ready");
      await sleep(100);
    }
    const { nodes, context } = JSON.parse(readFileSync(readyFile, "utf8"));
    Object.assign(process.env, { QUORATE_CONTEXT: context, NODE: nodes[0].cluster });
    call(nodes, await fill());
    await sleep(TRAFFIC_SECONDS * 700);
    await signIn();
    await look("before-the-incident");
    await apply({ upstreams: { orders: { targets: [await deadBackend()] } } }, "shop", "Move orders to the new pool");
    await sleep(TRAFFIC_SECONDS * 300);
    await sees("Route orders fails");
    await drawForDocs("console", 1080);
    const origin = page.url();
    await drawAll(origin);
    await drawMenu();

    for (const { pid } of nodes.slice(1)) process.kill(pid, "SIGKILL");
    await page.goto(origin);
    await sees(/Not counted: .* and /);
    await sleep(25_000);
    await look("half-down");
    await drawForDocs("console-half-down", 1228);
  });
} finally {
  calling = false;
  dev.kill();
  await ended;
  servers.forEach((server) => server.close().closeAllConnections());
  rmSync(folder, { recursive: true });
}
