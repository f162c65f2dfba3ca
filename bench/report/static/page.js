
// The report's tabs, its selected moment and its log. bench/report/timeline/log_panel.py describes the rows.

const PAGE_LINES = 200; // Only this many lines on each side of the moment are in the document, which keeps it quick.
const LINE_KEYS = { ArrowUp: -1, ArrowDown: 1, PageUp: -10, PageDown: 10, Home: -Infinity, End: Infinity };

const byId = (id) => document.getElementById(id);
const create = (tag, properties) => Object.assign(document.createElement(tag), properties);
const rows = byId("rows").textContent.split("\n").filter(Boolean).map((line) => {
  const [at, source, kind, ...parts] = line.split("\t");
  return { at: Number(at), source, kind, parts: parts.filter(Boolean), text: parts.join(" ") };
});
const lines = rows.filter(({ kind }) => kind === "log" || kind === "fault");
const hasWholeLog = byId("rows").hasAttribute("data-whole"); // Otherwise a node may have logged since its last line here.
const changes = rows.filter(({ kind }) => kind === "state" || kind === "faults").map(({ at }) => at);
const namesOf = (group) => document.querySelector("aside").dataset[group].split(" ").filter(Boolean);
const showTopology = drawTopology(byId("topology"));
const pictures = new Map(); // The timeline in each frame that has been opened.
let frame, moment;

const duration = (seconds) => (seconds < 1 ? `${Math.round(seconds * 1000)} ms` : `${seconds.toFixed(1)} s`);

/** Show the links at the moment, and each node's state and faults. */
function showStates() {
  const last = { state: new Map(), faults: new Map(), link: new Map(), applied: new Map(), log: new Map() };
  for (const row of rows) {
    if (row.at > moment) break;
    last[row.kind]?.set(row.source, row);
  }
  const faultsOf = (name) => last.faults.get(name)?.parts.flatMap((label) => label.split("; ")) ?? [];
  const stateOf = (name) => last.state.get(name)?.parts ?? ["down", "not started"];
  const endpoint = (name) => {
    const [kind] = stateOf(name);
    if (faultsOf(name).includes("paused")) return { name, kind: "pause", caption: "paused" };
    return { name, kind, caption: { silent: "no status", role: "" }[kind] ?? kind };
  };
  const faulty = [...last.link.values()].filter(({ parts }) => parts.length);
  const clients = namesOf("applications").map(endpoint);
  if (faulty.some(({ source }) => source.split("->").includes("client"))) clients.push({ name: "client", kind: "running" });
  const links = Object.fromEntries(faulty.map(({ source, parts }) => [source, parts]));
  showTopology({ nodes: namesOf("nodes").map(endpoint), clients, links });

  const tableRow = (name, state, remarks = []) => {
    const cell = create("td", { textContent: state });
    cell.append(...faultsOf(name).map((textContent) => create("span", { className: "chip", textContent })));
    cell.append(create("small", { textContent: remarks.filter(Boolean).join("; ") }));
    const tr = create("tr");
    tr.append(create("th", { textContent: name }), cell);
    return tr;
  };
  const programs = [...namesOf("nodes"), ...namesOf("applications")].map((name) => {
    const [kind, label] = stateOf(name);
    const age = (row) => duration(moment - row.at);
    const applied = last.applied.get(name);
    return tableRow(name, label, [
      kind === "silent" && `no status for ${age(last.state.get(name))}`,
      applied && `index ${applied.text} seen ${age(applied)} ago`,
      hasWholeLog && last.log.has(name) && `logged ${age(last.log.get(name))} ago`,
    ]);
  });
  byId("states").replaceChildren(tableRow("network", faultsOf("network").length ? "" : "no fault"), ...programs);
}

/** List the lines that pass the filter, around the first one after the moment. */
function showLines() {
  if (byId("logs").hidden) return;
  const filter = new FormData(byId("filter"));
  const sources = new Set(filter.getAll("source"));
  const sought = filter.get("text").toLowerCase();
  const matches = lines.filter(({ source, text }) => sources.has(source) && (!sought || text.toLowerCase().includes(sought)));
  byId("matches").textContent = `${matches.length.toLocaleString("en")} of ${lines.length.toLocaleString("en")} lines`;
  const next = firstLater(matches);
  listAround(matches, next, next);
}

function firstLater(matches) {
  const found = matches.findIndex(({ at }) => at > moment);
  return found < 0 ? matches.length : found;
}

/** List the `matches` around the index `centre`. Return a function that focuses a line by its index in `matches`. */
function listAround(matches, centre, next) {
  const first = Math.max(0, centre - PAGE_LINES);
  const end = Math.min(matches.length, centre + PAGE_LINES);
  const focus = (index) => {
    if (first <= index && index < end) elements[index - first].focus();
    else listAround(matches, index, next)(index);
  };
  const chooseLine = (index) => {
    selectMoment(matches[index].at);
    listAround(matches, index, firstLater(matches))(index);
  };
  const onKey = (event, index) => {
    if (event.ctrlKey || event.metaKey || event.altKey) return;
    if (event.key in LINE_KEYS) focus(Math.min(Math.max(index + LINE_KEYS[event.key], 0), matches.length - 1));
    else if (event.key === "Enter" || event.key === " ") chooseLine(index);
    else return;
    event.preventDefault();
  };
  // Tab stops at only one line, or it would take hundreds of presses to leave the list.
  const stopAt = (line) => elements.forEach((element) => (element.tabIndex = element === line ? 0 : -1));
  const elements = matches.slice(first, end).map(({ at, source, kind, text }, offset) => create("div", {
    className: first + offset === next ? `${kind} later` : kind,
    role: "button",
    textContent: `${at.toFixed(4).padStart(9)}  ${source.padEnd(5)} ${text}`,
    onclick: () => getSelection().isCollapsed && chooseLine(first + offset),
    onkeydown: (event) => onKey(event, first + offset),
    onfocus: (event) => stopAt(event.target),
  }));
  stopAt(elements[centre - first] ?? elements.at(-1));
  const more = (count, word, index) => count
    ? [create("button", { textContent: `${count.toLocaleString("en")} ${word} lines`, onclick: () => focus(index) })]
    : [];
  const list = byId("lines");
  list.replaceChildren(...more(first, "earlier", first - 1), ...elements, ...more(matches.length - end, "later", end));
  list.scrollTop = (elements[centre - first]?.offsetTop ?? list.scrollHeight) - list.clientHeight / 2;
  return focus;
}

function choose(at, options) {
  selectMoment(at, options);
  showLines();
}

/** Show the moment in every part but the log. `options` are those of the timeline's `mark`. */
function selectMoment(at, options) {
  moment = at;
  byId("moment").textContent = `${at.toFixed(3)} s`;
  byId("offset").textContent = frame.dataset.violation ? describeOffset(at - frame.dataset.violation) : "";
  pictures.get(frame).mark(at, options);
  showStates();
}

function describeOffset(seconds) {
  if (Math.abs(seconds) < 0.0005) return "the violation";
  return `${duration(Math.abs(seconds))} ${seconds < 0 ? "before" : "after"} the violation`;
}

function showScreen(index) {
  for (const part of document.querySelectorAll("[data-screen]")) part.hidden = part.dataset.screen !== index;
  frame = document.querySelector(".picture:not([hidden])");
  if (!pictures.has(frame)) {
    pictures.set(frame, draw(frame));
    frame.addEventListener("moment", (event) => choose(event.detail));
  }
  choose(Number(frame.dataset.opens), { isPreset: true });
}

/** Show the violation that the page's address names, or else the first. A hidden tab appears once it is named. */
function showAddressed() {
  const tabs = [...document.querySelectorAll("[data-address]")];
  const tab = tabs.find(({ dataset }) => `#${dataset.address}` === location.hash) ?? tabs[0];
  if (tab) {
    tab.checked = true;
    tab.parentElement.hidden = false;
    byId("violations").hidden = tabs.filter(({ parentElement }) => !parentElement.hidden).length < 2;
  }
  showScreen(tab?.value ?? "0");
}

function showPane() {
  for (const { value, checked } of byId("panes").querySelectorAll("input")) byId(value).hidden = !checked;
  showLines();
}

byId("violations")?.addEventListener("change", (event) => {
  history.replaceState(null, "", `#${event.target.dataset.address}`); // Back then still leads to the search's summary.
  showAddressed();
});
addEventListener("hashchange", () => {
  showAddressed();
  scrollTo(0, 0);
});
byId("panes").addEventListener("change", showPane);
byId("earlier").addEventListener("click", () => choose(changes.findLast((at) => at < moment) ?? moment));
byId("later").addEventListener("click", () => choose(changes.find((at) => at > moment) ?? moment));
byId("filter").addEventListener("input", showLines);
byId("filter").addEventListener("submit", (event) => event.preventDefault());
for (const link of document.querySelectorAll("[data-at]")) {
  link.addEventListener("click", (event) => {
    event.preventDefault();
    choose(Number(link.dataset.at));
    byId("chart").scrollIntoView({ block: "nearest" });
  });
}
showPane();
showAddressed();
