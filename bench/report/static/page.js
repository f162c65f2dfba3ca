
// The report's links to moments, and its log. bench/report/log_panel.py describes the rows.

const PAGE_LINES = 200; // Only this many lines on each side of the moment are in the document, which keeps it quick.

const byId = (id) => document.getElementById(id);
const create = (tag, properties) => Object.assign(document.createElement(tag), properties);
const picture = draw(byId("picture"));
const rows = byId("rows").textContent.split("\n").filter(Boolean).map((line) => {
  const [at, source, kind, ...text] = line.split("\t");
  return { at: Number(at), source, kind, text: text.join(" ") };
});
const lines = rows.filter(({ kind }) => kind === "log" || kind === "fault");
const names = rows.filter(({ kind }) => kind !== "log").map(({ source }) => source).sort();
const programs = [...new Set([...byId("log").dataset.affected.split(" "), ...names])].filter(Boolean);
let moment;

/** Show each node's state at the moment, with its last report and its last line. */
function showStates() {
  const last = new Map();
  for (const row of rows) {
    if (row.at > moment) break;
    last.set(`${row.source} ${row.kind}`, row);
  }
  byId("states").replaceChildren(...programs.map((name) => {
    const [state, report, line] = ["state", "report", "log"].map((kind) => last.get(`${name} ${kind}`));
    const cells = [
      state?.text ?? "",
      report ? `reported ${report.text} at ${report.at.toFixed(2)} s` : "",
      line ? `last logged ${(moment - line.at).toFixed(2)} s earlier` : "has logged nothing",
    ];
    const tr = create("tr");
    tr.append(create("th", { textContent: name }), ...cells.map((textContent) => create("td", { textContent })));
    return tr;
  }));
}

/** List the lines that pass the filter, around the first one after the moment. */
function showLines() {
  const filter = new FormData(byId("filter"));
  const sources = new Set(filter.getAll("source"));
  const sought = filter.get("text").toLowerCase();
  const matches = lines.filter(({ source, text }) => sources.has(source) && (!sought || text.toLowerCase().includes(sought)));
  byId("matches").textContent = `${matches.length.toLocaleString("en")} of ${lines.length.toLocaleString("en")} lines`;
  const found = matches.findIndex(({ at }) => at > moment);
  const next = found < 0 ? matches.length : found;
  listAround(matches, next, next);
}

function listAround(matches, centre, next) {
  const first = Math.max(0, centre - PAGE_LINES);
  const end = Math.min(matches.length, centre + PAGE_LINES);
  const elements = matches.slice(first, end).map(({ at, source, kind, text }, offset) => create("div", {
    className: first + offset === next ? `${kind} later` : kind,
    textContent: `${at.toFixed(4).padStart(9)}  ${source.padEnd(5)} ${text}`,
    onclick: () => getSelection().isCollapsed && choose(at),
  }));
  const more = (count, word, index) => count
    ? [create("button", { textContent: `${count.toLocaleString("en")} ${word} lines`, onclick: () => listAround(matches, index, next) })]
    : [];
  const list = byId("lines");
  list.replaceChildren(...more(first, "earlier", first), ...elements, ...more(matches.length - end, "later", end));
  list.scrollTop = (elements[centre - first]?.offsetTop ?? list.scrollHeight) - list.clientHeight / 2;
}

function choose(at) {
  moment = at;
  byId("moment").textContent = `${at.toFixed(4)} s`;
  picture.mark(at);
  showStates();
  showLines();
}

byId("picture").addEventListener("moment", (event) => {
  byId("log").classList.add("docked"); // The picture may be taller than the window.
  choose(event.detail);
});
byId("filter").addEventListener("input", showLines);
byId("filter").addEventListener("submit", (event) => event.preventDefault());
for (const link of document.querySelectorAll("[data-at]")) {
  link.addEventListener("click", (event) => {
    event.preventDefault();
    picture.look(Number(link.dataset.at));
    choose(Number(link.dataset.at));
    byId("chart").scrollIntoView({ behavior: "smooth" });
  });
}
choose(Number(byId("log").dataset.shows));
