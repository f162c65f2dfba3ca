// Zoom, pan, folding, keyboard control and a cursor for the SVG from bench/report/timeline/drawing.py.
//
// This script only stretches `g.time` and repositions the labels, so a newer SVG of a run in progress can simply
// replace the old one.

// As in drawing.py.
const DRAWN_WIDTH = 1000;
const RIGHT = 10;
const AXIS_HEIGHT = 32;
const TICKS = 10;

const MIN_VIEW_S = 2e-5;
const MAX_CLICK_PIXELS = 3; // A pointer that moves further drags the picture.
const MARGIN = 0.12; // The room on each side of a violation's period, as a share of its length.
const PADDING = 4;
const SHORT_BAR = 80;
const MIN_LABEL_CHARS = 4;
const HINT = "Drag to move, Ctrl and wheel to zoom";
const KEYS = "Arrows move, + and − zoom, 0 resets, Enter selects";

const ruler = document.createElement("canvas").getContext("2d");

/** Return the pixels that a label needs, with its padding. */
function labelWidth(text, isBold) {
  ruler.font = `${isBold ? 700 : 400} 11px system-ui, sans-serif`; // As in chart.css.
  return ruler.measureText(text).width + 2 * PADDING;
}

/** Cut `text` to `room` pixels. With very little room, keep only a round's number. */
function shorten(text, room, isBold) {
  if (room <= 3 * PADDING) return "";
  const width = labelWidth(text, isBold);
  if (width <= room) return text;
  for (let length = Math.floor((text.length * room) / width); length >= MIN_LABEL_CHARS; length--) {
    const shorter = `${text.slice(0, length)}…`;
    if (labelWidth(shorter, isBold) <= room) return shorter;
  }
  const number = text.match(/^\d+(?=: )/)?.[0] ?? "";
  return labelWidth(number, isBold) <= room ? number : "";
}

/**
 * Add zoom and pan to the picture in `element`. If `svg` is given, insert it first. If `element` has a limited height,
 * the lanes scroll below the controls and the time axis.
 *
 * `update(svg)` replaces the picture and keeps the view; a view at the end of the run follows the end.
 * `mark(at_s)` draws a line at an instant, and moves the view there if necessary. The buttons and keys then zoom
 * around that instant. After `mark(at_s, { isPreset: true })`, they zoom around the violation while it is in view.
 * A click or Enter sends the event "moment", whose detail is its time. Times are seconds since the run's start.
 */
export function draw(element, svg) {
  let picture, plot, from, to, axis, broke, view, pointer, chosen, isChosenPreset, frameWidth;

  const all = (selector) => [...picture.querySelectorAll(selector)];
  const make = (tag, properties) => Object.assign(document.createElement(tag), properties);
  const tools = make("div", { className: "chart-tools" });
  const lanes = make("div", { className: "chart-lanes" });
  const readout = make("output", { ariaLive: "off" });
  const folds = new Map(); // The checkbox of each folded section.

  const load = (newer) => {
    const hadFocus = picture === document.activeElement;
    if (newer !== undefined) lanes.innerHTML = newer;
    picture = lanes.querySelector("svg.chart");
    plot = picture.querySelector(".plot");
    from = Number(picture.dataset.from);
    to = Number(picture.dataset.to);
    axis = picture.dataset.axis.split(",").map((point) => point.split(" ").map(Number))
      .map(([time, x]) => [time, from + (x / DRAWN_WIDTH) * (to - from)]);
    broke = picture.dataset.broke?.split(" ").map(Number).map(placeOf);
    picture.classList.add("zooms");
    picture.setAttribute("tabindex", "0");
    picture.setAttribute("aria-label", `Timeline. ${KEYS}`);
    if (hadFocus) picture.focus({ preventScroll: true });
    for (const words of all(".words")) words.insertAdjacentHTML("beforebegin", '<path class="chosen"/><path class="cursor"/>');
    for (const { dataset } of all("[data-fold]")) {
      if (!folds.has(dataset.fold)) addFold(dataset.fold);
    }
  };

  const addFold = (name) => {
    const checkbox = make("input", { type: "checkbox", value: name });
    checkbox.addEventListener("change", () => {
      place();
      const section = picture.querySelector(`[data-fold="${name}"]`);
      if (checkbox.checked && section) lanes.scrollTop = section.dataset.top - lanes.clientHeight / 2;
    });
    folds.set(name, checkbox);
    tools.appendChild(make("label")).append(checkbox, name);
  };

  // Put the open sections below each other, and return their height.
  const stack = () => {
    let top = 0;
    for (const section of all(".section")) {
      const isOpen = folds.get(section.dataset.fold)?.checked ?? true;
      section.setAttribute("display", isOpen ? "inline" : "none");
      section.setAttribute("transform", `translate(0 ${top})`);
      section.dataset.top = top;
      if (isOpen) top += Number(section.dataset.height);
    }
    return top;
  };
  const holdAxis = () => picture.querySelector(".axis").setAttribute("transform", `translate(0 ${lanes.scrollTop})`);

  // Coordinates. The plot is drawn `DRAWN_WIDTH` units wide, and shown `plotWidth()` pixels wide.
  const left = () => Number(plot.getAttribute("x"));
  const plotWidth = () => Math.max(frameWidth - left() - RIGHT, 100);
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
    const height = stack();
    picture.setAttribute("height", height);
    frameWidth = lanes.clientWidth;
    const width = left() + plotWidth() + RIGHT;
    picture.setAttribute("width", width);
    picture.setAttribute("viewBox", `0 0 ${width} ${height}`);
    for (const part of all(".plot")) part.setAttribute("width", plotWidth());
    const stretch = (pixel(to) - pixel(from)) / DRAWN_WIDTH;
    const shift = pixel(from);
    for (const shapes of all(".time")) shapes.setAttribute("transform", `matrix(${stretch} 0 0 1 ${shift} 0)`);
    placeLabels((x) => x * stretch + shift);
    for (const legend of all(".legend")) fitLegend(legend, width);
    holdAxis();
    const messages = plot.querySelector(".messages");
    const isClose = view[1] - view[0] <= messages.dataset.closer;
    messages.setAttribute("display", isClose ? "inline" : "none");
    tick();
    point();
  };

  const fitLegend = (legend, width) => {
    const box = legend.getBBox();
    const scale = Math.min(1, (width - 2 * RIGHT) / box.width);
    const x = Math.min(box.x, width - RIGHT - box.width * scale);
    legend.setAttribute("transform", `translate(${x} ${box.y}) scale(${scale}) translate(${-box.x} ${-box.y})`);
  };

  // A label begins at its bar and ends by its limit, so none overlap. `zoomed` converts an x of the drawing to pixels.
  const placeLabels = (zoomed) => {
    const rowEnds = new Map();
    for (const label of all(".words text")) {
      const text = (label.dataset.text ??= label.textContent);
      const begins = Math.max(0, zoomed(label.dataset.x));
      const ends = zoomed(label.dataset.to);
      const isInView = ends >= 0 && begins <= plotWidth() + 1;
      label.setAttribute("display", isInView ? "inline" : "none");
      if (!isInView) continue;

      const row = label.getAttribute("y");
      const isBold = label.matches(".broken, .wrong");
      const isFree = label.dataset.limit === undefined;
      const isFault = label.matches(".fault");
      const limit = isFree ? plotWidth() : Math.min(zoomed(label.dataset.limit), plotWidth());
      const width = labelWidth(text, isBold);
      let x = begins;
      if (x + width > limit) {
        const fitsBefore = begins - width >= (rowEnds.get(row) ?? 0) + 4 * PADDING;
        if (isFree || (isFault && fitsBefore && limit - x < width / 2)) x = Math.max(0, begins - width);
      } else if (isFault && ends - begins < Math.min(width - PADDING, SHORT_BAR) && ends + width <= limit) {
        x = ends; // Beside a short bar, rather than across its edge.
      }
      label.textContent = shorten(text, limit - x + 0.5, isBold);
      if (label.matches(".gap") && label.textContent !== text) label.textContent = "";
      label.setAttribute("x", x + PADDING);
      rowEnds.set(row, Math.max(ends, x + labelWidth(label.textContent, isBold)));
    }
  };

  const tick = () => {
    const pace = (axis[1][0] - axis[0][0]) / (axis[1][1] - axis[0][1]); // Seconds per place, unless idle.
    const rough = (pace * (view[1] - view[0])) / Math.min(TICKS, plotWidth() / 80);
    const power = 10 ** Math.floor(Math.log10(rough));
    const step = [1, 2, 5, 10].map((times) => times * power).find((candidate) => candidate >= rough * 0.999);
    const shown = all('.axis .words [display="inline"].idle');
    const taken = shown.map((label) => [label.getAttribute("x") - PADDING, labelWidth(label.textContent)]);
    const ticks = [];
    for (let index = Math.ceil(timeOf(view[0]) / step); index * step <= timeOf(view[1]); index++) {
      const time = index * step;
      if (isSkipped(time)) continue;
      const x = pixel(placeOf(time));
      const text = `${time.toFixed(decimals(step))} s`;
      const width = labelWidth(text);
      if (x + width > plotWidth() || taken.some(([start, length]) => x < start + length && start < x + width)) continue;
      taken.push([x, width]);
      ticks.push(`<path d="M${x} ${AXIS_HEIGHT}v-12"/><text x="${x + PADDING}" y="${AXIS_HEIGHT - 4}">${text}</text>`);
    }
    picture.querySelector(".ticks").innerHTML = ticks.join("");
  };
  const decimals = (step) => Math.max(0, -Math.floor(Math.log10(step) + 1e-9));

  // The cursor and its readout.
  const point = (target) => {
    for (const [line, at] of [[".cursor", pointer], [".chosen", chosen]]) {
      const x = at === undefined ? -9 : pixel(at);
      for (const part of all(".plot")) {
        part.querySelector(line).setAttribute("d", `M${x} ${part.dataset.top}V${part.getAttribute("height")}`);
      }
    }
    const text = target?.closest(".time *")?.querySelector("title")?.textContent;
    const at = pointer === undefined ? "" : `${timeOf(pointer).toFixed(decimals((view[1] - view[0]) / plotWidth()))} s`;
    const help = picture.matches(":focus-visible") ? KEYS : HINT;
    readout.textContent = at ? [at, text].filter(Boolean).join("  ") : help;
  };

  // The view may pass the end of the run, so that a violation there is not at the picture's edge.
  const margin = () => MARGIN * (broke[1] - broke[0]);
  const last = () => (broke ? Math.max(to, broke[1] + margin() / 4) : to);
  const show = (begins, ends) => {
    const length = Math.min(Math.max(ends - begins, MIN_VIEW_S), last() - from);
    const first = Math.min(Math.max(begins, from), last() - length);
    view = [first, first + length];
    place();
  };
  const zoomCentre = () => {
    const places = isChosenPreset ? [broke?.[1], chosen] : [chosen, broke?.[1]];
    const slack = (view[1] - view[0]) / plotWidth(); // Rounding can put a place at the view's edge just outside.
    return places.find((at) => view[0] - slack <= at && at <= view[1] + slack) ?? (view[0] + view[1]) / 2;
  };
  const zoom = (by, around = zoomCentre()) =>
    show(around - (around - view[0]) / by, around + (view[1] - around) / by);
  const move = (by) => show(view[0] + by * (view[1] - view[0]), view[1] + by * (view[1] - view[0]));
  const whole = () => show(from, last());
  const showViolation = () => show(Math.max(from, broke[0] - margin()), Math.min(broke[1] + margin(), last()));
  const mark = (time, { isPreset = false } = {}) => {
    chosen = placeOf(time);
    isChosenPreset = isPreset;
    const half = (view[1] - view[0]) / 2;
    if (chosen < view[0] || chosen > view[1]) show(chosen - half, chosen + half);
    else point();
  };
  const select = (at) => element.dispatchEvent(new CustomEvent("moment", { detail: timeOf(at) }));
  const update = (newer) => {
    const showsEnd = view[1] >= to;
    const showsAll = showsEnd && view[0] <= from;
    const length = view[1] - view[0];
    const { scrollTop } = lanes;
    load(newer);
    if (showsAll) whole();
    else if (showsEnd) show(to - length, to);
    else show(...view);
    lanes.scrollTop = scrollTop;
    holdAxis();
  };

  const button = (textContent, title, onclick) => readout.before(make("button", { type: "button", textContent, title, onclick }));
  lanes.append(...element.querySelectorAll("svg.chart"));
  tools.append(readout);
  element.classList.add("chart-frame");
  element.append(tools, lanes);
  load(svg);
  button("−", "Zoom out", () => zoom(1 / 2));
  button("+", "Zoom in", () => zoom(2));
  button("all", "The whole run", whole);
  if (broke) button("violation", "Zoom to the violation", showViolation);

  const keys = {
    ArrowLeft: () => move(-0.2),
    ArrowRight: () => move(0.2),
    "+": () => zoom(2),
    "=": () => zoom(2),
    "-": () => zoom(1 / 2),
    0: whole,
    Enter: () => select((view[0] + view[1]) / 2),
    Home: () => show(from, from + view[1] - view[0]),
    End: () => show(to - view[1] + view[0], to),
  };
  lanes.addEventListener("keydown", (event) => {
    if (!(event.key in keys) || event.ctrlKey || event.metaKey || event.altKey) return;
    event.preventDefault();
    keys[event.key]();
  });
  const at = (event) => instant(event.clientX - picture.getBoundingClientRect().left - left());
  let dragStart, pressedX;
  element.addEventListener("pointerdown", (event) => {
    if (event.button === 0 && event.target.closest("svg.chart")) dragStart = at(event);
    pressedX = event.clientX;
  });
  element.addEventListener("click", (event) => {
    const isInPlot = event.target.closest("svg.chart") && view[0] <= at(event) && at(event) <= view[1];
    if (!isInPlot || Math.abs(event.clientX - pressedX) > MAX_CLICK_PIXELS) return;
    select(at(event));
  });
  element.addEventListener("pointermove", (event) => {
    if (!event.target.closest("svg.chart")) return;
    if (dragStart !== undefined && event.buttons) show(view[0] + dragStart - at(event), view[1] + dragStart - at(event));
    pointer = Math.min(Math.max(at(event), view[0]), view[1]);
    point(event.target);
  });
  lanes.addEventListener("pointerleave", () => {
    pointer = undefined;
    point();
  });
  lanes.addEventListener("keyup", () => point());
  lanes.addEventListener("scroll", holdAxis);
  addEventListener("pointerup", () => (dragStart = undefined));
  element.addEventListener("dblclick", (event) => {
    if (event.target.closest("svg.chart")) zoom(2, at(event));
  });
  element.addEventListener("wheel", (event) => {
    const zooms = event.ctrlKey || event.metaKey;
    if (!zooms && Math.abs(event.deltaX) <= Math.abs(event.deltaY)) return;
    event.preventDefault();
    if (zooms) zoom(2 ** (-event.deltaY / 200), at(event));
    else move(event.deltaX / plotWidth());
  }, { passive: false });

  if (broke) showViolation();
  else whole();
  new ResizeObserver(place).observe(element);
  return { update, mark };
}
