// The live page of a cluster. What it shows comes from the bench (bench/dashboard/pages.py), and is set as text, never as
// markup. What it does are the commands of `python -m bench`, asked of the same API.

import { draw } from "/report/axis.js";

let token = location.hash.slice(1);
const AGAIN_MS = 1000, MOST_TRIES = 5, MOST_TOLD = 300;
const $ = (selector, inside = document) => inside.querySelector(selector);
const made = (name, properties) => Object.assign(document.createElement(name), properties);
const say = (words) => { $("#said").textContent = words; };

// Asking the bench

async function ask(path, options = {}) {
  const answer = await fetch(path, { ...options, headers: { Authorization: `Bearer ${token}` } });
  if (answer.ok) return answer;
  throw Object.assign(new Error((await answer.json()).error), { status: answer.status });
}

/** Perform a command of the bench, with its arguments. Returns null if it was refused, and says why. */
async function command(name, asked = {}) {
  try {
    const answer = await (await ask(`/${name}`, { method: "POST", body: JSON.stringify(asked) })).json();
    say(answer.warnings.join("; "));
    return answer;
  } catch (error) {
    say(error.message);
    return null;
  }
}

// What is seen

let look = null, last = 0;
const names = () => look.nodes.map((row) => row.node);
const groups = () => (look.groups.length ? look.groups : [names()]);
const on = (from, to) => (look.short[`${from}->${to}`] ?? []).join(" ");
const role = (row) => row.role ?? (row.state === "running" ? "no answer" : row.state);

/** Show what the bench says of the cluster now. */
function show(newer) {
  const first = !look;
  look = newer;
  if (first) build();
  const leader = look.nodes.find((row) => row.node === look.leader);
  const term = leader && leader.term !== null ? ` in term ${leader.term}` : "";
  $("#leads").textContent = leader ? `${leader.node} leads${term}` : "nobody leads";
  document.title = `${$("#leads").textContent} · Raft bench`;
  showActivity(look.clients, look.scenario);
  showAlerts(look);
  look.nodes.forEach(showNode);
  for (const button of $("#matrix").querySelectorAll("button")) showLink(button);
  showMap();
  look.happened.forEach(tell);
}

/** What there is one of for each node or link, and stays as long as the page. */
function build() {
  for (const name of names()) {
    $("#nodes tbody").append($("#node").content.cloneNode(true));
    $("#who").append(new Option(name));
    $("#dots").append(shape("g", { "data-node": name }, shape("circle", { r: RIM }),
      shape("text", { y: -2 }, name), shape("text", { y: 13, class: "index" })));
  }
  $("#lines").classList.toggle("many", names().length > FEW);
  $("#lines").classList.toggle("dense", names().length > 5);
  $("#matrix thead").append(line("th", ["from/to", ...names()]));
  for (const from of [...names(), "client"]) {
    const buttons = names().map((to) => (from === to ? "" : linked(made("button", { title: `${from} to ${to}` }), from, to)));
    $("#matrix tbody").append(line("td", [made("b", { textContent: from }), ...buttons]));
    if (from === "client") continue;
    $("#lines").append(...names().filter((to) => to !== from).map((to) => linked(shape("g", {}, shape("title", {}),
      shape("path", { class: "hit" }), shape("path", { class: "way" }), shape("text", {})), from, to)));
  }
  $("main").inert = false;
  say("");
}

function line(kind, parts) {
  const row = made("tr");
  row.append(...parts.map((part) => { const cell = made(kind); cell.append(part); return cell; }));
  return row;
}

function linked(element, from, to) {
  Object.assign(element.dataset, { from, to });
  return element;
}

function shape(name, attributes, ...inside) {
  const element = document.createElementNS("http://www.w3.org/2000/svg", name);
  for (const [key, value] of Object.entries(attributes)) element.setAttribute(key, value);
  element.append(...inside);
  return element;
}

function showActivity({ workload, clients, acknowledged_per_s: rate }, { scenario, verdict, reason }) {
  const work = workload ? ` · ${clients} clients at work: ${workload}` : "";
  $("#rate").textContent = `${rate} writes acknowledged in the last second${work}`;
  const came = verdict ? `: ${verdict}${verdict === "VALID" ? "" : `, ${reason}`}` : " is being played";
  $("#played").textContent = scenario ? `${scenario}${came}` : "";
}

/** Those that fire, if a Prometheus watches the nodes. One that has ended has no address, but says why. */
function showAlerts({ prometheus, alerts }) {
  const there = prometheus?.startsWith("http"), link = $("#prometheus");
  link.textContent = prometheus ? `Prometheus ${there ? "watches the nodes" : prometheus}` : "";
  if (there) link.href = prometheus;
  else link.removeAttribute("href");
  $("#alerts").replaceChildren(...alerts.map(({ alert, words }) => made("li", { textContent: `${alert}: ${words}` })));
}

function showNode(row, turn) {
  const shown = $("#nodes tbody").rows[turn], [kill, pause] = shown.querySelectorAll("button");
  shown.dataset.node = row.node;
  shown.className = kind(row);
  [row.node, [role(row), ...row.troubles].join(", "), row.term, row.commit_index, row.applied_index].forEach((told, column) => {
    shown.cells[column].textContent = told ?? "–";
  });
  kill.textContent = row.state === "down" ? "restart" : "kill";
  pause.textContent = row.state === "paused" ? "resume" : "pause";
  pause.disabled = row.state === "down";
}

/** A third-party system may have roles of its own. */
const ROLES = ["Leader", "Follower", "Candidate", "PreCandidate"];
const drawn = (role) => (role === null ? "silent" : ROLES.includes(role) ? role.toLowerCase() : "role");
const kind = (row) => ({ running: drawn(row.role), paused: "pause", down: "down" })[row.state];

function showLink(button) {
  const wrong = on(button.dataset.from, button.dataset.to);
  button.textContent = wrong || "·";
  button.classList.toggle("faulty", wrong !== "");
}

// The map: a ring for each group of nodes that hear one another

const FEW = 3; // With more nodes, words on links would overlap; they are shown when pointed at, and in the table.
const WIDE = 640, MIDDLE = 190, RIM = 30, AROUND = 48;
let dragged = null;

function layout() {
  const shares = groups().map((group) => group.length + 1), sum = shares.reduce((a, b) => a + b);
  const places = {}, rings = [];
  let left = 0;
  groups().forEach((group, turn) => {
    const share = (WIDE * shares[turn]) / sum, x = left + share / 2;
    const radius = group.length === 1 ? 0 : Math.min(120, share / 2 - AROUND);
    group.forEach((node, place) => {
      const angle = (2 * Math.PI * place) / group.length - Math.PI / 2;
      places[node] = { x: x + radius * Math.cos(angle), y: MIDDLE + radius * Math.sin(angle) };
    });
    rings.push({ x, radius: radius + AROUND });
    left += share;
  });
  return { places, rings };
}

function showMap() {
  const { places, rings } = layout();
  if (dragged) places[dragged.node] = dragged;
  $("#rings").replaceChildren(...rings.map(({ x, radius }) => shape("circle", { cx: x, cy: MIDDLE, r: radius })));
  for (const arrow of $("#lines").children) showArrow(arrow, places);
  look.nodes.forEach((row, turn) => {
    const dot = $("#dots").children[turn], { x, y } = places[row.node];
    dot.setAttribute("transform", `translate(${x} ${y})`);
    dot.setAttribute("class", kind(row));
    dot.lastChild.textContent = row.commit_index ?? role(row);
  });
}

/** It leaves room for the one that comes back. */
function showArrow(arrow, places) {
  const { from, to } = arrow.dataset, a = places[from], b = places[to], wrong = on(from, to);
  const long = Math.hypot(b.x - a.x, b.y - a.y) || 1, ahead = [(b.x - a.x) / long, (b.y - a.y) / long];
  const at = (way, aside) => [a.x + ahead[0] * way - ahead[1] * aside, a.y + ahead[1] * way + ahead[0] * aside];
  const [title, hit, way, text] = arrow.children, [x, y] = at(long * 0.36, 22);
  arrow.setAttribute("class", wrong ? "faulty" : "");
  title.textContent = `${from} to ${to}: ${wrong || "up"}`;
  for (const path of [hit, way]) path.setAttribute("d", `M${at(RIM + 2, 6)}L${at(long - RIM - 3, 6)}`);
  text.setAttribute("x", x);
  text.setAttribute("y", y + 4);
  text.textContent = groups().some((group) => group.includes(from) && group.includes(to)) ? wrong : "";
}

// What happens

/** Whether the newest line stays in sight: until somebody scrolls up, and again from the end on. */
let follows = true, scrolled = 0;

function toNewest() {
  const log = $("#log");
  if (follows) log.scrollTop = log.scrollHeight;
  scrolled = log.scrollTop;
}

/** A box that has become smaller is not at its end either, but nobody has scrolled up. */
function onScroll() {
  const log = $("#log"), atEnd = log.scrollHeight - log.scrollTop - log.clientHeight < 20;
  follows = atEnd || (follows && log.scrollTop >= scrolled);
  scrolled = log.scrollTop;
}

function tell([number, at_s, who, what]) {
  if (number <= last) return;
  last = number;
  const log = $("#log"), told = made("li");
  told.dataset.who = who;
  told.append(...[at_s.toFixed(2), who, what].map((textContent) => made("span", { textContent })));
  log.append(told);
  if (log.children.length > MOST_TOLD) log.firstChild.remove();
  choose();
}

/** Show what was told of the one who is chosen. */
function choose() {
  const who = $("#who").value;
  for (const told of $("#log").children) told.hidden = who !== "" && who !== told.dataset.who;
  toNewest();
}

// What is done

const OTHER_FAULTS = { delay: { latency_ms: 200 }, limit: { rate_kib_s: 16 } };

function clickLink({ target }) {
  const { from: a, to: b } = target.closest("[data-from]")?.dataset ?? {}, fault = $("#fault").value;
  if (!a) return;
  if (on(a, b)) command("heal", { a, b });
  else if (fault in OTHER_FAULTS) command(fault, { a, b, ...OTHER_FAULTS[fault] });
  else command("cut", { a, b, mode: fault, one_way: $("#one-way").checked });
}

/** Cut these groups off from one another, and heal what is cut within each. */
async function part(parted) {
  const fault = $("#fault").value, mode = fault in OTHER_FAULTS ? "blackhole" : fault;
  if (parted.length > 1 && !(await command("split", { groups: parted, mode }))) return;
  const within = parted.flatMap((group) => group.flatMap((a, turn) => group.slice(turn + 1).map((b) => ({ a, b }))));
  for (const { a, b } of within) if (on(a, b) || on(b, a)) await command("heal", { a, b, only: "cut" });
}

function drag(event) {
  const node = event.target.closest("[data-node]")?.dataset.node, map = $("#map");
  if (!node || event.button) return;
  const follow = ({ clientX, clientY }) => {
    const { x, y } = new DOMPoint(clientX, clientY).matrixTransform(map.getScreenCTM().inverse());
    dragged = { node, x, y };
    showMap();
  };
  map.setPointerCapture(event.pointerId);
  map.addEventListener("pointermove", follow);
  map.addEventListener("lostpointercapture", () => {
    map.removeEventListener("pointermove", follow);
    const dropped = dragged;
    dragged = null;
    if (dropped) drop(dropped);
    showMap();
  }, { once: true });
}

/** A node belongs to the ring in which it is dropped; outside of all of them it is alone. */
function drop({ node, x, y }) {
  const goal = layout().rings.findIndex((ring) => Math.hypot(ring.x - x, MIDDLE - y) < ring.radius);
  if (groups()[goal]?.includes(node)) return;
  const left = groups().map((group) => group.filter((other) => other !== node));
  goal < 0 ? left.push([node]) : left[goal].push(node);
  part(left.filter((group) => group.length));
}

async function offerScenarios() {
  const choice = $("#scenario select"), found = choice.length ? null : await command("scenarios");
  for (const [name, title] of Object.entries(found?.promises ?? {})) choice.append(made("option", { text: name, title }));
  $("#promise").textContent = choice.selectedOptions[0]?.title ?? "";
}

function onSubmit(selector, act) {
  $(selector).addEventListener("submit", (event) => {
    event.preventDefault();
    act(Object.fromEntries(new FormData(event.target)));
  });
}

$("#map").addEventListener("click", clickLink);
$("#map").addEventListener("pointerdown", drag);
$("#matrix").addEventListener("click", clickLink);
$("#heal").addEventListener("click", () => command("heal"));
$("#rest").addEventListener("click", () => command("workload"));
$("#who").addEventListener("change", choose);
$("#log").addEventListener("scroll", onScroll);
new ResizeObserver(toNewest).observe($("#log"));
$("#scenarios").addEventListener("toggle", offerScenarios);
$("#scenario").addEventListener("change", offerScenarios);
$("#nodes").addEventListener("click", ({ target }) => {
  if (target.matches("button")) command(target.textContent, { node: target.closest("tr").dataset.node });
});
onSubmit("#split", ({ groups }) => part(groups.trim().split(/\s+/).map((group) => group.split(","))));
onSubmit("#scenario", (asked) => command("scenario", asked));
onSubmit("#workload", ({ workload, clients, rate_per_s }) =>
  command("workload", { workload, clients: Number(clients), rate_per_s: Number(rate_per_s) }));

// As long as the cluster lives, and only while somebody sees the page

const pause = () => new Promise((over) => setTimeout(over, AGAIN_MS));
const seen = () => new Promise((begins) => {
  if (document.hidden) document.addEventListener("visibilitychange", begins, { once: true });
  else begins();
});
let ended = false;

/** Show each look that the bench sends, until it sends no more; where it has no stream left, ask for one. */
async function follow() {
  const left = new AbortController();
  document.addEventListener("visibilitychange", () => left.abort(), { once: true });
  const answer = await ask("/looks", { signal: left.signal });
  if (answer.status === 204) return show(await (await ask(`/look?after=${last}`)).json());
  const reader = answer.body.pipeThrough(new TextDecoderStream()).getReader();
  for (let text = ""; !ended;) {
    const { value, done } = await reader.read();
    if (done) return undefined;
    const events = (text + value).split("\n\n");
    text = events.pop();
    for (const event of events) {
      if (event.startsWith("event: end")) ended = true;
      else show(JSON.parse(event.slice("data: ".length)));
    }
  }
  return undefined;
}

async function watch() {
  for (let tries = 0; !ended; await pause()) {
    await seen();
    try {
      await follow();
      tries = 0;
    } catch (error) {
      if (error.name !== "AbortError") ended = (tries += 1) >= MOST_TRIES;
    }
  }
  $("main").inert = true;
  say(`The cluster has ended${look ? `; its run is kept in ${look.folder}` : ""}`);
}

async function paint() {
  for (let picture; !ended; await pause()) {
    await seen();
    const drawn = await ask("/picture").then((answer) => answer.text(), () => "");
    if (drawn && picture) picture.update(drawn);
    else if (drawn) picture = draw($("#picture"), drawn);
  }
}

/** What stands behind the # opens once, if a browser was started with it, and is changed for what goes on opening. */
async function enter() {
  ({ token } = await (await ask("/token", { method: "POST" })).json());
  history.replaceState(null, "", `#${token}`);
  watch();
  paint();
}

enter().catch(() => say("This page needs the whole address that is printed by: python -m bench status --open"));
