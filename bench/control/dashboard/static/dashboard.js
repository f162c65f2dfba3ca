// The live page of a cluster. Data comes from bench/control/dashboard/pages.py and is inserted as text, never as markup.
// Controls send the same commands as `python -m bench`.

import { draw } from "/report/chart.js";
import { drawTopology } from "/report/topology.js";

let token = location.hash.slice(1);
const POLL_MS = 250, PICTURE_MS = 1000, CHECK_MS = 1000, MAX_LOG_ENTRIES = 300;
const SILENCE_MS = 2000, POLL_TIMEOUT_MS = 30_000, DOUBLE_CLICK_MS = 500;
const UNAUTHORIZED = 401;
/**
 * A browser opens six connections to a server. Slow commands must leave some to the polls, and requests to a paused
 * node must leave one to the command that resumes it.
 */
const MAX_PENDING_COMMANDS = 4, MAX_PENDING_REQUESTS = 3;
const $ = (selector, inside = document) => inside.querySelector(selector);
const create = (name, properties) => Object.assign(document.createElement(name), properties);
const pause = (ms) => new Promise((resolve) => setTimeout(resolve, ms));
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

let ended = false, commandsSent = 0;
const pendingCommands = new Set();

/** Post a command as soon as a connection is free for it, and return its result. */
async function post(name, args) {
  while (pendingCommands.size >= MAX_PENDING_COMMANDS) await Promise.race(pendingCommands).catch(() => {});
  const result = request(`/${name}`, { method: "POST", body: JSON.stringify(args) }).then((response) => response.json());
  pendingCommands.add(result);
  try {
    return await result;
  } finally {
    pendingCommands.delete(result);
  }
}

/** Send a command and return its result. On failure, show the error and return null. */
async function command(name, args = {}, showError = showMessage) {
  if (ended) return null;
  const number = (commandsSent += 1);
  try {
    const response = await post(name, args);
    const warnings = response.warnings.join("; ");
    if (!ended && (warnings || number === commandsSent)) showMessage(warnings);
    return response;
  } catch (error) {
    if (!ended) showError(error instanceof TypeError ? "no answer; the command may or may not have taken effect" : error.message);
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
const isBusy = (control) => control.hasAttribute("aria-busy");

/** Return "spare", "removed" or "learner" for a node without a vote, as far as the system reports its members. */
function whyNoVoter(row) {
  if (row.member) return row.member === "learner" ? "learner" : null;
  return row.why_no_member ?? (cluster.nodes.some((other) => other.member) ? "not a member" : null);
}

/** Return the words for a node's role and membership, without its faults. A debugger's hold is among those. */
function roles(row) {
  const role = row.role ?? (row.state === "running" ? "no response" : row.state), noVoter = whyNoVoter(row);
  const isImplied = row.is_held || (noVoter && role.toLowerCase() === "follower") || role.toLowerCase() === noVoter;
  return [...(isImplied ? [] : [role]), ...(noVoter ? [noVoter] : [])];
}

/** Return the row's faults, with a debugger's hold first. The status has it last. */
const faultsOf = ({ faults, is_held }) => (is_held ? [faults.at(-1), ...faults.slice(0, -1)] : faults);
const describe = (states, row) => [...states, ...(row.is_restarting ? ["restarting"] : []), ...faultsOf(row)].join(", ");

/** Render a new cluster status. */
function show(newer) {
  const earlier = cluster, { workload } = newer.clients;
  cluster = newer;
  if (!earlier) build();
  if (workload && workload !== earlier?.clients.workload) $("#workload select").value = workload;
  if ($("#matrix tbody").rows.length !== endpoints().length) buildEndpoints();
  showHeadline(headline());
  if (cluster.test) showTest(cluster.test);
  showActivity(cluster.clients);
  showAlerts(cluster);
  writeList($("#views"), cluster.disagreements.map(({ words, for_s }) => `For ${for_s} s, ${words}`));
  writeList($("#waiting"), cluster.waiting.map((fault) => `waiting: ${fault}`));
  cluster.nodes.forEach(showNode);
  cluster.applications.forEach(showApplication);
  for (const button of $("#matrix").querySelectorAll("button")) showLink(button);
  showMap();
  cluster.events.forEach(appendEvent);
}

function showHeadline(text) {
  writeLine($("#leader"), text);
  document.title = `${text} · ${cluster?.test ?? "Raft bench"}`;
}

function showTest(id) {
  const nameStart = id.includes("::") ? id.indexOf("::") + 2 : 0;
  write($("#test span"), id.slice(0, nameStart));
  write($("#test b"), id.slice(nameStart));
  $("#test").title = id;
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
  $("#workload select").append(...cluster.workloads.map((name) => new Option(name)));
  for (const control of $("#workload").elements) control.disabled = !cluster.workloads.length;
  write($("#no-workloads"), cluster.why_no_workloads ?? "");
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

function showActivity({ workload, clients, has_died, error, acknowledged_per_s: rate }) {
  const parts = [`${rate} writes/s acknowledged`];
  if (has_died) parts.unshift("a client has died");
  else if (workload) parts.push(`${clients} ${clients === 1 ? "client" : "clients"} running: ${workload}`);
  writeLine($("#rate"), parts.join(" · "));
  write($("#client-error"), error ?? "");
  $("#checked").hidden = Boolean(error);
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
  const [name, , ...numbers] = tr.cells;
  writeLine(name, row.node);
  writeLine($(".state", tr), describe(roles(row), row));
  [row.term, row.commit_index, row.applied_index].forEach((value, index) => writeLine(numbers[index], String(value ?? "–")));
  showButtons(tr, row);
}

function showApplication(row, index) {
  const tr = $("#applications").rows[index];
  const state = row.exit_code === null ? row.state : `down, exit status ${row.exit_code}`;
  tr.dataset.node = row.name;
  writeLine(tr.cells[0], row.name);
  writeLine(tr.cells[1], describe(row.is_held ? [] : [state], row));
  showButtons(tr, row);
}

function showButtons(tr, row) {
  const { node } = tr.dataset;
  const [isolate, kill, pause] = tr.querySelectorAll("button");
  const offer = (button, fault, undo, isActive) => {
    if (isBusy(button)) return;
    write(button, isActive ? undo : fault);
    button.ariaLabel = `${button.textContent} ${node}`;
    button.classList.toggle("undo", isActive);
  };
  offer(isolate, "isolate", "rejoin", isIsolated(node));
  offer(kill, "kill", "restart", row.state === "down");
  offer(pause, "pause", "resume", row.state === "paused" && !row.is_held);
  isolate.disabled = !peers(node).length;
  pause.disabled = row.state === "down" || row.is_held;
  pause.title = row.is_held ? `Continue ${node} in its debugger` : "";
}

/** A third-party system may have roles of its own. */
const ROLES = ["Leader", "Follower", "Candidate", "PreCandidate"];
const roleClass = (role) => (role === null ? "silent" : ROLES.includes(role) ? role.toLowerCase() : "role");
const runningClass = (row) => (row.role === "Follower" && whyNoVoter(row) ? "role" : roleClass(row.role));
const nodeClass = (row) => ({ running: runningClass(row), paused: "pause", down: "down" })[row.state];
const caption = (row) => (row.is_held ? "debugger" : roles(row)[0].toLowerCase());

function showLink(button) {
  if (isBusy(button)) return;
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
    nodes: cluster.nodes.map((row) => ({ name: row.node, kind: nodeClass(row), caption: caption(row) })),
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

/** The faults of the link table, each with the label of a link that has it. */
const LINK_FAULTS = {
  blackhole: { label: "cut", fault: { fault: "Cut", mode: "blackhole" } },
  refuse: { label: "refuse", fault: { fault: "Cut", mode: "refuse" } },
  hold: { label: "hold", fault: { fault: "Cut", mode: "hold" } },
  delay: { label: "200ms", fault: { fault: "Delay", latency_ms: 200 } },
  bandwidth: { label: "16K", fault: { fault: "Bandwidth", rate_kib_s: 16 } },
};
/** The command and the arguments for each button of a node or application. */
const PROGRAM_COMMANDS = {
  isolate: (node) => ["cut", { fault: { fault: "Cut", sources: [node] } }],
  rejoin: (node) => ["rejoin", { node }],
  kill: (node) => ["inject", { fault: { fault: "Kill", node } }],
  restart: (node) => ["restart", { nodes: [node], only_if_down: true }],
  pause: (node) => ["inject", { fault: { fault: "Pause", node } }],
  resume: (node) => ["resume", { nodes: [node] }],
};

function clickProgram(button) {
  const { node } = button.closest("tr").dataset;
  return command(...PROGRAM_COMMANDS[button.textContent](node), (error) => showUntilChange(error, node));
}

/** Show an error about a node or application until that starts, stops, pauses or resumes. */
async function showUntilChange(error, name) {
  const isShown = () => $("#message").textContent === error;
  const processOf = () => {
    const { state, pid } = [...cluster.nodes, ...cluster.applications].find((row) => (row.node ?? row.name) === name);
    return `${state} ${pid}`;
  };
  showMessage(error);
  await nextStatus();
  const process = processOf();
  while (isShown() && processOf() === process) await nextStatus();
  if (isShown()) showMessage("");
}

/**
 * Call `act`, unless the control is still busy with an earlier use.
 * It is busy, and keeps its label, until the page has the outcome and a double click is over.
 */
async function once(control, act) {
  if (isBusy(control)) return;
  control.setAttribute("aria-busy", "true");
  await Promise.all([act().then(nextStatus), pause(DOUBLE_CLICK_MS)]);
  control.removeAttribute("aria-busy");
  if (!ended && !document.body.classList.contains("stale")) show(cluster);
}

/** Call `act` with the control that a click within `area` hits. */
function onClick(area, controls, act) {
  $(area).addEventListener("click", ({ target, detail: clicks }) => {
    const control = target.closest(controls);
    if (control && clicks < 2) once(control, () => act(control));
  });
}

/** Cut both directions, or heal their cuts. Other faults remain. */
function clickLine({ dataset: { from: a, to: b } }) {
  const links = between(a, b);
  return command("switch", { control: "line", fault: { fault: "Cut", links }, is_on: !links.some(isCut) });
}

/** Put the selected fault on a link, or remove it. Faults of other kinds remain. */
function clickCell({ dataset: { from: a, to: b } }) {
  const { label, fault } = LINK_FAULTS[$("#fault").value];
  const links = fault.mode && $("#one-way").checked ? [[a, b]] : between(a, b);
  const isActive = linkFaults(a, b).split(" ").includes(label);
  return command("switch", { control: `cell ${a} ${b}`, fault: { ...fault, links }, is_on: !isActive });
}

function partition({ groups }) {
  return command("partition", { groups, mode: LINK_FAULTS[$("#fault").value].fault.mode });
}

/** The last clause of an error, if it names an option of the command line. */
const ADVICE_ON_OPTIONS = /;[^;]* --\w[^;]*$/;

let requestsSent = 0, pendingRequests = 0;

/** Send a Put or a Get. Only the latest request shows its response. */
async function sendRequest({ key, value, node }, action) {
  if (pendingRequests >= MAX_PENDING_REQUESTS) {
    writeLine($("#request output"), `not sent: only ${MAX_PENDING_REQUESTS} requests can wait for a response at once`);
    return;
  }
  const number = (requestsSent += 1);
  const showResponse = (text) => number === requestsSent && writeLine($("#request output"), text);
  showResponse("waiting for the response");
  const details = action === "put" ? { value } : { freshness: "linearizable" };
  const showError = (text) => showResponse(text.replace(ADVICE_ON_OPTIONS, ""));
  pendingRequests += 1;
  const response = await command(action, { key, node: node || null, ...details }, showError);
  pendingRequests -= 1;
  if (!response) return;
  showResponse(action === "put" ? `${response.node} acknowledged ${value}` : `${response.node} returned ${response.value}`);
}

function onSubmit(selector, act) {
  $(selector).addEventListener("click", (event) => {
    if (event.detail > 1 && event.target.matches("button")) event.preventDefault();
  });
  $(selector).addEventListener("submit", (event) => {
    event.preventDefault();
    act(Object.fromEntries(new FormData(event.target)), event.submitter?.value);
  });
}

/** Keep the focus within an open popover, which covers other controls. Escape and its Close button leave it. */
function tabWithinPopover(event) {
  const controls = [...document.querySelectorAll(":popover-open :is(button, input, select)")];
  if (!controls.length) return;
  if (event.shiftKey) controls.reverse();
  event.preventDefault();
  controls[(controls.indexOf(document.activeElement) + 1) % controls.length].focus();
}

addEventListener("keydown", (event) => {
  if (event.key === "Enter" && event.repeat) event.preventDefault(); // A held key is one click.
  if (event.key === "Tab") tabWithinPopover(event);
});
onClick("#map", "[data-from]", clickLine);
onClick("#matrix", "button", clickCell);
onClick("#nodes", "button", clickProgram);
$("#heal").addEventListener("click", () => command("heal"));
$("#stop-workload").addEventListener("click", () => command("workload"));
$("#source").addEventListener("change", filterLog);
$("#log").addEventListener("scroll", onScroll);
new ResizeObserver(scrollToNewest).observe($("#log"));
onSubmit("#partition", partition);
onSubmit("#request", sendRequest);
onSubmit("#workload", ({ workload, clients, rate_per_s }) =>
  command("workload", { workload, clients: Number(clients), rate_per_s: Number(rate_per_s) }));

// Updates, while the cluster runs

const PAGE_ID = Math.random().toString(36).slice(2);
const NO_ANSWER = "The bench may be suspended, unreachable or gone. This page shows its last state, and keeps trying.";
const untilVisible = () => new Promise((resolve) => {
  if (document.hidden) document.addEventListener("visibilitychange", resolve, { once: true });
  else resolve();
});

/** The time of the oldest poll that has had no answer, or null. */
let silentSince = null;
const awaitingStatus = [];

/** Wait until the page shows a status that it has requested after this call. */
const nextStatus = () => new Promise((resolve) => awaitingStatus.push(resolve));

/** Poll the status. A hidden page does too, because its title is visible and it must not miss the end. */
async function watch() {
  const timer = setInterval(showSilence, POLL_MS);
  for (; !ended; await pause(POLL_MS)) {
    const awaiting = awaitingStatus.length;
    silentSince ??= performance.now();
    const status = await poll();
    if (!status) continue;
    silentSince = null;
    document.body.classList.remove("stale");
    if ($("#message").textContent === NO_ANSWER) showMessage("");
    if (status.ended) showEnd();
    else show(status);
    for (const resolve of awaitingStatus.splice(0, awaiting)) resolve();
  }
  clearInterval(timer);
}

/** Return the status, or null without an answer. If the token is refused, another cluster has taken the port. */
async function poll() {
  try {
    return await (await request(`/poll?after=${last}&page=${PAGE_ID}`, { signal: AbortSignal.timeout(POLL_TIMEOUT_MS) })).json();
  } catch (error) {
    return error.status === UNAUTHORIZED ? { ended: true } : null;
  }
}

function showSilence() {
  const silentMs = silentSince === null ? 0 : performance.now() - silentSince;
  if (silentMs < SILENCE_MS) return;
  showHeadline(`no answer for ${Math.floor(silentMs / 1000)} s`);
  if (!document.body.classList.contains("stale")) showMessage(NO_ANSWER);
  document.body.classList.add("stale");
}

function showEnd() {
  ended = true;
  showHeadline("the cluster has ended");
  showMessage(`The cluster has ended${cluster && !cluster.test ? `; its run is kept in ${cluster.folder}` : ""}`);
  if ($("#link-faults").matches(":popover-open")) $("#link-faults").hidePopover();
  $("#heal").disabled = true;
  $("#controls").inert = true;
  for (const outdated of document.querySelectorAll("#rate, #checked, #views, #waiting, #alerts, #request output")) write(outdated, "");
  $("#prometheus").hidden = true;
}

async function paint() {
  for (let picture; !ended; await pause(PICTURE_MS)) {
    await untilVisible();
    const svg = ended ? "" : await request("/picture").then((response) => response.text()).catch(() => "");
    if (svg && picture) picture.update(svg);
    else if (svg) picture = draw($("#picture"), svg);
  }
}

async function check() {
  for (; !ended; await pause(CHECK_MS)) {
    await untilVisible();
    if (ended) return;
    const violation = await request("/violation").then((response) => response.json()).catch(() => undefined);
    if (violation !== undefined && cluster && !ended) showViolation(violation);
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

// A browser does not load a URL that differs only in its fragment.
addEventListener("hashchange", () => location.reload());
logIn().catch(() => showMessage("This page needs the full URL printed by: python -m bench status --open"));
