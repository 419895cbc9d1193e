// End-to-end tests of the board (Muster's web dashboard) in Chromium, against real muster processes that the
// tests kill or make fail. A hive is a managed host, and an agent is a workload declared for it. .ci/board runs
// this file from the repository's root. The tests run in order, and each depends on the state left by the last.
import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { openSync, readFileSync } from "node:fs";
import { createServer, request } from "node:http";
import { dirname, join } from "node:path";
import { after, test } from "node:test";
import axe from "axe-core";
import { chromium } from "playwright-core";

const { MUSTER, CHROMIUM, SCREENSHOTS, TEST_LOGS, PATH } = process.env;
const env = { PATH, HOME: dirname(MUSTER) }; // a private HOME hides the user's NATS contexts
const anyPort = "127.0.0.1:0";
const running = [];
const killAll = () => running.forEach((p) => p.kill("SIGKILL"));
process.on("exit", killAll);

function start(...args) {
  const log = openSync(join(TEST_LOGS, `${running.length}-${args[0]}.log`), "w");
  running.push(spawn(MUSTER, args, { env, stdio: ["ignore", "pipe", log] }));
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

// A reverse proxy that serves the board under a path prefix, and nothing outside it.
const prefix = "/ops/board";
const proxy = createServer((req, res) => {
  if (!req.url.startsWith(`${prefix}/`)) return pageErrors.push(`${req.url} is outside the prefix`) && res.writeHead(404).end();
  const upstream = request(replica.board + req.url.slice(prefix.length), { headers: req.headers }, (r) => {
    r.on("error", () => res.destroy()).pipe(res.writeHead(r.statusCode, r.headers));
  });
  upstream.on("error", () => res.destroy()).end();
  res.on("close", () => upstream.destroy());
}).unref();
await new Promise((resolve) => proxy.listen(0, "127.0.0.1", resolve));
const proxied = `http://127.0.0.1:${proxy.address().port}${prefix}/`;

const browser = await chromium.launch({ executablePath: CHROMIUM, args: ["--disable-gpu", "--disable-quic"] });
after(() => browser.close().finally(killAll));
const page = await browser.newPage();
const pageErrors = [];
const tab = await browser.newPage(); // for the other pages; page stays on the overview
for (const p of [page, tab]) {
  p.on("pageerror", (e) => pageErrors.push(e.message));
  p.on("console", (m) => m.text().includes("Content Security Policy") && pageErrors.push(m.text()));
}
await page.goto(replica.board);
page.on("load", () => pageErrors.push("the page was loaded again"));

const waitForText = (selector, hasText, timeout = 30000) => page.locator(selector, { hasText }).first().waitFor({ timeout });
const waitInTab = (selector, hasText) => tab.locator(selector, { hasText }).first().waitFor();
const countColoured = () => page.locator(".well, .wrong").count();

// Clicks a link in tab, and waits for the page with the given heading.
async function follow(selector, name, heading) {
  await tab.locator(selector).getByRole("link", { name, exact: true }).first().click();
  await waitInTab("h1", heading);
  await tab.waitForLoadState();
}

// Checks accessibility (with axe), horizontal overflow and the colour scheme, at phone and desktop widths.
// name is the prefix of the screenshot files.
async function checkAppearance(page, name) {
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

// failAlone starts a hive with an error of its own, because hives with the same failure share a row.
const failAlone = (name) => declare(name) && hive(name, "--on-change", `echo 'no route from ${name}' >&2; exit 1`);

test("a stopped hive is at the top within 35 s", async () => {
  const hives = ["web-01", "web-02", "web-03"].map((name) => declare(name) && hive(name));
  call("resolve.define.api", { static: { a: "127.0.0.1:80" } });
  await waitForText("#hives", "3 in sync");
  await waitForText("h1", "All is well");
  hives[1].kill("SIGKILL");
  await Promise.all([waitForText("section:first-of-type ol li:first-child", /web-02\s+silent/, 35000), checkAppearance(page, "well")]);
});

test("an error with a script in it stays text", async () => {
  const error = "<script>window.ran=1</script><img src=x onerror=window.ran=1>";
  declare("db-01", "postgres");
  hive("db-01", "--on-change", "echo 'no space left on device' >&2; exit 1");
  declare("web-04");
  hive("web-04", "--on-change", `echo '${error}' >&2; exit 1`);
  await waitForText("#hives", "2 out of sync"); // the oldest failures are listed first
  for (const name of ["1", "2", "x".repeat(59), "4", "5", "6"]) failAlone(`edge-${name}`);
  call("join.start.r2", JSON.parse(readFileSync("docs/rack.json")));
  call("resolve.define.search", { leases: {} });
  await waitForText("#hives li", error);
  await waitForText("#hives mark", "out of sync");
  await waitForText("#hives", "8 out of sync");
  assert.equal(await page.locator("main script, main img").count(), 0);
  assert.equal(await page.evaluate(() => window.ran), undefined);
});

test("the page is complete without JavaScript", async () => {
  const plain = await browser.newPage({ javaScriptEnabled: false });
  await plain.goto(replica.board);
  assert.match(await plain.innerText("#hives"), /updated \d+ s ago.*web-02.*<script>/s);
  await plain.close();
});

test("the keyboard reaches everything, and keeps its place while the page changes", async () => {
  await waitForText("summary", "The next 3");
  const press = async (key, times = 1) => {
    while (times--) await page.keyboard.press(key);
  };
  await press("Tab", (await page.locator("nav a").count()) + 1);
  await press("Enter"); // follow the link to the hives
  await press("Tab", (await page.locator("#hives > ol a").count()) + 1);
  await press("Enter"); // expand their list
  failAlone("edge-7");
  await waitForText("details li", "edge-7");
  assert.equal(await page.innerText(":focus"), "The next 4");
  await page.keyboard.press("Enter");
});

test("a broken fleet passes axe, also at 360 px and in dark mode", () => checkAppearance(page, "broken"));

test("a finding links to its hive, whose page updates itself", async () => {
  call("declare.label.web-01", { labels: { role: "web", zone: "a" } });
  call("declare.label.web-04", { labels: { role: "web", zone: "b" } });
  await tab.goto(proxied);
  await follow("#hives", "web-04", /Hive web-04\s+out of sync/);
  await waitInTab("#agents td", "<script>window.ran=1</script>");
  assert.equal(await tab.locator("main script, main img").count(), 0);
  call("declare.set.web-04.cache", { state: "up", config: { command: ["memcached", "-m", "64"] } });
  await tab.click("#config-cache summary");
  call("declare.set.web-04.cache", { state: "paused" });
  await waitInTab("#recent-changes td", "cache: up → paused");
  assert.ok(await tab.isVisible("#config-cache code"), "the update collapsed the config");
  await checkAppearance(tab, "hive");
});

test("the filter of hives is in the URL, and an update keeps what is being typed", async () => {
  await follow("#labels", "role=web", /Hives\s+2 found/);
  await tab.fill("[name=name]", "B-0");
  call("declare.label.web-03", { labels: { role: "web" } });
  await waitInTab("h1", "3 found");
  await tab.keyboard.type("1");
  await tab.keyboard.press("Enter");
  await waitInTab("h1", "1 found");
  assert.equal(tab.url(), `${proxied}hives?name=B-01&label=role%3Dweb`);
  await tab.fill("[name=label]", "<b>");
  await tab.keyboard.press("Enter");
  await waitInTab("#banner", "invalid label filter");
  await follow("nav", "Hives", "in total");
  await checkAppearance(tab, "hives");
});

test("an app's page follows its rollout, and links to the rollout and the hives", async () => {
  for (const name of ["shop-01", "shop-02"]) {
    call(`declare.label.${name}`, { labels: { role: "shop" } });
    hive(name, "--on-change", "true");
  }
  const apply = (release) => call("app.apply.shop", { select: { role: "shop" }, config: { command: ["shop", release] }, rollout: { healthy_for: "1s" } });
  apply("1");
  await follow("nav", "Apps", "Apps");
  await follow("table", "shop", /App shop\s+healthy/);
  apply("2");
  await waitInTab("#hives tr", /shop-02.*v2/);
  await checkAppearance(tab, "app");
  await tab.click("#summary a[href*=rollouts]");
  await waitInTab("h1", "Rollout ");
  await follow("#progress", "shop", "App shop");
  await follow("#hives", "shop-01", "Hive shop-01");
});

test("rollouts, racks and services have pages", async () => {
  call("rollout.start.pause", { hives: ["web-01", "web-04"], agents: { web: { state: "paused" } }, max_off: 2, healthy_for: "1s" });
  await follow("nav", "Rollouts", "Rollouts");
  await follow("table", "pause", "Rollout pause");
  await waitInTab("#hives-with-problems", "web-04");
  await checkAppearance(tab, "rollout");
  await follow("#hives-with-problems", "web-04", "Hive web-04");
  await follow("nav", "Racks", "Racks");
  await follow("table", "r2", /Rack r2\s+held up/);
  await waitInTab("#sleds", "2FAKE003");
  await checkAppearance(tab, "rack");
  assert.equal((await tab.goto(`${proxied}services/nosuch`)).status(), 404);
  await follow("nav", "Services", "Services");
  await follow("table", "api", /Service api\s+fresh/);
  await waitInTab("#backends", "127.0.0.1:80");
});

test("a hidden tab releases its connection, and catches up when it is shown", async () => {
  const setHidden = (value) => {
    Object.defineProperty(document, "hidden", { value, configurable: true });
    document.dispatchEvent(new Event("visibilitychange"));
  };
  await tab.waitForFunction(() => source.readyState === EventSource.OPEN);
  await Promise.all([tab.waitForEvent("requestfailed", (r) => r.url().includes("/events/")), tab.evaluate(setHidden, true)]);
  call("resolve.define.api", { static: { a: "127.0.0.1:80", b: "127.0.0.1:81" } });
  await tab.evaluate(setHidden, false);
  await waitInTab("#backends", "127.0.0.1:81");
});

test("the filter and the links work without JavaScript", async () => {
  const plain = await browser.newPage({ javaScriptEnabled: false });
  await plain.goto(`${proxied}hives`);
  await plain.fill("[name=name]", "db");
  await Promise.all([plain.waitForURL(/name=db/), plain.click("button")]);
  await plain.click("td a");
  assert.match(await plain.innerText("#agents"), /postgres.*no space left on device/s);
  await plain.close();
});

test("during a NATS outage the page shows its start, and nothing is green or red", async () => {
  const stopped = Date.now();
  server.kill("SIGKILL");
  await waitForText("h1", /Status unknown since \d\d:\d\d:\d\d UTC/);
  assert.ok(Math.abs(Date.parse(await page.getAttribute("#banner time", "datetime")) - stopped) < 5000);
  assert.equal(await countColoured(), 0);
  await waitForText("#hives li", "web-02");
  await checkAppearance(page, "outage");
  await waitInTab("#banner", /Service api\s+Status unknown since.*NATS is unreachable/s);
  await waitInTab("#backends.unknown", "127.0.0.1:80");
  assert.equal(await tab.locator(".well, .wrong").count(), 0);
  await checkAppearance(tab, "service-outage");
  await up(new URL(server.nats).host);
  await waitForText("#hives.wrong", "web-02");
  await waitInTab("#banner.well", "fresh");
});

test("the same holds while the board's own server is down", async () => {
  replica.kill("SIGKILL");
  await waitForText("#banner", /Status unknown since.*cannot reach the board/s);
  assert.equal(await countColoured(), 0);
  await waitInTab("#banner.unknown", /Service api\s+Status unknown since.*cannot reach the board/s);
  await serve(new URL(replica.board).host);
  await waitInTab("#banner.well", "fresh");
  await waitForText("h1", "need attention");
  assert.deepEqual(pageErrors, []);
});
