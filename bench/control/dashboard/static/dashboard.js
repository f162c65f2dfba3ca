// The live page of a cluster. Data comes from bench/control/dashboard/pages.py and is inserted as text, never as markup.
// Controls send the same commands as `python -m bench`.

import { draw } from "/report/chart.js";

let token = location.hash.slice(1);
const POLL_MS = 250, PICTURE_MS = 1000, CHECK_MS = 1000, MAX_ATTEMPTS = 5, MAX_LOG_ENTRIES = 300;
const $ = (selector, inside = document) => inside.querySelector(selector);
const create = (name, properties) => Object.assign(document.createElement(name), properties);
const showMessage = (text) => { $("#message").textContent = text; };

// Control API

async function request(path, options = {}) {
  const response = await fetch(path, { ...options, headers: { Authorization: `Bearer ${token}` } });
  if (response.ok) return response;
  throw Object.assign(new Error((await response.json()).error), { status: response.status });
}

/** Send a command and return its result. On failure, show the error and return null. */
async function command(name, args = {}) {
  try {
    const response = await (await request(`/${name}`, { method: "POST", body: JSON.stringify(args) })).json();
    showMessage(response.warnings.join("; "));
    return response;
  } catch (error) {
    showMessage(error.message);
    return null;
  }
}

// Rendering

let cluster = null, last = 0;
const names = () => cluster.nodes.map((row) => row.node);
const endpoints = () => [...names(), ...cluster.applications.map((row) => row.name), "client"];
const groups = () => (cluster.groups.length ? cluster.groups : [names()]);
const linkFaults = (from, to) => (cluster.link_labels[`${from}->${to}`] ?? []).join(" ");
const role = (row) => row.role ?? (row.state === "running" ? "no response" : row.state);

/** Render a new cluster status. */
function show(newer) {
  const first = !cluster, { workload } = newer.clients;
  if (workload && workload !== cluster?.clients.workload) $("#workload select").value = workload;
  cluster = newer;
  if (first) build();
  if ($("#matrix tbody").rows.length !== endpoints().length) buildEndpoints();
  $("#leader").textContent = headline();
  document.title = `${$("#leader").textContent} · Raft bench`;
  showActivity(cluster.clients);
  showAlerts(cluster);
  $("#views").replaceChildren(...cluster.disagreements.map(({ words, for_s }) =>
    create("li", { textContent: `For ${for_s} s, ${words}` })));
  cluster.nodes.forEach(showNode);
  cluster.applications.forEach(showApplication);
  for (const button of $("#matrix").querySelectorAll("button")) showLink(button);
  showMap();
  cluster.events.forEach(appendEvent);
}

/** Say who leads. Without terms, nothing tells which of several leaders is the current one. */
function headline() {
  if (!cluster.reports_leader) return "this system reports no leader";
  const leaders = cluster.nodes.filter((row) => row.role === "Leader");
  const leader = leaders.find((row) => row.node === cluster.leader);
  if (!leader) return "no node leads";
  if (!cluster.has_one_leader) return `${leaders.map((row) => row.node).join(", ")} lead the shards`;
  if (leader.term !== null) return `${leader.node} leads in term ${leader.term}`;
  return leaders.length > 1 ? `${leaders.map((row) => row.node).join(", ")} claim to lead` : `${leader.node} leads`;
}

/** Create the elements for each node and link. Runs once. */
function build() {
  for (const name of names()) {
    $("#nodes tbody").append($("#node").content.cloneNode(true));
    $("#source").append(new Option(name));
    $("#request select").append(new Option(name));
    $("#dots").append(shape("g", { "data-node": name }, shape("circle", { r: NODE_RADIUS }),
      shape("text", { y: -2 }, name), shape("text", { y: 13, class: "index" })));
  }
  $("#lines").classList.toggle("many", names().length > MAX_LABELLED_NODES);
  $("#lines").classList.toggle("dense", names().length > 5);
  for (const from of names()) {
    $("#lines").append(...names().filter((to) => to !== from).map((to) => linked(shape("g", {}, shape("title", {}),
      shape("path", { class: "hit" }), shape("path", { class: "shaft" }), shape("text", {})), from, to)));
  }
  $("main").inert = false;
  showMessage("");
}

/** Create the link table, and the elements for new applications. Runs again after each `spawn`. */
function buildEndpoints() {
  const rows = $("#applications tbody");
  for (const { name } of cluster.applications.slice(rows.rows.length)) {
    rows.append($("#application").content.cloneNode(true));
    $("#source").append(new Option(name));
  }
  $("#applications").hidden = !rows.rows.length;
  // Only nodes accept connections, so nothing passes between two other endpoints.
  const carriesTraffic = (from, to) => from !== to && (names().includes(from) || names().includes(to));
  const cell = (from, to) => (carriesTraffic(from, to) ? linked(create("button", { title: `${from} to ${to}` }), from, to) : "");
  $("#matrix thead").replaceChildren(tableRow("th", ["from/to", ...endpoints()]));
  $("#matrix tbody").replaceChildren(...endpoints().map((from) =>
    tableRow("td", [create("b", { textContent: from }), ...endpoints().map((to) => cell(from, to))])));
}

function tableRow(tag, parts) {
  const row = create("tr");
  row.append(...parts.map((part) => { const cell = create(tag); cell.append(part); return cell; }));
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

function showActivity({ workload, clients, acknowledged_per_s: rate }) {
  const work = workload ? ` · ${clients} clients running: ${workload}` : "";
  $("#rate").textContent = `${rate} writes acknowledged in the last second${work}`;
}

/** Show the firing alerts. `prometheus` is a URL, the reason why it exited, or null. */
function showAlerts({ prometheus, alerts }) {
  const running = prometheus?.startsWith("http"), link = $("#prometheus");
  link.textContent = prometheus ? `Prometheus ${running ? "is monitoring the nodes" : prometheus}` : "";
  if (running) link.href = prometheus;
  else link.removeAttribute("href");
  $("#alerts").replaceChildren(...alerts.map(({ alert, words }) => create("li", { textContent: `${alert}: ${words}` })));
}

function showViolation(violation) {
  $("#violation").hidden = !violation;
  if (!violation) return;
  const texts = {
    strong: `${violation.verdict} ${violation.reason}`,
    pre: [...violation.details, ...violation.notes, ...violation.advice].join("\n"),
    code: `python -m bench show ${cluster.folder.split("/").pop()} --as-test`,
  };
  for (const [tag, text] of Object.entries(texts)) {
    const element = $(`#violation ${tag}`);
    if (element.textContent !== text) element.textContent = text; // Setting it again would clear the user's selection.
  }
}

function showNode(row, index) {
  const tr = $("#nodes tbody").rows[index];
  tr.dataset.node = row.node;
  tr.className = nodeClass(row);
  [row.node, [role(row), ...row.faults].join(", "), row.term, row.commit_index, row.applied_index].forEach((value, column) => {
    tr.cells[column].textContent = value ?? "–";
  });
  showButtons(tr, row);
}

function showApplication(row, index) {
  const tr = $("#applications tbody").rows[index];
  const state = row.exit_code === null ? row.state : `down, exit status ${row.exit_code}`;
  tr.dataset.node = row.name;
  tr.cells[0].textContent = row.name;
  tr.cells[1].textContent = [state, ...row.faults].join(", ");
  showButtons(tr, row);
}

function showButtons(tr, row) {
  const [kill, pause] = tr.querySelectorAll("button");
  kill.textContent = row.state === "down" ? "restart" : "kill";
  pause.textContent = row.state === "paused" ? "resume" : "pause";
  pause.disabled = row.state === "down";
}

/** A third-party system may have roles of its own. */
const ROLES = ["Leader", "Follower", "Candidate", "PreCandidate"];
const roleClass = (role) => (role === null ? "silent" : ROLES.includes(role) ? role.toLowerCase() : "role");
const nodeClass = (row) => ({ running: roleClass(row.role), paused: "pause", down: "down" })[row.state];

function showLink(button) {
  const faults = linkFaults(button.dataset.from, button.dataset.to);
  button.textContent = faults || "·";
  button.classList.toggle("faulty", faults !== "");
}

// The map: one ring per network partition

const MAX_LABELLED_NODES = 3; // With more nodes, link labels would overlap, so they appear only when hovered.
const MAP_WIDTH = 640, CENTER_Y = 190, NODE_RADIUS = 30, RING_MARGIN = 48;
let dragged = null;

function layout() {
  const shares = groups().map((group) => group.length + 1), sum = shares.reduce((a, b) => a + b);
  const places = {}, rings = [];
  let left = 0;
  groups().forEach((group, index) => {
    const share = (MAP_WIDTH * shares[index]) / sum, x = left + share / 2;
    const radius = group.length === 1 ? 0 : Math.min(120, share / 2 - RING_MARGIN);
    group.forEach((node, place) => {
      const angle = (2 * Math.PI * place) / group.length - Math.PI / 2;
      places[node] = { x: x + radius * Math.cos(angle), y: CENTER_Y + radius * Math.sin(angle) };
    });
    rings.push({ x, radius: radius + RING_MARGIN });
    left += share;
  });
  return { places, rings };
}

function showMap() {
  const { places, rings } = layout();
  if (dragged) places[dragged.node] = dragged;
  $("#rings").replaceChildren(...rings.map(({ x, radius }) => shape("circle", { cx: x, cy: CENTER_Y, r: radius })));
  for (const arrow of $("#lines").children) showArrow(arrow, places);
  cluster.nodes.forEach((row, index) => {
    const dot = $("#dots").children[index], { x, y } = places[row.node];
    dot.setAttribute("transform", `translate(${x} ${y})`);
    dot.setAttribute("class", nodeClass(row));
    dot.lastChild.textContent = row.commit_index ?? role(row);
  });
}

/** Draw a link, offset sideways to leave room for the reverse link. */
function showArrow(arrow, places) {
  const { from, to } = arrow.dataset, a = places[from], b = places[to], faults = linkFaults(from, to);
  const distance = Math.hypot(b.x - a.x, b.y - a.y) || 1, ahead = [(b.x - a.x) / distance, (b.y - a.y) / distance];
  const at = (along, aside) => [a.x + ahead[0] * along - ahead[1] * aside, a.y + ahead[1] * along + ahead[0] * aside];
  const [title, hit, shaft, text] = arrow.children, [x, y] = at(distance * 0.36, 22);
  arrow.setAttribute("class", faults ? "faulty" : "");
  title.textContent = `${from} to ${to}: ${faults || "up"}`;
  for (const path of [hit, shaft]) path.setAttribute("d", `M${at(NODE_RADIUS + 2, 6)}L${at(distance - NODE_RADIUS - 3, 6)}`);
  text.setAttribute("x", x);
  text.setAttribute("y", y + 4);
  text.textContent = groups().some((group) => group.includes(from) && group.includes(to)) ? faults : "";
}

// Event log

/** Whether the log scrolls to new entries. Scrolling up disables this; scrolling to the bottom enables it. */
let autoScroll = true, scrolled = 0;

function scrollToNewest() {
  const log = $("#log");
  if (autoScroll) log.scrollTop = log.scrollHeight;
  scrolled = log.scrollTop;
}

/** A shrinking box also moves away from the bottom, so check the scroll direction too. */
function onScroll() {
  const log = $("#log"), atEnd = log.scrollHeight - log.scrollTop - log.clientHeight < 20;
  autoScroll = atEnd || (autoScroll && log.scrollTop >= scrolled);
  scrolled = log.scrollTop;
}

function appendEvent([number, at_s, source, message]) {
  if (number <= last) return;
  last = number;
  const log = $("#log"), entry = create("li");
  entry.dataset.source = source;
  entry.append(...[at_s.toFixed(2), source, message].map((textContent) => create("span", { textContent })));
  log.append(entry);
  if (log.children.length > MAX_LOG_ENTRIES) log.firstChild.remove();
  filterLog();
}

/** Show only the entries of the selected source. */
function filterLog() {
  const source = $("#source").value;
  for (const entry of $("#log").children) entry.hidden = source !== "" && source !== entry.dataset.source;
  scrollToNewest();
}

// Controls

const OTHER_FAULTS = { delay: { fault: "Delay", latency_ms: 200 }, bandwidth: { fault: "Bandwidth", rate_kib_s: 16 } };
const NODE_FAULTS = { kill: "Kill", pause: "Pause" };
const inject = (fault) => command("inject", { fault });
const between = (a, b) => [[a, b], [b, a]];

function clickLink({ target }) {
  const { from: a, to: b } = target.closest("[data-from]")?.dataset ?? {}, fault = $("#fault").value;
  if (!a) return;
  const isOneWay = $("#one-way").checked && !(fault in OTHER_FAULTS);
  if (linkFaults(a, b)) command("heal", { links: between(a, b) });
  else inject({ ...(OTHER_FAULTS[fault] ?? { fault: "Cut", mode: fault }), links: isOneWay ? [[a, b]] : between(a, b) });
}

function clickProgram({ target }) {
  if (!target.matches("button")) return;
  const action = target.textContent, node = target.closest("tr").dataset.node;
  if (action in NODE_FAULTS) inject({ fault: NODE_FAULTS[action], node });
  else command(action, { nodes: [node] });
}

/** Partition the cluster into these groups, and heal the cuts within each group. */
async function partition(sides) {
  const fault = $("#fault").value, mode = fault in OTHER_FAULTS ? "blackhole" : fault;
  const links = sides.flatMap((near) => sides.filter((far) => far !== near).flat().flatMap((b) => near.map((a) => [a, b])));
  if (links.length && !(await inject({ fault: "Cut", links, mode }))) return;
  const within = sides.flatMap((group) => group.flatMap((a, index) => group.slice(index + 1).flatMap((b) => between(a, b))));
  if (within.some(([a, b]) => linkFaults(a, b))) await command("heal", { links: within, only: "Cut" });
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

/** Move a node to the ring where it is dropped, or isolate it if that is outside all rings. */
function drop({ node, x, y }) {
  const goal = layout().rings.findIndex((ring) => Math.hypot(ring.x - x, CENTER_Y - y) < ring.radius);
  if (groups()[goal]?.includes(node)) return;
  const left = groups().map((group) => group.filter((other) => other !== node));
  goal < 0 ? left.push([node]) : left[goal].push(node);
  partition(left.filter((group) => group.length));
}

async function sendRequest({ key, value, node }, action) {
  const output = $("#request output");
  output.textContent = "waiting for the response";
  const details = action === "put" ? { value } : { freshness: "linearizable" };
  const response = await command(action, { key, node: node || null, ...details });
  if (!response) output.textContent = "";
  else if (action === "put") output.textContent = `${response.node} acknowledged ${value}`;
  else output.textContent = `${response.node} returned ${response.value}`;
}

function onSubmit(selector, act) {
  $(selector).addEventListener("submit", (event) => {
    event.preventDefault();
    act(Object.fromEntries(new FormData(event.target)), event.submitter?.value);
  });
}

$("#map").addEventListener("click", clickLink);
$("#map").addEventListener("pointerdown", drag);
$("#matrix").addEventListener("click", clickLink);
$("#heal").addEventListener("click", () => command("heal"));
$("#stop-workload").addEventListener("click", () => command("workload"));
$("#source").addEventListener("change", filterLog);
$("#log").addEventListener("scroll", onScroll);
new ResizeObserver(scrollToNewest).observe($("#log"));
$("#nodes").addEventListener("click", clickProgram);
$("#applications").addEventListener("click", clickProgram);
onSubmit("#partition", ({ groups }) => partition(groups.trim().split(/\s+/).map((group) => group.split(","))));
onSubmit("#request", sendRequest);
onSubmit("#workload", ({ workload, clients, rate_per_s }) =>
  command("workload", { workload, clients: Number(clients), rate_per_s: Number(rate_per_s) }));

// Updates, while the cluster runs and the page is visible

const pause = (ms) => new Promise((resolve) => setTimeout(resolve, ms));
const untilVisible = () => new Promise((resolve) => {
  if (document.hidden) document.addEventListener("visibilitychange", resolve, { once: true });
  else resolve();
});
let ended = false;

async function watch() {
  for (let attempts = 0; !ended; await pause(POLL_MS)) {
    await untilVisible();
    try {
      show(await (await request(`/poll?after=${last}`)).json());
      attempts = 0;
    } catch {
      ended = (attempts += 1) >= MAX_ATTEMPTS;
    }
  }
  $("main").inert = true;
  showMessage(`The cluster has ended${cluster ? `; its run is kept in ${cluster.folder}` : ""}`);
}

async function paint() {
  for (let picture; !ended; await pause(PICTURE_MS)) {
    await untilVisible();
    const svg = await request("/picture").then((response) => response.text(), () => "");
    if (svg && picture) picture.update(svg);
    else if (svg) picture = draw($("#picture"), svg);
  }
}

async function check() {
  for (; !ended; await pause(CHECK_MS)) {
    await untilVisible();
    const response = await request("/violation").catch(() => null); // `watch` reports the end of the cluster.
    if (response && cluster) showViolation(await response.json());
  }
}

/** Exchange the single-use key in the URL fragment for the token, so that reloading works. */
async function logIn() {
  ({ token } = await (await request("/token", { method: "POST" })).json());
  history.replaceState(null, "", `#${token}`);
  watch();
  paint();
  check();
}

logIn().catch(() => showMessage("This page needs the full URL printed by: python -m bench status --open"));
