// The live page of a cluster. Data comes from bench/control/dashboard/pages.py and is inserted as text, never as markup.
// Controls send the same commands as `python -m bench`.

import { draw } from "/report/chart.js";
import { drawTopology } from "/report/topology.js";

let token = location.hash.slice(1);
const POLL_MS = 250, PICTURE_MS = 1000, CHECK_MS = 1000, MAX_ATTEMPTS = 5, MAX_LOG_ENTRIES = 300;
const $ = (selector, inside = document) => inside.querySelector(selector);
const create = (name, properties) => Object.assign(document.createElement(name), properties);
const showMessage = (text) => write($("#message"), text);

/** Set an element's text. Setting the same text again would clear the user's selection. */
function write(element, text) {
  if (element.textContent !== text) element.textContent = text;
}

/** Set the text of an element that may cut it off. The tooltip has the whole text. */
function writeLine(element, text) {
  write(element, text);
  element.title = text;
}

function writeList(list, texts) {
  if (list.textContent !== texts.join("")) list.replaceChildren(...texts.map((textContent) => create("li", { textContent })));
}

// Control API

async function request(path, options = {}) {
  const response = await fetch(path, { ...options, headers: { Authorization: `Bearer ${token}` } });
  if (response.ok) return response;
  throw Object.assign(new Error((await response.json()).error), { status: response.status });
}

/** Send a command and return its result. On failure, show the error and return null. */
async function command(name, args = {}, showError = showMessage) {
  try {
    const response = await (await request(`/${name}`, { method: "POST", body: JSON.stringify(args) })).json();
    showMessage(response.warnings.join("; "));
    return response;
  } catch (error) {
    showError(error.message);
    return null;
  }
}

// Rendering

let cluster = null, last = 0;
const names = () => cluster.nodes.map((row) => row.node);
const endpoints = () => [...names(), ...cluster.applications.map((row) => row.name), "client"];
const peers = (name) => names().filter((other) => other !== name);
const between = (a, b) => [[a, b], [b, a]];
const linkFaults = (from, to) => (cluster.link_labels[`${from}->${to}`] ?? []).join(" ");
const isCut = ([from, to]) => /^(cut|hold|refuse)( |$)/.test(linkFaults(from, to));
const isIsolated = (name) => peers(name).length > 0 && peers(name).flatMap((peer) => between(name, peer)).every(isCut);
const role = (row) => row.role ?? (row.state === "running" ? "no response" : row.state);

/** Render a new cluster status. */
function show(newer) {
  const first = !cluster, { workload } = newer.clients;
  if (workload && workload !== cluster?.clients.workload) $("#workload select").value = workload;
  cluster = newer;
  if (first) build();
  if ($("#matrix tbody").rows.length !== endpoints().length) buildEndpoints();
  writeLine($("#leader"), headline());
  document.title = `${$("#leader").textContent} · ${cluster.test ?? "Raft bench"}`;
  showActivity(cluster.clients);
  showAlerts(cluster);
  writeList($("#views"), cluster.disagreements.map(({ words, for_s }) => `For ${for_s} s, ${words}`));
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

/** Create the elements for each node. Runs once. */
function build() {
  for (const name of names()) {
    $("#nodes tbody").append($("#node").content.cloneNode(true));
    $("#source").append(new Option(name));
    $("#request select").append(new Option(name));
  }
  document.documentElement.style.setProperty("--nodes", names().length);
  $("#heal").disabled = false;
  $("#controls").inert = false;
  showMessage("");
}

/** Create the link table, and the elements for new applications. Runs again after each `spawn`. */
function buildEndpoints() {
  const rows = $("#applications");
  for (const { name } of cluster.applications.slice(rows.rows.length)) {
    rows.append($("#application").content.cloneNode(true));
    $("#source").append(new Option(name));
  }
  // Only nodes accept connections, so nothing passes between two other endpoints.
  const carriesTraffic = (from, to) => from !== to && (names().includes(from) || names().includes(to));
  const cell = (from, to) => (carriesTraffic(from, to) ? linked(create("button"), from, to) : "");
  $("#matrix thead").replaceChildren(tableRow("th", "from/to", endpoints()));
  $("#matrix tbody").replaceChildren(...endpoints().map((from) => tableRow("td", from, endpoints().map((to) => cell(from, to)))));
}

function tableRow(tag, heading, parts) {
  const row = create("tr");
  row.append(create("th", { textContent: heading }));
  row.append(...parts.map((part) => { const cell = create(tag); cell.append(part); return cell; }));
  return row;
}

function linked(element, from, to) {
  Object.assign(element.dataset, { from, to });
  return element;
}

function showActivity({ workload, clients, acknowledged_per_s: rate }) {
  const work = workload ? ` · ${clients} clients running: ${workload}` : "";
  writeLine($("#rate"), `${rate} writes/s acknowledged${work}`);
}

/** Show the firing alerts. `prometheus` is a URL, the reason why it exited, or null. */
function showAlerts({ prometheus, alerts }) {
  const running = prometheus?.startsWith("http"), link = $("#prometheus");
  const lines = alerts.map(({ alert, words }) => `${alert}: ${words}`);
  link.hidden = !prometheus;
  if (running) link.href = prometheus;
  else link.removeAttribute("href");
  if (prometheus && !running) lines.push(`Prometheus ${prometheus}`);
  writeList($("#alerts"), lines);
}

function showViolation(violation) {
  const summary = violation ? `${violation.verdict} ${violation.reason}` : "";
  write($("#checked"), violation ? "" : "No violation found so far.");
  write($("#violation"), summary);
  if (!violation) return;
  write($("#evidence pre"), [summary, "", ...violation.details, ...violation.notes, ...violation.advice].join("\n"));
  write($("#evidence code"), `python -m bench show ${cluster.folder.split("/").pop()} --as-test`);
}

function showNode(row, index) {
  const tr = $("#nodes tbody").rows[index];
  tr.dataset.node = row.node;
  tr.className = nodeClass(row);
  [row.node, [role(row), ...row.faults].join(", "), row.term, row.commit_index, row.applied_index].forEach((value, column) => {
    writeLine(tr.cells[column], String(value ?? "–"));
  });
  showButtons(tr, row);
}

function showApplication(row, index) {
  const tr = $("#applications").rows[index];
  const state = row.exit_code === null ? row.state : `down, exit status ${row.exit_code}`;
  tr.dataset.node = row.name;
  writeLine(tr.cells[0], row.name);
  writeLine(tr.cells[1], [state, ...row.faults].join(", "));
  showButtons(tr, row);
}

function showButtons(tr, row) {
  const { node } = tr.dataset;
  const [isolate, kill, pause] = tr.querySelectorAll("button");
  const offer = (button, fault, undo, isActive) => {
    write(button, isActive ? undo : fault);
    button.ariaLabel = `${button.textContent} ${node}`;
    button.classList.toggle("undo", isActive);
  };
  offer(isolate, "isolate", "rejoin", isIsolated(node));
  offer(kill, "kill", "restart", row.state === "down");
  offer(pause, "pause", "resume", row.state === "paused");
  isolate.disabled = !peers(node).length;
  pause.disabled = row.state === "down";
}

/** A third-party system may have roles of its own. */
const ROLES = ["Leader", "Follower", "Candidate", "PreCandidate"];
const roleClass = (role) => (role === null ? "silent" : ROLES.includes(role) ? role.toLowerCase() : "role");
const nodeClass = (row) => ({ running: roleClass(row.role), paused: "pause", down: "down" })[row.state];

function showLink(button) {
  const { from, to } = button.dataset;
  const faults = linkFaults(from, to);
  write(button, faults || "·");
  button.title = `${from} to ${to}: ${faults || "up"}`;
  button.ariaLabel = button.title;
  button.classList.toggle("faulty", faults !== "");
}

const showTopology = drawTopology($("#map"));

function showMap() {
  showTopology({
    nodes: cluster.nodes.map((row) => ({ name: row.node, kind: nodeClass(row), caption: role(row).toLowerCase() })),
    clients: cluster.applications.map((row) => ({ name: row.name, kind: row.state === "paused" ? "pause" : row.state })),
    links: cluster.link_labels,
  });
  const notes = [];
  if (cluster.groups.length) notes.push(`partition: ${cluster.groups.map((group) => `{${group.join(" ")}}`).join(" | ")}`);
  const affected = names().filter((node) => linkFaults(node, "client") || linkFaults("client", node));
  if (affected.length) notes.push(`faulty client links: ${affected.join(" ")}`);
  writeLine($("#groups"), notes.join(" · "));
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

function clickLine({ target }) {
  const { from: a, to: b } = target.closest("[data-from]")?.dataset ?? {};
  if (!a) return;
  if (linkFaults(a, b) || linkFaults(b, a)) command("heal", { links: between(a, b) });
  else inject({ fault: "Cut", links: between(a, b) });
}

function clickCell({ target }) {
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
  else if (action === "isolate") inject({ fault: "Cut", sources: [node] });
  else if (action === "rejoin") rejoin(node);
  else command(action, { nodes: [node] });
}

/** Heal the cuts of an isolated node. Other isolated nodes stay isolated, unless it has no other peers. */
function rejoin(node) {
  const connected = peers(node).filter((peer) => !isIsolated(peer));
  const targets = connected.length && names().includes(node) ? connected : peers(node);
  command("heal", { links: targets.flatMap((peer) => between(node, peer)), only: "Cut" });
}

/** Partition the cluster into these groups, and heal the cuts within each group. */
async function partition(sides) {
  const fault = $("#fault").value, mode = fault in OTHER_FAULTS ? "blackhole" : fault;
  const links = sides.flatMap((near) => sides.filter((far) => far !== near).flat().flatMap((b) => near.map((a) => [a, b])));
  if (links.length && !(await inject({ fault: "Cut", links, mode }))) return;
  const within = sides.flatMap((group) => group.flatMap((a, index) => group.slice(index + 1).flatMap((b) => between(a, b))));
  if (within.some(([a, b]) => linkFaults(a, b))) await command("heal", { links: within, only: "Cut" });
}

/** The last clause of an error, if it names an option of the command line. */
const ADVICE_ON_OPTIONS = /;[^;]* --\w[^;]*$/;

async function sendRequest({ key, value, node }, action) {
  const output = $("#request output");
  writeLine(output, "waiting for the response");
  const details = action === "put" ? { value } : { freshness: "linearizable" };
  const showError = (text) => writeLine(output, text.replace(ADVICE_ON_OPTIONS, ""));
  const response = await command(action, { key, node: node || null, ...details }, showError);
  if (!response) return;
  if (action === "put") writeLine(output, `${response.node} acknowledged ${value}`);
  else writeLine(output, `${response.node} returned ${response.value}`);
}

function onSubmit(selector, act) {
  $(selector).addEventListener("submit", (event) => {
    event.preventDefault();
    act(Object.fromEntries(new FormData(event.target)), event.submitter?.value);
  });
}

$("#map").addEventListener("click", clickLine);
$("#matrix").addEventListener("click", clickCell);
$("#heal").addEventListener("click", () => command("heal"));
$("#stop-workload").addEventListener("click", () => command("workload"));
$("#source").addEventListener("change", filterLog);
$("#log").addEventListener("scroll", onScroll);
new ResizeObserver(scrollToNewest).observe($("#log"));
$("#nodes").addEventListener("click", clickProgram);
onSubmit("#partition", ({ groups }) => partition(groups.trim().replace(/\s*,\s*/g, ",").split(/\s+/).map((group) => group.split(","))));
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
  $("#heal").disabled = true;
  $("#controls").inert = true;
  showMessage(`The cluster has ended${cluster && !cluster.test ? `; its run is kept in ${cluster.folder}` : ""}`);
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
    else write($("#checked"), "");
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
