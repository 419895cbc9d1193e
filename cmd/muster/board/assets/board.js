// Keeps the page up to date. The server makes all content; here it is put in place, and ages go on between events.
"use strict";

const silence = 12000; // ms without an event: more than the slowest look takes
const main = document.querySelector("main");
const header = document.getElementById("now");
let source;
let opened;
let heard = Date.now(); // when the server told the time in the header; this device's clock may be wrong

const timeOf = (element) => Date.parse(element.dateTime);

// As screen.Age words it.
function age(ms) {
  const s = Math.max(ms, 0) / 1000;
  if (s < 120) return `${Math.floor(s)} s`;
  if (s < 7200) return `${Math.floor(s / 60)} min`;
  if (s < 172800) return `${Math.floor(s / 3600)} h`;
  return `${Math.floor(s / 86400)} days`;
}

// Text that stays is not touched: it would be read aloud again, and lose its selection.
function say(element, text) {
  if (element.textContent !== text) element.textContent = text;
}

function showAges() {
  const now = timeOf(header) + Date.now() - heard;
  for (const t of main.querySelectorAll(".age")) say(t, age(now - timeOf(t)));
  // That something lasts is known only until it was last seen.
  for (const t of main.querySelectorAll(".lasts")) say(t, age(timeOf(t.closest("section").querySelector(".age")) - timeOf(t)));
  document.title = `${main.querySelector("h1").textContent} · Muster`;
}

function lost() {
  source.close();
  for (const graded of main.querySelectorAll(".well, .under_way, .wrong")) graded.className = "unknown";
  const headline = main.querySelector("h1");
  if (!headline.textContent.startsWith("Blind")) say(headline, `Blind since ${header.textContent}`);
  say(main.querySelector("#verdict p"), "This page cannot reach the board, and keeps trying. Below is what was last seen.");
}

function listen() {
  opened = Date.now();
  source = new EventSource("events");
  source.addEventListener("error", lost);
  source.addEventListener("content", (event) => {
    Idiomorph.morph(main, event.data, {
      morphStyle: "innerHTML",
      callbacks: { beforeAttributeUpdated: (name) => name !== "open" }, // what the viewer unfolded stays so
    });
  });
  source.addEventListener("ages", (event) => {
    const ages = JSON.parse(event.data);
    heard = Date.now();
    header.dateTime = ages.now;
    say(header, `${ages.now.slice(11, 19)} UTC`);
    for (const t of main.querySelectorAll(".seen .age")) t.dateTime = ages.as_of[t.closest("section").id];
    showAges();
  });
}

listen();
setInterval(() => {
  if (Date.now() - Math.max(heard, opened) > silence) lost();
  if (source.readyState === EventSource.CLOSED) listen();
  showAges();
}, 1000);
