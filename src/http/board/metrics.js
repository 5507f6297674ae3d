// The Metrics page, with one line per node, and the same charts for the page of one node.
import { UNITS } from './axes.js';
import { ask, bytes, draw, first, h, last, loadOverview, micros, none, short, title, view } from './board.js';
import { chartCard, swatch } from './chart.js';
import { PERIODS, loadHistories, pointsOf } from './history.js';
import { members, nodeLinks, nodeName } from './hosts.js';

// In a larger cluster, the other nodes' lines appear when their buttons are pressed.
const NODES_SHOWN = 16;
// An event this close to the start of an outage reports that outage.
const SAME_EVENT_MS = 5000;

/** @type {(us: number) => string} A node reports 0 for a period in which it has measured nothing. */
const latency = us => us > 0 ? micros(us) : 'idle';

/** @returns {[series: string, title: string, unit: import('./axes.js').Unit, format: (value: number) => string][]} */
const allSeries = () => [
  ['ops', 'Operations per second', UNITS.count, short],
  ['client_p99_us', 'p99 latency', UNITS.micros, latency],
  ['errors', 'Errors per second', UNITS.count, short],
  ['refused', 'Rejected commands per second', UNITS.count, short],
  ['memory', 'Used memory', UNITS.bytes, bytes],
  ['cpu', 'CPU usage (cores)', UNITS.cores, cores => cores.toFixed(2)],
  ['p99_us', 'Execution time (p99)', UNITS.micros, latency],
  ['sync_ms', 'p99 WAL fsync latency', UNITS.millis, ms => latency(ms * 1000)],
  ['clients', 'Clients', UNITS.count, count => short(Math.round(count))],
  ['peer_ops', 'Operations per second for other nodes', UNITS.count, short],
  ['hits', 'Hits per second', UNITS.count, short],
  ['misses', 'Misses per second', UNITS.count, short],
  ['bytes_in', 'Network in, per second', UNITS.bytes, bytes],
  ['bytes_out', 'Network out, per second', UNITS.bytes, bytes],
  ['evictions', 'Evictions per second', UNITS.count, short],
];

const selectedPeriod = () => view.period ?? PERIODS.minutes;
const colourOf = id => last.nodes.findIndex(node => node.id === id);

function toggle(label, isPressed, change) {
  return h('button', { type: 'button', 'aria-pressed': String(isPressed), onclick: () => { change(); draw(); } }, label);
}

function periodButtons() {
  return Object.values(PERIODS).map(period => toggle(period.name, period === selectedPeriod(), () => { view.period = period; }));
}

/**
 * The events of the cluster and of these nodes, the nodes' starts, and outages without an event.
 * @param {object[]} events The reply of /v1/events.
 * @param {number[]} ids
 * @returns {import('./chart.js').Mark[]}
 */
function marksOf(events, ids) {
  const ofEvent = event => ({ ms: event.at_ms, level: event.begun ? event.level : 'well', text: (event.begun ? '' : 'Resolved: ') + title(event) });
  const ofStart = node => ({ ms: last.at_ms - node.uptime_s * 1000, level: 'notice', text: first(nodeName(node.id)) + ' started' });
  const ofOutage = ({ id, down }) => ({ ms: down.since_ms, level: 'bad', text: first(nodeName(id)) + ' is down' });
  const hasEvent = ({ since_ms: ms }) => events.some(event => event.begun && event.code === 'node_down' && Math.abs(event.at_ms - ms) < SAME_EVENT_MS);
  return [
    ...events.filter(event => !event.node || ids.includes(event.node)).reverse().map(ofEvent),
    ...last.nodes.filter(node => node.known && ids.includes(node.id)).map(ofStart),
    ...members().filter(({ down }) => down?.exact && !hasEvent(down)).map(ofOutage),
  ];
}

/**
 * @param {number[]} ids
 * @param {Map<number, import('./history.js').History>} histories
 * @param {{period: typeof PERIODS.day, endMs: number, series?: Array}} options
 */
async function charts(ids, histories, { period, endMs, series = allSeries() }) {
  const marks = marksOf(await ask('/v1/events'), ids);
  const card = ([id, title, unit, format]) => chartCard({ id, title, unit, format, period, endMs, marks,
    lines: ids.map(node => ({ name: nodeName(node), colour: colourOf(node), points: pointsOf(histories.get(node), id, period) })) });
  const isEmpty = ids.every(id => !histories.get(id)?.[period.field]?.ops.length);
  return [period === PERIODS.day && isEmpty && none('The first data point appears after five minutes.'),
    h('div', { class: 'two' }, series.map(card))];
}

/** @type {(id: number, history: import('./history.js').History) => Promise<Array>} */
export async function nodeCharts(id, history) {
  return [h('div', { class: 'toolbar' }, periodButtons()),
    await charts([id], new Map([[id, history]]), { period: selectedPeriod(), endMs: last.at_ms })];
}

/**
 * The last ten minutes that are known of a node that is down, however long ago they were.
 * @type {(id: number, history: import('./history.js').History) => Promise<Array>}
 */
export function finalCharts(id, history) {
  const endMs = Math.min(last.at_ms, history.at_ms + 6 * PERIODS.minutes.stepMs);
  return charts([id], new Map([[id, history]]), { period: PERIODS.minutes, endMs, series: allSeries().filter(([name]) => history.lines[name]) });
}

export async function metrics() {
  const { nodes, at_ms: endMs } = await loadOverview(), choices = view.choices ??= new Map();
  const ids = nodes.map(node => node.id).filter((id, index) => choices.get(id) ?? index < NODES_SHOWN);
  const histories = await loadHistories(ids);
  const nodeButton = ({ id }) => toggle([swatch(colourOf(id)), nodeName(id)], ids.includes(id), () => choices.set(id, !ids.includes(id)));
  const down = nodes.filter(node => node.state === 'down').map(node => node.id);
  return [h('div', { class: 'toolbar' }, periodButtons(), nodes.length > 1 && h('div', { class: 'choices' }, nodes.map(nodeButton))),
    down.length > 0 && h('section', { class: 'banner bad' }, h('p', {}, '▲ Down: ', nodeLinks(down))),
    await charts(ids, histories, { period: selectedPeriod(), endMs })];
}
