// Keeps a page of the board up to date. The server renders all HTML and sends it as server-sent
// events. This script merges it into the page, and advances the displayed ages between events.
"use strict";

// The connection counts as lost after this long without an event. The server's slowest poll is shorter.
const eventTimeoutMs = 12000;
const main = document.querySelector("main");
const serverClock = document.getElementById("now");
let source; // the current EventSource
let connectedAt; // local time at which source was created
// The local time at which serverClock was last set. Ages are computed from the server's time plus the
// time elapsed since then, because this device's clock may be wrong.
let clockSyncedAt = Date.now();

const timeOf = (element) => Date.parse(element.dateTime);

// Formats a duration in the same way as the Go function screen.Age.
function formatAge(ms) {
  const s = Math.max(ms, 0) / 1000;
  if (s < 120) return `${Math.floor(s)} s`;
  if (s < 7200) return `${Math.floor(s / 60)} min`;
  if (s < 172800) return `${Math.floor(s / 3600)} h`;
  return `${Math.floor(s / 86400)} days`;
}

// Skips unchanged text. Rewriting it would clear the user's selection and make screen readers repeat it.
function setText(element, text) {
  if (element.textContent !== text) element.textContent = text;
}

// Refreshes the relative times and the page's title.
function updateAges() {
  const now = timeOf(serverClock) + Date.now() - clockSyncedAt;
  for (const t of main.querySelectorAll(".age")) setText(t, formatAge(now - timeOf(t)));
  // A problem's duration is measured up to the last observation of its section, not up to now.
  for (const t of main.querySelectorAll(".duration")) setText(t, formatAge(timeOf(t.closest("section").querySelector(".age")) - timeOf(t)));
  document.title = `${main.querySelector("h1").textContent.trim()} · Muster`;
}

// Closes the stream and greys out everything that has a severity class. The timer below reconnects.
function onConnectionLost() {
  source.close();
  for (const graded of main.querySelectorAll("#banner, .well, .under_way, .wrong")) graded.className = "unknown";
  for (const empty of main.querySelectorAll(".empty")) setText(empty, "Not known.");
  const headline = document.getElementById("headline");
  if (!headline.textContent.startsWith("Status unknown")) setText(headline, `Status unknown since ${serverClock.textContent}`);
  setText(main.querySelector("#banner p"), "This page cannot reach the board and is retrying. The last known state is shown below.");
}

// Opens the event stream. A "content" event carries new HTML for <main>. An "ages" event carries the
// server's time and the time at which each section was last observed.
function connect() {
  connectedAt = Date.now();
  source = new EventSource(main.dataset.events);
  source.addEventListener("error", onConnectionLost);
  source.addEventListener("content", (event) => {
    Idiomorph.morph(main, event.data, {
      morphStyle: "innerHTML",
      callbacks: {
        beforeAttributeUpdated: (name) => name !== "open", // keep expanded <details> open
        beforeNodeMorphed: (node) => node.id !== "filter", // keep what the viewer is typing
      },
    });
  });
  source.addEventListener("ages", (event) => {
    const ages = JSON.parse(event.data);
    clockSyncedAt = Date.now();
    serverClock.dateTime = ages.now;
    setText(serverClock, `${ages.now.slice(11, 19)} UTC`);
    for (const t of main.querySelectorAll(".updated .age")) t.dateTime = ages.as_of[t.closest("section").id];
    updateAges();
  });
}

// A browser opens at most six HTTP/1 connections to a host, so streams in hidden tabs would block
// further pages. Only the overview stays connected there, because its title serves as an alert.
const isSuspended = () => document.hidden && main.dataset.events !== "./events";

function onVisibilityChange() {
  if (isSuspended()) {
    source.close();
    document.title = `${main.querySelector("h1").firstChild.textContent.trim()} · Muster`; // without the state
  } else if (source.readyState === EventSource.CLOSED) {
    if (Date.now() - clockSyncedAt > eventTimeoutMs) onConnectionLost(); // until the first event
    connect();
  }
}

document.addEventListener("visibilitychange", onVisibilityChange);
connect();
onVisibilityChange();
setInterval(() => {
  if (isSuspended()) return;
  if (Date.now() - Math.max(clockSyncedAt, connectedAt) > eventTimeoutMs) onConnectionLost();
  if (source.readyState === EventSource.CLOSED) connect();
  updateAges();
}, 1000);
