// A line chart over time, with axes, marks for events and a readout under the pointer.
// Positions are percentages, so a chart fits any width without scaling its text.
import { moment, timeTicks, valueTicks } from './axes.js';
import { h, patch, svg } from './board.js';

/** @typedef {{ms: number, value: number}} Point */
/** @typedef {{name: string, colour: number, points: Point[]}} Line */
/** @typedef {{ms: number, level: string, text: string}} Mark */
/** @typedef {{lengthMs: number, stepMs: number, tickMinutes: number}} Period */

/**
 * @typedef {object} Chart
 * @property {string} id Unique on its page.
 * @property {string} title
 * @property {import('./axes.js').Unit} unit
 * @property {(value: number) => string} format
 * @property {Period} period
 * @property {number} endMs
 * @property {Line[]} lines
 * @property {Mark[]} marks
 */

const COLOURS = 8, LEGEND_LINES_MAX = 6, READOUT_LINES_MAX = 8, READOUT_MARKS_MAX = 6;
// A line is interrupted where its points are more than this many steps apart.
const GAP_STEPS = 3;
// The readout lists the marks within this share of the chart's width.
const MARK_REACH = 0.02;
// Marks are drawn in this order, so that the most urgent are on top.
const LEVELS = ['well', 'notice', 'attention', 'bad'];
const KEY_STEPS = { ArrowLeft: -1, ArrowRight: 1 };

/** @type {Map<string, Chart & {startMs: number, top: number}>} The charts as they were last drawn. */
const drawn = new Map();
/** @type {?{id: string, share: number}} The chart under the pointer, and how far to the right it is. */
let pointer = null;

const x = (chart, ms) => Number((100 * (ms - chart.startMs) / chart.period.lengthMs).toFixed(2));
const y = (chart, value) => Number((100 - 100 * value / chart.top).toFixed(2));
const colourClass = colour => `colour-${colour % COLOURS}${Math.floor(colour / COLOURS) % 2 ? ' dashed' : ''}`;

/** @type {(colour: number) => HTMLElement} */
export const swatch = colour => h('i', { class: 'swatch ' + colourClass(colour) });

/** @type {(points: Point[], ms: number, reachMs: number) => Point | undefined} */
function nearest(points, ms, reachMs) {
  const distance = point => Math.abs(point.ms - ms);
  return points.filter(point => distance(point) <= reachMs).sort((a, b) => distance(a) - distance(b))[0];
}

function path(chart, { colour, points }) {
  const segment = (point, index) => {
    const at = `${x(chart, point.ms)} ${y(chart, point.value)}`;
    const continues = index > 0 && point.ms - points[index - 1].ms <= GAP_STEPS * chart.period.stepMs;
    // The empty segment makes a single point visible.
    return continues ? 'L' + at : `M${at}h0`;
  };
  return svg('path', { class: colourClass(colour), d: points.map(segment).join('') });
}

function axes(chart, ticks) {
  const valueTick = ({ value, label }) => {
    const at = y(chart, value) + '%';
    return [svg('line', { x1: 0, x2: '100%', y1: at, y2: at }), svg('text', { x: -6, y: at, dy: 4 }, label)];
  };
  const timeTick = ({ value, label }) => {
    const at = x(chart, value) + '%';
    return [svg('line', { x1: at, x2: at, y1: 0, y2: '103%' }), svg('text', { x: at, y: '100%', dy: 18 }, label)];
  };
  return [svg('g', { class: 'value-axis' }, ticks.map(valueTick)),
    svg('g', { class: 'time-axis' }, timeTicks(chart.startMs, chart.endMs, chart.period.tickMinutes).map(timeTick))];
}

function mark(chart, { ms, level }) {
  return svg('svg', { class: 'mark ' + level, x: x(chart, ms) + '%' },
    svg('line', { y2: '100%' }), svg('path', { d: 'M-5 -9h10l-5 8z' }));
}

function readout(chart, ms, values) {
  const marks = chart.marks.filter(one => Math.abs(one.ms - ms) <= MARK_REACH * chart.period.lengthMs);
  const more = (list, shown, what) => list.length > shown && h('p', { class: 'quiet' }, `${list.length - shown} more ${what}`);
  const valueRow = ({ line, point }) => h('p', { class: 'reading' }, swatch(line.colour), h('span', {}, line.name),
    h('b', {}, point ? chart.format(point.value) : 'no data'));
  const markRow = one => h('p', { class: 'event' }, h('span', { class: 'mark ' + one.level }, '▼ '), `${moment(one.ms)} ${one.text}`);
  return h('div', { class: x(chart, ms) > 50 ? 'readout before' : 'readout', role: 'status' }, h('time', {}, moment(ms)),
    values.slice(0, READOUT_LINES_MAX).map(valueRow), more(values, READOUT_LINES_MAX, 'nodes'),
    marks.slice(-READOUT_MARKS_MAX).sort((a, b) => a.ms - b.ms).map(markRow), more(marks, READOUT_MARKS_MAX, 'events'));
}

// All charts show the pointer's time, and the one under the pointer also has the readout.
function cursor(chart) {
  if (!pointer) return h('div', { class: 'cursor' });
  const { lengthMs, stepMs } = chart.period, pointedMs = chart.startMs + pointer.share * lengthMs;
  const ms = nearest(chart.lines.flatMap(line => line.points), pointedMs, stepMs)?.ms ?? pointedMs;
  const values = chart.lines.map(line => ({ line, point: nearest(line.points, ms, stepMs) }));
  values.sort((a, b) => (b.point?.value ?? -1) - (a.point?.value ?? -1));
  const dot = ({ line, point }) => point &&
    svg('circle', { class: colourClass(line.colour), cx: x(chart, point.ms) + '%', cy: y(chart, point.value) + '%', r: 3.5 });
  return h('div', { class: 'cursor' }, svg('svg', {}, values.map(dot)),
    h('div', { class: 'rule', 'width%': x(chart, ms) }, pointer.id === chart.id && readout(chart, ms, values)));
}

/** @type {(chart: Chart, line: Line) => string} The line's current value, unless the line has ended. */
function currentValue({ endMs, period, format }, { points }) {
  const point = points.at(-1);
  return point && endMs - point.ms <= GAP_STEPS * period.stepMs ? format(point.value) : '';
}

/**
 * @param {Chart} description
 * @returns {HTMLElement}
 */
export function chartCard(description) {
  const { id, title, unit, period, endMs } = description, startMs = endMs - period.lengthMs;
  // What is slightly ahead, by another node's clock or a later request, is drawn at the right edge.
  const visible = list => list.filter(({ ms }) => ms >= startMs && ms <= endMs + GAP_STEPS * period.stepMs)
    .map(one => ({ ...one, ms: Math.min(one.ms, endMs) }));
  const lines = description.lines.map(line => ({ ...line, points: visible(line.points) }));
  const ticks = valueTicks(Math.max(0, ...lines.map(line => Math.max(0, ...line.points.map(point => point.value)))), unit);
  const marks = visible(description.marks).sort((a, b) => LEVELS.indexOf(a.level) - LEVELS.indexOf(b.level));
  const chart = { ...description, lines, marks, startMs, top: ticks.at(-1).value };
  drawn.set(id, chart);
  const legendEntry = line => h('span', {}, swatch(line.colour), line.name, ' ', h('b', {}, currentValue(chart, line) || '–'));
  return h('section', { class: 'card chart' },
    h('h2', {}, title, lines.length === 1 && h('span', { class: 'quiet' }, ' ' + currentValue(chart, lines[0]))),
    h('div', { class: 'plot', 'data-chart': id, tabindex: 0, role: 'group', 'aria-label': title + '. The arrow keys read the values.' },
      svg('svg', { 'aria-hidden': 'true' }, axes(chart, ticks), chart.marks.map(one => mark(chart, one)),
        svg('svg', { class: 'lines', viewBox: '0 0 100 100', preserveAspectRatio: 'none' }, lines.map(line => path(chart, line)))),
      cursor(chart)),
    lines.length > 1 && lines.length <= LEGEND_LINES_MAX && h('p', { class: 'legend' }, lines.map(legendEntry)));
}

/** Moves the pointer to a share of a plot's width, or removes it if there is no plot. */
function movePointer(plot, share) {
  if (!plot && !pointer) return;
  pointer = plot ? { id: plot.dataset.chart, share: Math.min(Math.max(share, 0), 1) } : null;
  for (const one of document.querySelectorAll('.plot')) patch(one.lastChild, cursor(drawn.get(one.dataset.chart)));
}

function followPointer({ target, clientX }) {
  const plot = target.closest?.('.plot'), box = plot?.getBoundingClientRect();
  movePointer(plot, box && (clientX - box.left) / box.width);
}

function followKey(event) {
  const plot = event.target.closest?.('.plot');
  if (event.key === 'Escape') movePointer(null);
  if (!plot || !KEY_STEPS[event.key]) return;
  event.preventDefault();
  const { stepMs, lengthMs } = drawn.get(plot.dataset.chart).period;
  movePointer(plot, pointer ? pointer.share + KEY_STEPS[event.key] * stepMs / lengthMs : 1);
}

// The listeners are on the document, since every refresh may replace a chart's elements.
document.addEventListener('pointermove', followPointer);
document.addEventListener('pointerdown', followPointer);
document.addEventListener('keydown', followKey);
// After a tap, the readout stays until the next one.
document.documentElement.addEventListener('pointerleave', event => event.pointerType === 'mouse' && movePointer(null));
addEventListener('hashchange', () => movePointer(null));
