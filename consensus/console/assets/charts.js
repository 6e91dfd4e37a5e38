// Line charts and the members' timelines, as SVG. All of them show the same period.

import { fill, h } from "./dom.js";
import { group, onReport } from "./group.js";
import { HISTORY_MS } from "./samples.js";
import { clock } from "./units.js";

const PERIOD_MIN_MS = 30000;
// A browser pauses a hidden tab. Nothing is drawn across such a pause.
const GAP_MS = 8000;

function svg(tag, attributes, ...children) {
  const element = document.createElementNS("http://www.w3.org/2000/svg", tag);
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, value);
  element.append(...children.flat().filter(Boolean));
  return element;
}

/** The period grows with the samples. `x` gives the place of a time in percent. */
export function timeAxis() {
  const { samples } = group.history;
  const end = samples.at(-1)?.time ?? Date.now();
  const length = Math.min(HISTORY_MS, Math.max(PERIOD_MIN_MS, end - (samples[0]?.time ?? end)));
  return { start: end - length, end, x: (time) => 100 - (100 * (end - time)) / length };
}

/** Splits the samples where `valueOf` is missing or `differs`, and at pauses. */
function runsOf(valueOf, differs = () => false) {
  const runs = [];
  let last = null;
  for (const sample of group.history.samples) {
    const point = { time: sample.time, value: valueOf(sample) ?? null };
    if (last && point.time - last.time > GAP_MS) last = null;
    if (point.value !== null && (!last || differs(last.value, point.value)))
      runs.push(last ? [{ ...point, time: last.time }] : []);
    if (point.value !== null) runs.at(-1).push(point);
    last = point.value === null ? null : point;
  }
  return runs;
}

/** A bar whose colours show the states that a member has had. */
export function timeline(name) {
  const { x } = timeAxis();
  const runs = runsOf(
    ({ states }) => states.get(name),
    (one, other) => one !== other,
  );
  const bars = runs.map((run) => {
    const [left, right] = [x(run[0].time), x(run.at(-1).time)];
    const place = { x: `${left}%`, width: `${right - left}%`, height: "100%" };
    return svg("rect", { class: run[0].value, ...place });
  });
  const label = `States of ${name}: ${runs.map((run) => run[0].value).join(", ")}`;
  return h("div.timeline", svg("svg", { role: "img", "aria-label": label }, bars));
}

/** Returns a round number that is at least `value`. */
function ceiling(value) {
  const power = 10 ** Math.floor(Math.log10(value));
  return [1, 2, 4, 6, 8, 10].map((each) => each * power).find((each) => each >= value);
}

function plot(series, format, minimum, pointed) {
  const { x } = timeAxis();
  const { samples } = group.history;
  const values = series.flatMap(({ valueOf }) => samples.map((each) => valueOf(each) ?? 0));
  const top = ceiling(Math.max(minimum, ...values));
  const lines = series.flatMap(({ valueOf, tone }) =>
    runsOf(valueOf).flatMap((run) => {
      const points = run.map(({ time, value }) => `${x(time)},${100 - (100 * value) / top}`);
      const base = [run.at(-1), run[0]].map(({ time }) => `${x(time)},100`);
      return [
        svg("polygon", { class: tone, points: [...points, ...base].join(" ") }),
        svg("polyline", { class: tone, points: points.join(" ") }),
      ];
    }),
  );
  const level = (y) => svg("line", { class: "level", x1: 0, x2: 100, y1: y, y2: y });
  const mark = (kind, { time }) => svg("line", { class: kind, x1: x(time), x2: x(time), y2: 100 });
  const elections = samples.filter(({ isElection }) => isElection);
  return [
    h(
      "div.levels",
      [top, top / 2, 0].map((each) => h("span", each ? format(each) : "0")),
    ),
    svg(
      "svg",
      { viewBox: "0 0 100 100", preserveAspectRatio: "none", "aria-hidden": true },
      [0, 50, 100].map(level),
      elections.map((each) => mark("election", each)),
      lines,
      pointed && mark("pointer", pointed),
    ),
  ];
}

/**
 * Each of `series` is { name, tone, valueOf(sample) }. The legend has the last values, or those at
 * the time that the pointer or the arrow keys select.
 */
export function chart(signal, title, series, format, minimum) {
  const legend = h("dl.legend");
  const area = h("div.plot", { tabIndex: 0, role: "group", ariaLabel: `Chart: ${title}` });
  const times = h("div.times");
  let pointed = null;

  function draw() {
    const { start, end } = timeAxis();
    const sample = pointed ?? group.history.samples.at(-1);
    const entry = ({ name, tone, valueOf }) => {
      const value = (sample && valueOf(sample)) ?? null;
      return h("div", h("dt", h(`i.${tone}`), name), h("dd", value === null ? "–" : format(value)));
    };
    fill(legend, series.map(entry));
    fill(area, plot(series, format, minimum, pointed));
    const shown = [start, pointed?.time, end].filter(Boolean);
    fill(
      times,
      shown.map((time) => h("span", clock(time))),
    );
  }

  function point(sample) {
    pointed = sample ?? null;
    draw();
  }

  area.onpointermove = ({ clientX }) => {
    const { left, width } = area.lastChild.getBoundingClientRect();
    const { x } = timeAxis();
    point(group.history.samples.find(({ time }) => x(time) >= (100 * (clientX - left)) / width));
  };
  area.onkeydown = ({ key }) => {
    const { samples } = group.history;
    const step = { ArrowLeft: -1, ArrowRight: 1 }[key];
    if (step) point(samples[(pointed ? samples.indexOf(pointed) : samples.length) + step]);
  };
  area.onpointerleave = area.onblur = () => point(null);
  onReport(signal, draw);
  return h("section.card.chart", h("h2", title), legend, area, times);
}
