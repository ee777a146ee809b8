// A line graph of the last minutes.

import { none } from "../core/format.js";
import { html } from "../core/html.js";
import { useEffect, useRef } from "../lib/hooks.js";
import uPlot from "../lib/uplot.js";

/**
 * @typedef {object} Graph
 * @property {string} title
 * @property {string[]} names of the one or two series
 * @property {uPlot.AlignedData} data times in seconds, and the values of each series
 * @property {(value: number) => string} format
 * @property {number} floor the least value at the top of the graph
 */

/** The time that a graph spans. */
export const graphSeconds = 180;

const height = 150;

const darkScheme = matchMedia("(prefers-color-scheme: dark)");

/** The distances between the lines of a graph. Powers of two are round numbers of bytes, and acceptable percentages. */
const steps = Array.from({ length: 50 }, (_, n) => 2 ** n);

/** @type {(name: string) => () => string} */
const color = (name) => () => getComputedStyle(document.documentElement).getPropertyValue(name);

/**
 * @param {Graph} graph
 * @param {number} width
 * @returns {uPlot.Options}
 */
function options({ names, format, floor }, width) {
  const axis = { stroke: color("--quiet"), grid: { stroke: color("--line"), width: 1 }, ticks: { show: false } };
  const strokes = [color("--accent"), color("--doubt")];
  /** @param {number} seconds */
  const time = (seconds) => new Date(1000 * seconds).toLocaleTimeString(undefined, { timeStyle: "short" });
  return {
    width,
    height,
    legend: { show: false },
    cursor: { show: false },
    scales: {
      x: { range: (plot) => [(plot.data[0].at(-1) ?? 0) - graphSeconds, plot.data[0].at(-1) ?? 0] },
      y: { range: (_plot, _min, max) => [0, Math.max(floor, 1.15 * (max ?? 0))] },
    },
    axes: [
      { ...axis, size: 26, incrs: [60], values: (_plot, ticks) => ticks.map(time) },
      { ...axis, size: 74, incrs: steps, values: (_plot, ticks) => ticks.map(format) },
    ],
    series: [{}, ...names.map((label, n) => ({ label, stroke: strokes[n], width: 2, points: { show: false } }))],
  };
}

/** @param {Graph} graph */
export function Graph(graph) {
  const box = useRef(/** @type {HTMLElement | null} */ (null));
  const plot = useRef(/** @type {uPlot | null} */ (null));
  useEffect(() => {
    const element = /** @type {HTMLElement} */ (box.current);
    const created = new uPlot(options(graph, element.clientWidth), graph.data, element);
    plot.current = created;
    const observer = new ResizeObserver(() => created.setSize({ width: element.clientWidth, height }));
    observer.observe(element);
    const recolor = () => created.redraw(false, true);
    darkScheme.addEventListener("change", recolor);
    return () => {
      darkScheme.removeEventListener("change", recolor);
      observer.disconnect();
      created.destroy();
    };
  }, []);
  useEffect(() => plot.current?.setData(graph.data), [graph.data]);

  const latest = graph.names.map((name, n) => {
    const value = graph.data[n + 1].at(-1);
    return html`<span class="series-${n}">${name} ${typeof value === "number" ? graph.format(value) : none}</span>`;
  });
  return html`<section class="card graph" aria-label=${graph.title}>
    <header><h2>${graph.title}</h2>${latest}</header>
    <div ref=${box} aria-hidden="true" />
  </section>`;
}
