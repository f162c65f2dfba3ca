// The drawing of nodes and links, shared by the report and the dashboard. Its styles are in topology.css.
// The report concatenates its scripts, so this one imports nothing and declares only one name.

/**
 * Fill `element` with a drawing and its legend, and return a function that shows one state of the cluster.
 *
 *     const show = drawTopology(element);
 *     show({
 *       nodes: [{ name: "n1", kind: "leader", caption: "leader" }, { name: "n2", kind: "down", caption: "down" }],
 *       clients: [{ name: "app", kind: "running" }],
 *       links: { "n1->n2": ["cut"], "app->n1": ["200ms"] },
 *     });
 *
 * `element` needs a height, and the colours of chart.css from an ancestor of class "chart". `kind` is a class of
 * chart.css, or "silent" for an unknown state. `caption` is an optional word. The optional `clients` have links only to
 * nodes. `links` has each faulty link's labels, from `link_label` in link_matrix.py.
 *
 * Places depend only on the names and on the element's size, so no fault moves a node. Each node has the attribute
 * `data-node`. One line, with `data-from` and `data-to`, stands for both directions between two endpoints.
 */
export function drawTopology(element) {
  const CUT_LABELS = ["cut", "hold", "refuse"];
  const STOPPED_KINDS = ["down", "exited"];
  const SLOW_LABEL = /^(\d.*(ms|K)|latency|bandwidth)$/;
  const LEGEND = { up: "up", severed: "cut", "one-way": "cut this way", slow: "slow", impaired: "other" };
  const MAX_LABELLED_ENDPOINTS = 3; // With more, lines cross and labels would overlap. The tooltips have them.
  const MAX_SPARSE_ENDPOINTS = 5;
  const MAX_RADIUS = 44;
  const MIN_CAPTION_RADIUS = 26;
  const MAX_STRETCH = 1.5;
  const HALF_WAVE = 6;
  const SHORT_LINE = 60;

  const set = (target, attributes) => {
    for (const [key, value] of Object.entries(attributes)) target.setAttribute(key, value);
    return target;
  };
  const shape = (name, attributes = {}, ...children) => {
    const created = document.createElementNS("http://www.w3.org/2000/svg", name);
    created.append(...children);
    return set(created, attributes);
  };
  const write = (target, text) => {
    if (target.textContent !== text) target.textContent = text;
  };

  // Links

  const isCut = (labels) => CUT_LABELS.includes(labels[0]);
  const linkKind = (forward, back) => {
    if (isCut(forward) && isCut(back)) return "severed";
    if (isCut(forward) || isCut(back)) return "one-way";
    const labels = [...forward, ...back];
    if (!labels.length) return "up";
    return labels.every((label) => SLOW_LABEL.test(label)) ? "slow" : "impaired";
  };

  const createLine = () => shape("g", {}, shape("path", { class: "shaft" }), shape("path", { class: "sign" }));

  // A line runs along the x axis. The arrow of a one-way cut points in the direction that is cut, as in its label.
  const drawLine = (line, kind, length, degrees = 0, shaftKind = kind) => {
    const [shaft, sign] = line.children;
    const halfWaves = Math.max(1, Math.round(length / HALF_WAVE));
    const step = length / halfWaves;
    const wave = `M0 0q${step / 2} -7 ${step} 0${`t${step} 0`.repeat(halfWaves - 1)}`;
    const arrow = (tip) => `M${tip} 0l-11 -5v10z`;
    // Long lines may cross each other in the middle. On a short one, an arrow takes the second half.
    const signX = length * (length > SHORT_LINE ? 0.4 : kind === "one-way" ? 0.25 : 0.5);
    const cross = `M${signX - 5} -5l10 10m0 -10l-10 10`;
    const signs = {
      severed: cross,
      "one-way": cross + arrow(length),
    };
    set(line, { class: shaftKind === kind || shaftKind === "up" ? kind : `${kind} ${shaftKind}` });
    set(shaft, { d: shaftKind === "slow" ? wave : `M0 0H${length}` });
    set(sign, { d: signs[kind] ?? "", transform: `rotate(${kind === "severed" ? -degrees : 0} ${signX} 0)` });
  };

  const drawLink = (link, { places, radius, centre }) => {
    const { from, to } = link.dataset;
    const [title, hit, line, text] = link.children;
    const forward = state.links[`${from}->${to}`] ?? [];
    const back = state.links[`${to}->${from}`] ?? [];
    const [start, end] = (isCut(back) && !isCut(forward) ? [to, from] : [from, to]).map((name) => places.get(name));
    const degrees = (Math.atan2(end.y - start.y, end.x - start.x) * 180) / Math.PI;
    const gap = radius + 3;
    const length = Math.max(1, Math.hypot(end.x - start.x, end.y - start.y) - 2 * gap);
    const transform = `translate(${start.x} ${start.y}) rotate(${degrees}) translate(${gap})`;
    const ends = state.nodes.filter(({ name }) => name === from || name === to);
    link.classList.toggle("unused", ends.some(({ kind }) => STOPPED_KINDS.includes(kind)));
    set(hit, { transform, width: length });
    const kind = linkKind(forward, back);
    const besidesCut = [forward, back].map((faults) => (isCut(faults) ? faults.slice(1) : faults));
    drawLine(set(line, { transform }), kind, length, degrees, kind === "one-way" ? linkKind(...besidesCut) : kind);
    write(title, `${from} to ${to}: ${forward.join(" ") || "up"}\n${to} to ${from}: ${back.join(" ") || "up"}`);

    // Beside an arrow, a label reads as a fault in that direction.
    const [along, against] = isCut(forward) ? [forward, back] : [back, forward];
    const isOneWay = isCut(forward) !== isCut(back);
    const faults = isOneWay ? [...along, against.length ? `(back: ${against.join(" ")})` : ""] : [...forward, ...back];
    const labels = [...new Set(faults)].filter((label) => label && label !== "cut");
    const x = (start.x + end.x) / 2;
    const y = (start.y + end.y) / 2;
    const side = Math.sign(Math.round(x - centre));
    set(text, { x: x + 14 * side, y: side ? y : y + 22, "text-anchor": ["end", "middle", "start"][side + 1] });
    write(text, places.size <= MAX_LABELLED_ENDPOINTS ? labels.join(" ") : "");
  };

  // Nodes and clients

  const drawEndpoint = (group, endpoint, { places, radius }) => {
    const { name, kind, caption = "" } = endpoint;
    const [title, body, nameText, captionText] = group.children;
    const { x, y } = places.get(name);
    const hasCaption = caption && radius >= MIN_CAPTION_RADIUS;
    const isNode = state.nodes.includes(endpoint);
    const height = isNode ? 2 * radius : 1.3 * radius;
    set(group, { transform: `translate(${x} ${y})` });
    set(body, { class: kind, x: -radius, y: -height / 2, width: 2 * radius, height, rx: isNode ? radius : 5 });
    write(title, caption ? `${name}: ${caption}` : name);
    write(set(nameText, { y: hasCaption ? -3 : 5 }), name);
    write(captionText, hasCaption ? caption : "");
    for (const text of [nameText, captionText]) squeeze(text, Math.max(0, 2 * radius - 8));
  };

  const squeeze = (text, width) => {
    text.removeAttribute("textLength");
    if (text.getComputedTextLength() > width) set(text, { textLength: width, lengthAdjust: "spacingAndGlyphs" });
  };

  // The endpoints lie clockwise on an ellipse that fills the picture.
  const layOut = (names) => {
    const { width, height } = picture.getBoundingClientRect();
    const radius = Math.min(MAX_RADIUS, Math.min(width, height) / Math.max(6.5, 1.2 * names.length + 2));
    const firstAngle = names.length === 2 ? Math.PI : -Math.PI / 2;
    const angles = names.map((_, index) => firstAngle + (2 * Math.PI * index) / names.length);
    const top = Math.min(...angles.map(Math.sin));
    const bottom = Math.max(...angles.map(Math.sin));
    const margin = radius + 4;
    const radiusY = Math.min((height - 2 * margin) / Math.max(1, bottom - top), width / 2 - margin);
    const radiusX = Math.min(width / 2 - margin, MAX_STRETCH * radiusY);
    const places = new Map(names.map((name, index) => [name, {
      x: width / 2 + radiusX * Math.cos(angles[index]),
      y: height / 2 + radiusY * (Math.sin(angles[index]) - (top + bottom) / 2),
    }]));
    return { places, radius, centre: width / 2 };
  };

  const build = (names) => {
    const pairs = state.nodes.flatMap(({ name }, index) => names.slice(index + 1).map((other) => [name, other]));
    lines.replaceChildren(...pairs.map(([from, to]) => shape("g", { "data-from": from, "data-to": to },
      shape("title"), shape("rect", { class: "hit", y: -7, height: 14, rx: 7 }), createLine(), shape("text"))));
    dots.replaceChildren(...names.map((name) => shape("g", { "data-node": name },
      shape("title"), shape("rect"), shape("text"), shape("text", { class: "caption", y: 12 }))));
    picture.classList.toggle("dense", names.length > MAX_SPARSE_ENDPOINTS);
  };

  const redraw = () => {
    const endpoints = [...state.nodes, ...(state.clients ?? [])];
    const names = endpoints.map(({ name }) => name);
    const drawn = [...dots.children].map((group) => group.dataset.node);
    if (names.join() !== drawn.join()) build(names);
    const layout = layOut(names);
    for (const link of lines.children) drawLink(link, layout);
    endpoints.forEach((endpoint, index) => drawEndpoint(dots.children[index], endpoint, layout));
  };

  const legendEntry = ([kind, words]) => {
    const line = createLine();
    const entry = document.createElement("li");
    drawLine(line, kind, 24);
    entry.append(shape("svg", { viewBox: "-1 -7 26 14", width: 26, height: 14 }, line), words);
    return entry;
  };

  let state = { nodes: [], links: {} };
  const lines = shape("g");
  const dots = shape("g");
  const picture = shape("svg", { role: "group", "aria-label": "Nodes and links" }, lines, dots);
  const legend = document.createElement("ul");
  legend.append(...Object.entries(LEGEND).map(legendEntry));
  element.classList.add("topology");
  element.replaceChildren(picture, legend);
  new ResizeObserver(redraw).observe(element);
  return (newer) => {
    state = newer;
    redraw();
  };
}
