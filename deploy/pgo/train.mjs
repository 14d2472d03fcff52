// Sends the shapes of traffic that the benchmarks lack through one node, so that its profile covers them:
//   node deploy/pgo/train.mjs FOLDER SECONDS        # the folder with both programs, and the time for each shape
// This process is both client and upstream. It measures nothing, and fails if a response is wrong.
import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { createHash, randomBytes } from "node:crypto";
import { once } from "node:events";
import fs from "node:fs";
import http from "node:http";
import http2 from "node:http2";
import https from "node:https";
import net from "node:net";
import os from "node:os";
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";

/** @typedef {import("node:stream").Duplex} Duplex */

const HOST = "127.0.0.1";
const KIB = 1024;
const MIB = 1024 * KIB;
const BYTES = Buffer.alloc(MIB, "x");
/** Concurrent clients of each shape. */
const CLIENTS = 16;
/** Messages in each stream and each WebSocket. */
const MESSAGES = 100;
const EVENT = `data: ${"x".repeat(100)}\n\n`;
/** A gRPC message of 100 bytes. */
const MESSAGE = Buffer.concat([Buffer.from([0, 0, 0, 0, 100]), BYTES.subarray(0, 100)]);
/** The longest wait for the node to start, and for a shape's last responses. */
const PATIENCE_MS = 120_000;

const [programs, seconds] = [process.argv[2], Number(process.argv[3])];
assert(programs && seconds > 0, "usage: node train.mjs FOLDER SECONDS");
const work = fs.mkdtempSync(path.join(os.tmpdir(), "quorate-training-"));
process.on("exit", () => fs.rmSync(work, { recursive: true }));

const upstreams = { http1: await listen(http1Upstream()), http2: await listen(http2Upstream()) };
const { node, plain, tls, ca } = await startNode();
const agents = {
  plain: new http.Agent({ keepAlive: true }),
  closing: new http.Agent(),
  tls: new https.Agent({ keepAlive: true, ca }),
  resuming: new https.Agent({ ca }),
  handshaking: new https.Agent({ ca, maxCachedSessions: 0 }),
};

/** @type {Record<string, (session: http2.ClientHttp2Session) => Promise<void>>} */
const shapes = {
  // Unlike the benchmarks' clients, these are not trusted proxies.
  "1 KiB": () => overHttp1(agents.plain, `/bytes/${KIB}`, KIB),
  "new connections": () => overHttp1(agents.closing, `/bytes/${KIB}`, KIB),
  "a quota": () => overHttp1(agents.plain, `/quota/${KIB}`, KIB),
  "HTTP/2 on both sides, 1 KiB": (session) => overHttp2(session, `/http2/${KIB}`, KIB),
  "TLS, 64 KiB": () => overHttp1(agents.tls, `/bytes/${64 * KIB}`, 64 * KIB),
  "TLS, 1 MiB": () => overHttp1(agents.tls, `/bytes/${MIB}`, MIB),
  "new TLS connections": () => overHttp1(agents.handshaking, `/bytes/${KIB}`, KIB),
  "resumed TLS connections": () => overHttp1(agents.resuming, `/bytes/${KIB}`, KIB),
  "chunked uploads": () => overHttp1(agents.plain, "/bytes/2", 2, 256 * KIB),
  "event streams": () => overHttp1(agents.plain, "/events", MESSAGES * EVENT.length),
  "HTTP/2, 64 KiB": (session) => overHttp2(session, `/bytes/${64 * KIB}`, 64 * KIB),
  "HTTP/2, POST": (session) => overHttp2(session, "/bytes/2", 2, 2 * KIB),
  "HTTP/2, event streams": (session) => overHttp2(session, "/events", MESSAGES * EVENT.length),
  "HTTP/2 on both sides, 64 KiB": (session) => overHttp2(session, `/http2/${64 * KIB}`, 64 * KIB),
  "gRPC streams": grpcStream,
  "WebSockets": () => webSocketOverHttp1(agents.plain),
  "WebSockets over TLS": () => webSocketOverHttp1(agents.tls),
  "WebSockets over HTTP/2": webSocketOverHttp2,
};

for (const [name, exchange] of Object.entries(shapes)) {
  const late = setTimeout(() => assert.fail(`${name}: a response is missing`), seconds * 1000 + PATIENCE_MS);
  const session = http2.connect(`https://${HOST}:${tls}`, { ca });
  await once(session, "remoteSettings");
  const end = performance.now() + seconds * 1000;
  let count = 0;
  const client = async () => {
    do {
      await exchange(session);
      count += 1;
    } while (performance.now() < end);
  };
  await Promise.all(Array.from({ length: CLIENTS }, client));
  session.close();
  clearTimeout(late);
  console.log(`${name}: ${count} exchanges`);
}

// The program writes its counts only when it exits by itself.
Object.values(agents).forEach((agent) => agent.destroy());
node.kill("SIGTERM");
assert.deepEqual(await once(node, "exit"), [0, null]);
process.exit(0);

/** Starts a cluster of one node, with an open route to each upstream. */
async function startNode() {
  /** @param {string} program @param {string[]} words @param {string} [input] */
  const run = (program, words, input) => execFileSync(program, words, { cwd: work, input, stdio: "pipe" });
  const certificate = `req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=training
    -addext subjectAltName=IP:${HOST} -keyout key.pem -out certificate.pem`;
  run("openssl", certificate.split(/\s+/));
  const probes = Array.from({ length: 4 }, () => net.createServer());
  const [plain, tls, cluster, ops] = await Promise.all(probes.map(listen));
  await Promise.all(probes.map((probe) => once(probe.close(), "close")));
  fs.writeFileSync(
    path.join(work, "node.toml"),
    `name = "training"
    data_dir = "data"
    access_log = "off"
    drain_delay = "0s"
    gateway = { bind = "${HOST}:${plain}", workers = 1 }
    gateway_tls = { bind = "${HOST}:${tls}", certificates = [{ certificate = "certificate.pem", key = "key.pem" }] }
    cluster = { bind = "${HOST}:${cluster}", advertise = "${HOST}:${cluster}" }
    ops = { bind = "${HOST}:${ops}" }`,
  );
  const quorate = path.resolve(programs, "quorate");
  run(quorate, ["init", "--config", "node.toml", "--context-dir", "operator"]);
  const node = spawn(quorate, ["run", "--config", "node.toml"], { cwd: work, stdio: ["ignore", "ignore", "inherit"] });
  process.on("exit", () => node.kill("SIGKILL"));
  const end = performance.now() + PATIENCE_MS;
  while (!(await fetch(`http://${HOST}:${ops}/readyz`).catch(() => undefined))?.ok) {
    assert(node.exitCode === null && performance.now() < end, "the node did not become ready");
    await sleep(100);
  }
  const open = { authenticate: ["none"], policies: "off" };
  const resources = {
    upstreams: {
      http1: { targets: [`http://${HOST}:${upstreams.http1}`] },
      http2: { targets: [`http://${HOST}:${upstreams.http2}`], protocol: "http2" },
    },
    defaults: { allowance_wait: "10s" },
    limits: { monthly: { quota: "1000000000/month", per: "route" } },
    routes: {
      quota: { paths: ["/quota/{*rest}"], upstream: "http1", limits: ["monthly"], ...open },
      http1: { paths: ["/{*rest}"], upstream: "http1", ...open },
      http2: { paths: ["/http2/{*rest}", "/training.Echo/{*rest}"], upstream: "http2", ...open },
    },
  };
  const apply = ["--context", "./operator/context.toml", "apply", "-f", "-"];
  run(path.resolve(programs, "quoratectl"), apply, JSON.stringify(resources));
  return { node, plain, tls, ca: fs.readFileSync(path.join(work, "certificate.pem")) };
}

/** Listens on a free port, and returns it. @param {net.Server} server */
async function listen(server) {
  await once(server.listen(0, HOST), "listening");
  return /** @type {net.AddressInfo} */ (server.address()).port;
}

/** Serves `/bytes/LENGTH`, `/events` and WebSockets. */
function http1Upstream() {
  const server = http.createServer({ keepAliveTimeout: 0 }, async (request, response) => {
    await lengthOf(request);
    if (request.url !== "/events") return void response.end(bytesFor(request.url));
    response.setHeader("content-type", "text/event-stream");
    for (let sent = 0; sent < MESSAGES; sent += 1) await new Promise((done) => response.write(EVENT, done));
    response.end();
  });
  return server.on("upgrade", (request, socket) => {
    const key = `${request.headers["sec-websocket-key"]}258EAFA5-E914-47DA-95CA-C5AB0DC85B11`;
    const accept = `Sec-WebSocket-Accept: ${createHash("sha1").update(key).digest("base64")}`;
    socket.write(`HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n${accept}\r\n\r\n`);
    // The gateway may reset the connection after the Close frames. The client notices any earlier failure.
    echoFrames(socket.on("error", () => socket.destroy()));
  });
}

/** Serves `/http2/LENGTH`, and echoes the messages of gRPC calls. */
function http2Upstream() {
  return http2.createServer().on("stream", (/** @type {http2.ServerHttp2Stream} */ stream, headers) => {
    if (headers["content-type"] !== "application/grpc") {
      stream.resume().respond();
      return void stream.end(bytesFor(headers[":path"]));
    }
    stream.respond({ "content-type": "application/grpc" }, { waitForTrailers: true });
    stream.on("wantTrailers", () => stream.sendTrailers({ "grpc-status": "0" })).pipe(stream);
  });
}

/** As many bytes as the last segment of a path says. @param {string} [target] */
function bytesFor(target = "") {
  return BYTES.subarray(0, Number(path.basename(target)));
}

/** Returns each frame of `frame` without its mask, and ends the connection after a Close frame. @param {Duplex} socket */
function echoFrames(socket) {
  let pending = Buffer.alloc(0);
  socket.on("data", (chunk) => {
    pending = Buffer.concat([pending, chunk]);
    while (pending.length >= 6 && pending.length >= 6 + (pending[1] & 0x7f)) {
      const length = pending[1] & 0x7f;
      const payload = pending.subarray(6, 6 + length).map((byte, at) => byte ^ pending[2 + (at % 4)]);
      socket.write(Buffer.from([pending[0], length, ...payload]));
      if (pending[0] === 0x88) socket.end();
      pending = pending.subarray(6 + length);
    }
  });
}

/** A client's WebSocket frame, with a mask of zeros. @param {number} opcode @param {number} length At most 125. */
function frame(opcode, length) {
  return Buffer.concat([Buffer.from([0x80 | opcode, 0x80 | length, 0, 0, 0, 0]), BYTES.subarray(0, length)]);
}

/** @param {http.Agent} agent @param {http.RequestOptions} options */
function request(agent, options) {
  const [client, port] = agent instanceof https.Agent ? [https, tls] : [http, plain];
  return client.request({ agent, host: HOST, port, ...options });
}

/** @param {http.Agent} agent @param {string} target @param {number} expected The length of the response. */
async function overHttp1(agent, target, expected, upload = 0) {
  const sent = request(agent, { path: target, method: upload ? "POST" : "GET" });
  if (upload) sent.write(BYTES.subarray(0, upload));
  const [response] = await once(sent.end(), "response");
  assert.deepEqual([response.statusCode, await lengthOf(response)], [200, expected]);
}

/** @param {http2.ClientHttp2Session} session @param {string} target @param {number} expected The length of the response. */
async function overHttp2(session, target, expected, upload = 0) {
  const stream = session.request({ ":path": target, ":method": upload ? "POST" : "GET" });
  if (upload) stream.end(BYTES.subarray(0, upload));
  const [headers] = await once(stream, "response");
  assert.deepEqual([headers[":status"], await lengthOf(stream)], [200, expected]);
}

/** @param {http2.ClientHttp2Session} session */
async function grpcStream(session) {
  const headers = { ":path": "/training.Echo/Stream", ":method": "POST", "content-type": "application/grpc", te: "trailers" };
  const stream = session.request(headers);
  const trailers = once(stream, "trailers");
  await converse(stream, MESSAGE, MESSAGE.length, () => stream.end());
  assert.equal((await trailers)[0]["grpc-status"], "0");
}

/** @param {http.Agent} agent */
async function webSocketOverHttp1(agent) {
  const key = randomBytes(16).toString("base64");
  const headers = { connection: "Upgrade", upgrade: "websocket", "sec-websocket-version": "13", "sec-websocket-key": key };
  const sent = request(agent, { path: "/socket", headers });
  sent.on("response", (response) => assert.fail(`a WebSocket got ${response.statusCode}`));
  const [, socket] = await once(sent.end(), "upgrade");
  await converse(socket, frame(1, 100), 102, () => socket.write(frame(8, 0)));
}

/** @param {http2.ClientHttp2Session} session */
async function webSocketOverHttp2(session) {
  const headers = { ":method": "CONNECT", ":protocol": "websocket", ":path": "/socket", "sec-websocket-version": "13" };
  const stream = session.request(headers);
  assert.equal((await once(stream, "response"))[0][":status"], 200);
  await converse(stream, frame(1, 100), 102, () => stream.write(frame(8, 0)));
  stream.end();
}

/**
 * Sends a message `MESSAGES` times, each after the previous echo, and then waits for the end of the stream.
 * @param {Duplex} stream @param {Buffer} message @param {number} echoLength @param {() => void} close
 */
async function converse(stream, message, echoLength, close) {
  let [sent, received] = [1, 0];
  stream.write(message);
  stream.on("data", (chunk) => {
    received += chunk.length;
    if (received !== sent * echoLength) return;
    if (sent === MESSAGES) return close();
    sent += 1;
    stream.write(message);
  });
  await once(stream, "end");
  assert(received >= MESSAGES * echoLength, `the stream ended after ${received} bytes`);
}

/** Reads a body to its end. @param {import("node:stream").Readable} body */
async function lengthOf(body) {
  let length = 0;
  body.on("data", (chunk) => (length += chunk.length));
  await once(body, "end");
  return length;
}
