// Zoom, pan, keyboard control and a cursor for the SVG from bench/report/drawing.py.
//
// This script only stretches `g.time` and repositions the labels, so a newer SVG of a run in progress can simply
// replace the old one.

// As in drawing.py.
const DRAWN_WIDTH = 1000;
const RIGHT = 10;
const CHAR_WIDTH = 6.1;
const TICKS = 10;

const MIN_VIEW_S = 2e-5;
const MAX_CLICK_PIXELS = 3; // A pointer that moves further drags the picture.
const KEYS = "Drag to move; Ctrl and wheel, or + and −, to zoom; arrow keys to move; 0 to reset.";

/** Cut `text` to `room` characters. With very little room, keep only a leading node name or number. */
function shorten(text, room) {
  if (text.length <= room) return text;
  if (room > 8) return `${text.slice(0, room - 2)}…`;
  const name = text.match(/^n?\d+(?= is |: )/)?.[0] ?? "";
  return name.length <= room ? name : "";
}

/**
 * Add zoom and pan to the picture in `element`. If `svg` is given, insert it first.
 *
 * `update(svg)` replaces the picture and keeps the view; a view at the end of the run follows the end.
 * `show(from_s, to_s)` zooms to a period, and `look(at_s)` to an instant. `mark(at_s)` draws a line at an instant.
 * A click in the plot sends the event "moment", whose detail is its time. Times are seconds since the run's start.
 */
export function draw(element, svg) {
  let picture, plot, from, to, axis, broke, view, pointer, chosen;

  const load = (newer) => {
    if (newer !== undefined) {
      element.querySelector("svg.chart")?.remove();
      element.insertAdjacentHTML("beforeend", newer);
    }
    picture = element.querySelector("svg.chart");
    plot = picture.querySelector(".plot");
    from = Number(picture.dataset.from);
    to = Number(picture.dataset.to);
    axis = picture.dataset.axis.split(",").map((point) => point.split(" ").map(Number))
      .map(([time, x]) => [time, from + (x / DRAWN_WIDTH) * (to - from)]);
    broke = picture.dataset.broke?.split(" ").map(Number).map(placeOf);
    picture.classList.add("zooms");
    picture.setAttribute("tabindex", "0");
    plot.insertAdjacentHTML("beforeend", '<path class="chosen"/><path class="cursor"/>');
  };

  // Coordinates. The plot is drawn `DRAWN_WIDTH` units wide, and shown `plotWidth()` pixels wide.
  const left = () => Number(plot.getAttribute("x"));
  const plotWidth = () => Math.max(element.clientWidth - left() - RIGHT, 100);
  // The axis skips idle periods, so a place on it differs from the time. `view` and `pointer` are places.
  const convert = (value, given, wanted) => {
    const after = Math.max(1, axis.findIndex((point, index) => point[given] >= value || index === axis.length - 1));
    const start = axis[after - 1];
    const end = axis[after];
    const share = (value - start[given]) / (end[given] - start[given]);
    return start[wanted] + share * (end[wanted] - start[wanted]);
  };
  const placeOf = (time) => convert(time, 0, 1);
  const timeOf = (at) => convert(at, 1, 0);
  const isSkipped = (time) => axis.some(([since], index) => index % 2 && since < time && time < axis[index + 1]?.[0]);
  const pixel = (at) => ((at - view[0]) / (view[1] - view[0])) * plotWidth();
  const instant = (x) => view[0] + (x / plotWidth()) * (view[1] - view[0]);

  const place = () => {
    const height = picture.getAttribute("height");
    const width = left() + plotWidth() + RIGHT;
    picture.setAttribute("width", width);
    picture.setAttribute("viewBox", `0 0 ${width} ${height}`);
    plot.setAttribute("width", plotWidth());
    const stretch = (pixel(to) - pixel(from)) / DRAWN_WIDTH;
    const shift = pixel(from);
    plot.querySelector(".time").setAttribute("transform", `matrix(${stretch} 0 0 1 ${shift} 0)`);
    for (const label of plot.querySelectorAll(".words text")) placeLabel(label, (x) => x * stretch + shift);
    hideOverlaps();
    const messages = plot.querySelector(".messages");
    const isClose = view[1] - view[0] <= messages.dataset.closer;
    messages.setAttribute("display", isClose ? "inline" : "none");
    tick();
    point();
  };

  // `zoomed` converts an x of the drawing to pixels.
  const placeLabel = (label, zoomed) => {
    label.dataset.text ??= label.textContent;
    const begins = zoomed(label.dataset.x);
    const ends = zoomed(label.dataset.to);
    let limit = ends;
    if (label.matches(".injected")) {
      // A fault may last only milliseconds, so its label extends to the next one in the lane.
      const next = label.nextElementSibling;
      const isLast = next?.getAttribute("y") !== label.getAttribute("y");
      limit = isLast ? Infinity : zoomed(next.dataset.x);
    }
    const isFree = label.dataset.free !== undefined;
    const visibleWidth = Math.min(limit, plotWidth()) - Math.max(begins, 0);
    const room = isFree ? Infinity : Math.floor((visibleWidth - 6) / CHAR_WIDTH);
    label.textContent = shorten(label.dataset.text, room);
    label.setAttribute("display", ends >= 0 && begins <= plotWidth() ? "inline" : "none");
    const rightmost = plotWidth() - label.textContent.length * CHAR_WIDTH - 6;
    label.setAttribute("x", Math.max(0, Math.min(begins, rightmost)) + 3);
  };

  // Of two labels that overlap in one row, the left one stays. The shapes' tooltips have both.
  const hideOverlaps = () => {
    const x = (label) => Number(label.getAttribute("x"));
    const labels = [...plot.querySelectorAll('.words text[display="inline"]')].sort((a, b) => x(a) - x(b));
    const rowEnds = new Map();
    for (const label of labels) {
      const row = label.getAttribute("y");
      if (x(label) < rowEnds.get(row)) label.setAttribute("display", "none");
      else rowEnds.set(row, x(label) + label.textContent.length * CHAR_WIDTH);
    }
  };

  const tick = () => {
    const pace = (axis[1][0] - axis[0][0]) / (axis[1][1] - axis[0][1]); // Seconds per place, unless idle.
    const rough = (pace * (view[1] - view[0])) / Math.min(TICKS, plotWidth() / 80);
    const power = 10 ** Math.floor(Math.log10(rough));
    const step = [1, 2, 5, 10].map((times) => times * power).find((candidate) => candidate >= rough * 0.999);
    const firstLine = plot.querySelector(".ticks path");
    const firstLabel = plot.querySelector(".ticks text");
    const ticks = [];
    for (let index = Math.ceil(timeOf(view[0]) / step); index * step <= timeOf(view[1]); index++) {
      const time = index * step;
      if (isSkipped(time)) continue;
      const x = pixel(placeOf(time));
      const line = firstLine.cloneNode();
      line.setAttribute("d", firstLine.getAttribute("d").replace(/^M\S+/, `M${x}`));
      const label = firstLabel.cloneNode();
      label.setAttribute("x", x);
      label.textContent = x + 50 > plotWidth() ? "" : `${time.toFixed(decimals(step))} s`;
      ticks.push(line, label);
    }
    plot.querySelector(".ticks").replaceChildren(...ticks);
  };
  const decimals = (step) => Math.max(0, -Math.floor(Math.log10(step) + 1e-9));

  // The cursor and its readout.
  const point = (target) => {
    for (const [line, at] of [[".cursor", pointer], [".chosen", chosen]]) {
      const x = at === undefined ? -9 : pixel(at);
      plot.querySelector(line).setAttribute("d", `M${x} 0V${plot.getAttribute("height")}`);
    }
    const text = target?.closest(".time *")?.querySelector("title")?.textContent;
    const at = pointer === undefined ? "" : `${timeOf(pointer).toFixed(decimals((view[1] - view[0]) / plotWidth()))} s`;
    readout.textContent = at ? [at, text].filter(Boolean).join("  ") : KEYS;
  };

  const show = (begins, ends) => {
    const length = Math.min(Math.max(ends - begins, MIN_VIEW_S), to - from);
    const first = Math.min(Math.max(begins, from), to - length);
    view = [first, first + length];
    place();
  };
  const zoom = (by, around = (view[0] + view[1]) / 2) =>
    show(around - (around - view[0]) / by, around + (view[1] - around) / by);
  const move = (by) => show(view[0] + by * (view[1] - view[0]), view[1] + by * (view[1] - view[0]));
  const whole = () => show(from, to);
  // The round that failed, and the first violation even if that came later.
  const showFailedRound = () => {
    const boxes = ["rect.suspect", ".pin"].flatMap((shape) => plot.querySelector(shape)?.getBBox() ?? []);
    const edges = boxes.flatMap(({ x, width }) => [x, x + width]).map((x) => from + (x / DRAWN_WIDTH) * (to - from));
    const begins = Math.min(...edges);
    const ends = Math.max(...edges);
    const margin = (ends - begins) / 6;
    show(begins - margin, Math.min(ends + margin, to));
  };
  const look = (time) => {
    const at = placeOf(time);
    const closer = Number(plot.querySelector(".messages").dataset.closer) || Infinity;
    const half = Math.min(view[1] - view[0], (to - from) / 10, closer) / 2;
    pointer = at;
    show(at - half, at + half);
  };
  const mark = (time) => {
    chosen = placeOf(time);
    point();
  };
  const update = (newer) => {
    const showsEnd = view[1] >= to;
    const showsAll = showsEnd && view[0] <= from;
    const length = view[1] - view[0];
    load(newer);
    if (showsAll) whole();
    else if (showsEnd) show(to - length, to);
    else show(...view);
  };

  const tools = document.createElement("div");
  const readout = document.createElement("output");
  const button = (label, tooltip, onClick) => {
    const control = Object.assign(document.createElement("button"), { type: "button", textContent: label, title: tooltip });
    control.addEventListener("click", onClick);
    tools.append(control);
  };
  load(svg);
  tools.className = "chart-tools";
  button("−", "Zoom out", () => zoom(1 / 2));
  button("+", "Zoom in", () => zoom(2));
  button("all", "The whole run", whole);
  const hasFailedRound = plot.querySelector(".suspect") !== null;
  if (hasFailedRound) button("failed round", "Zoom to the round that failed", showFailedRound);
  if (broke) button("where it broke", "Zoom to the violation", () => show(...broke));
  tools.append(readout);
  element.prepend(tools);

  const keys = {
    ArrowLeft: () => move(-0.2),
    ArrowRight: () => move(0.2),
    "+": () => zoom(2),
    "=": () => zoom(2),
    "-": () => zoom(1 / 2),
    0: whole,
    Home: () => show(from, from + view[1] - view[0]),
    End: () => show(to - view[1] + view[0], to),
  };
  element.addEventListener("keydown", (event) => {
    if (!(event.key in keys) || event.ctrlKey || event.metaKey || event.altKey || event.target.closest("button")) return;
    event.preventDefault();
    keys[event.key]();
  });
  const at = (event) => instant(event.clientX - picture.getBoundingClientRect().left - left());
  let dragStart, pressedX;
  element.addEventListener("pointerdown", (event) => {
    if (event.button === 0 && event.target.closest(".plot")) dragStart = at(event);
    pressedX = event.clientX;
  });
  element.addEventListener("click", (event) => {
    const isInPlot = event.target.closest("svg.chart") && view[0] <= at(event) && at(event) <= view[1];
    if (!isInPlot || Math.abs(event.clientX - pressedX) > MAX_CLICK_PIXELS) return;
    element.dispatchEvent(new CustomEvent("moment", { detail: timeOf(at(event)) }));
  });
  element.addEventListener("pointermove", (event) => {
    if (!event.target.closest("svg.chart")) return;
    if (dragStart !== undefined && event.buttons) show(view[0] + dragStart - at(event), view[1] + dragStart - at(event));
    pointer = Math.min(Math.max(at(event), view[0]), view[1]);
    point(event.target);
  });
  addEventListener("pointerup", () => (dragStart = undefined));
  element.addEventListener("dblclick", (event) => {
    if (event.target.closest(".plot")) zoom(2, at(event));
  });
  element.addEventListener("wheel", (event) => {
    const zooms = event.ctrlKey || event.metaKey;
    if (!zooms && Math.abs(event.deltaX) <= Math.abs(event.deltaY)) return;
    event.preventDefault();
    if (zooms) zoom(2 ** (-event.deltaY / 200), at(event));
    else move(event.deltaX / plotWidth());
  }, { passive: false });

  if (hasFailedRound) showFailedRound();
  else whole();
  new ResizeObserver(place).observe(element);
  return { update, show: (begins, ends) => show(placeOf(begins), placeOf(ends)), look, mark };
}
