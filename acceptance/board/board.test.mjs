// End-to-end tests of the board (Muster's web dashboard) in Chromium, against real muster processes that the
// tests kill or make fail. A hive is a managed host, and an agent is a workload declared for it. .ci/board runs
// this file from the repository's root. The tests run in order, and each depends on the state left by the last.
import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { readFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { after, test } from "node:test";
import axe from "axe-core";
import { chromium } from "playwright-core";

const { MUSTER, CHROMIUM, SCREENSHOTS, PATH } = process.env;
const env = { PATH, HOME: dirname(MUSTER) }; // a private HOME hides the user's NATS contexts
const anyPort = "127.0.0.1:0";
const running = [];
const killAll = () => running.forEach((p) => p.kill("SIGKILL"));
process.on("exit", killAll);

function start(...args) {
  running.push(spawn(MUSTER, args, { env, stdio: ["ignore", "pipe", "ignore"] }));
  return running.at(-1);
}

// Waits for the process's "ready" line. Resolves to the process, with its board and NATS URLs as properties.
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
const pageErrors = [];
page.on("pageerror", (e) => pageErrors.push(e.message));
page.on("console", (m) => m.text().includes("Content Security Policy") && pageErrors.push(m.text()));
await page.goto(replica.board);
page.on("load", () => pageErrors.push("the page was loaded again"));

const waitForText = (selector, hasText, timeout = 30000) => page.locator(selector, { hasText }).first().waitFor({ timeout });
const countColoured = () => page.locator(".well, .wrong").count();

// Checks accessibility (with axe), horizontal overflow and the colour scheme, at phone and desktop widths.
// name is the prefix of the screenshot files.
async function checkAppearance(name) {
  await page.evaluate(axe.source);
  for (const [width, colorScheme] of [[360, "dark"], [1280, "light"]]) {
    await page.setViewportSize({ width, height: 800 });
    await page.emulateMedia({ colorScheme });
    if (SCREENSHOTS) await page.screenshot({ path: join(SCREENSHOTS, `${name}-${width}.png`), fullPage: true, caret: "initial" });
    const { violations } = await page.evaluate(() => axe.run());
    assert.deepEqual(violations.map((v) => `${v.id}: ${v.nodes[0].html}`), []);
    assert.ok((await page.evaluate(() => document.documentElement.scrollWidth)) <= width, "the page scrolls horizontally");
    const [red] = await page.evaluate(() => getComputedStyle(document.body).backgroundColor.match(/\d+/));
    assert.equal(red < 128, colorScheme === "dark");
  }
}

test("a stopped hive is at the top within 35 s", async () => {
  const hives = ["web-01", "web-02", "web-03"].map((name) => declare(name) && hive(name));
  call("resolve.define.api", { static: { a: "127.0.0.1:80" } });
  await waitForText("#hives", "3 in sync");
  await waitForText("h1", "All is well");
  hives[1].kill("SIGKILL");
  await Promise.all([waitForText("section:first-of-type ol li:first-child", /web-02\s+silent/, 35000), checkAppearance("well")]);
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
  await waitForText("#hives li", error);
  await waitForText("#hives mark", "out of sync");
  assert.equal(await page.locator("main script, main img").count(), 0);
  assert.equal(await page.evaluate(() => window.ran), undefined);
});

test("the page is complete without JavaScript", async () => {
  const plain = await browser.newPage({ javaScriptEnabled: false });
  await plain.goto(replica.board);
  assert.match(await plain.innerText("#hives"), /updated \d+ s ago.*<script>.*web-02/s);
  await plain.close();
});

test("the keyboard reaches everything, and keeps its place while the page changes", async () => {
  await waitForText("summary", "The next 3");
  for (const key of ["Tab", "Enter", "Tab", "Enter"]) await page.keyboard.press(key); // follow the link to the hives, then expand their list
  declare("edge-7");
  await waitForText("details li", "edge-7");
  assert.equal(await page.innerText(":focus"), "The next 4");
  await page.keyboard.press("Enter");
});

test("a broken fleet passes axe, also at 360 px and in dark mode", () => checkAppearance("broken"));

test("during a NATS outage the page shows its start, and nothing is green or red", async () => {
  const stopped = Date.now();
  server.kill("SIGKILL");
  await waitForText("h1", /Status unknown since \d\d:\d\d:\d\d UTC/);
  assert.ok(Math.abs(Date.parse(await page.getAttribute("#banner time", "datetime")) - stopped) < 5000);
  assert.equal(await countColoured(), 0);
  await waitForText("#hives li", "web-02");
  await checkAppearance("outage");
  await up(new URL(server.nats).host);
  await waitForText("#hives.wrong", "web-02");
});

test("the same holds while the board's own server is down", async () => {
  replica.kill("SIGKILL");
  await waitForText("#banner", /Status unknown since.*cannot reach the board/s);
  assert.equal(await countColoured(), 0);
  await serve(new URL(replica.board).host);
  await waitForText("h1", "need attention");
  assert.deepEqual(pageErrors, []);
});
