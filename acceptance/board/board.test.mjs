// The board in a real browser, while a real fleet breaks. .ci/board runs it from the repository's root. Each test goes on from the one before.
import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { readFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { after, test } from "node:test";
import axe from "axe-core";
import { chromium } from "playwright-core";

const { MUSTER, CHROMIUM, SCREENSHOTS, PATH } = process.env;
const env = { PATH, HOME: dirname(MUSTER) }; // no NATS context of whoever runs this
const anyPort = "127.0.0.1:0";
const running = [];
const killAll = () => running.forEach((p) => p.kill("SIGKILL"));
process.on("exit", killAll);

function start(...args) {
  running.push(spawn(MUSTER, args, { env, stdio: ["ignore", "pipe", "ignore"] }));
  return running.at(-1);
}

// Resolves to the process, with the addresses that it printed.
function ready(p) {
  return new Promise((resolve, reject) => {
    let out = "";
    p.on("exit", () => reject(new Error(`${p.spawnargs} has ended: ${out}`)));
    p.stdout.on("data", (data) => {
      const [, board, nats] = (out += data).match(/board=(\S+).*ready nats=(\S+) /s) ?? [];
      if (nats) resolve(Object.assign(p, { board, nats }));
    });
  });
}

const up = (listen) => ready(start("up", "--listen", listen, "--http", anyPort, "--hives", "0", "--sleds", "2", "--store", join(env.HOME, "store")));
const server = await up(anyPort);
const serve = (board) => ready(start("serve", "--nats", server.nats, "--http", anyPort, "--board", board));
const call = (subject, body) => execFileSync(MUSTER, ["call", "--nats", server.nats, subject, JSON.stringify(body)], { env });
const declare = (name, agent = "web") => call(`declare.set.${name}.${agent}`, { state: "up" });
const hive = (name, ...args) => start("hive", "--nats", server.nats, "--name", name, ...args);
const replica = await serve(anyPort);

const browser = await chromium.launch({ executablePath: CHROMIUM, args: ["--disable-gpu", "--disable-quic"] });
after(() => browser.close().finally(killAll));
const page = await browser.newPage();
const faults = [];
page.on("pageerror", (e) => faults.push(e.message));
page.on("console", (m) => m.text().includes("Content Security Policy") && faults.push(m.text()));
await page.goto(replica.board);
page.on("load", () => faults.push("the page was loaded again"));

const shows = (where, hasText, timeout = 30000) => page.locator(where, { hasText }).first().waitFor({ timeout });
const graded = () => page.locator(".well, .wrong").count();

async function legible(name) {
  await page.evaluate(axe.source);
  for (const [width, colorScheme] of [[360, "dark"], [1280, "light"]]) {
    await page.setViewportSize({ width, height: 800 });
    await page.emulateMedia({ colorScheme });
    if (SCREENSHOTS) await page.screenshot({ path: join(SCREENSHOTS, `${name}-${width}.png`), fullPage: true, caret: "initial" });
    const { violations } = await page.evaluate(() => axe.run());
    assert.deepEqual(violations.map((v) => `${v.id}: ${v.nodes[0].html}`), []);
    assert.ok((await page.evaluate(() => document.documentElement.scrollWidth)) <= width, "it scrolls sideways");
    const [red] = await page.evaluate(() => getComputedStyle(document.body).backgroundColor.match(/\d+/));
    assert.equal(red < 128, colorScheme === "dark");
  }
}

test("a stopped hive is at the top within 35 s", async () => {
  const hives = ["web-01", "web-02", "web-03"].map((name) => declare(name) && hive(name));
  call("resolve.define.api", { static: { a: "127.0.0.1:80" } });
  await shows("#hives", "3 in sync");
  await shows("h1", "All is well");
  hives[1].kill("SIGKILL");
  await Promise.all([shows("section:first-of-type ol li:first-child", /web-02\s+silent/, 35000), legible("well")]);
});

test("an error with a script in it stays text", async () => {
  const error = "<script>window.ran=1</script><img src=x onerror=window.ran=1>";
  declare("db-01", "postgres");
  hive("db-01", "--on-change", "echo 'no space left on device' >&2; exit 1");
  declare("web-04");
  hive("web-04", "--on-change", `echo '${error}' >&2; exit 1`);
  for (const name of ["1", "2", "x".repeat(59), "4", "5", "6"]) declare(`edge-${name}`);
  call("join.start.r2", JSON.parse(readFileSync("docs/rack.json")));
  call("resolve.define.search", { leases: {} });
  await shows("#hives li", error);
  assert.equal(await page.locator("main script, main img").count(), 0);
  assert.equal(await page.evaluate(() => window.ran), undefined);
});

test("it is whole without scripts", async () => {
  const plain = await browser.newPage({ javaScriptEnabled: false });
  await plain.goto(replica.board);
  assert.match(await plain.innerText("#hives"), /seen \d+ s ago.*<script>.*web-02/s);
  await plain.close();
});

test("the keyboard reaches everything, and keeps its place while the page changes", async () => {
  await shows("summary", "The next 3");
  for (const key of ["Tab", "Enter", "Tab", "Enter"]) await page.keyboard.press(key); // to the hives, and unfold them
  declare("edge-7");
  await shows("details li", "edge-7");
  assert.equal(await page.innerText(":focus"), "The next 4");
  await page.keyboard.press("Enter");
});

test("a broken fleet passes axe, at 360 px and in the dark", () => legible("broken"));

test("while NATS is away it says since when, and nothing is green or red", async () => {
  const stopped = Date.now();
  server.kill("SIGKILL");
  await shows("h1", /Blind since \d\d:\d\d:\d\d UTC/);
  assert.ok(Math.abs(Date.parse(await page.getAttribute("#verdict time", "datetime")) - stopped) < 5000);
  assert.equal(await graded(), 0);
  await shows("#hives li", "web-02");
  await legible("blind");
  await up(new URL(server.nats).host);
  await shows("#hives.wrong", "web-02");
});

test("so it does while the board itself is away", async () => {
  replica.kill("SIGKILL");
  await shows("#verdict", /Blind since.*cannot reach the board/s);
  assert.equal(await graded(), 0);
  await serve(new URL(replica.board).host);
  await shows("h1", "need attention");
  assert.deepEqual(faults, []);
});
