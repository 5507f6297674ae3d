// Loads the history of nodes, and gives each of its points a clock time.
import { ask, last, view } from './board.js';
import { member } from './hosts.js';

/**
 * @typedef {object} History The reply of /v1/nodes/N, or the last report of a node that is down.
 * @property {number} at_ms When it was received, by the clock of the node that serves the page.
 * @property {object} vitals
 * @property {Object<string, number[]>} lines
 * @property {Object<string, number[]>} [day]
 * @property {{lines: number[], day: number[]}} [times_ms] A last report has none.
 */

/** @type {Object<string, import('./chart.js').Period & {field: string, name: string}>} */
export const PERIODS = {
  minutes: { field: 'lines', name: '10 minutes', lengthMs: 600_000, stepMs: 10_000, tickMinutes: 2 },
  day: { field: 'day', name: '24 hours', lengthMs: 86_400_000, stepMs: 300_000, tickMinutes: 240 },
};

const REQUESTS_AT_ONCE = 4;
// A history is reused for this long per node shown, so that a large cluster gets no more requests.
const REUSE_MS_PER_NODE = 500;

async function refresh(id) {
  const reply = await ask('/v1/nodes/' + id).catch(error => {
    if (error.status !== 404) throw error;
  });
  return reply && { ...reply, at_ms: last.at_ms };
}

/**
 * Returns the latest known history of each node. A node that has never replied has none.
 * @param {number[]} ids
 * @returns {Promise<Map<number, History>>}
 */
export async function loadHistories(ids) {
  const histories = view.histories ??= new Map(), askedAt = view.askedAt ??= new Map();
  const isDue = id => performance.now() - (askedAt.get(id) ?? -Infinity) > ids.length * REUSE_MS_PER_NODE;
  const due = ids.filter(id => isDue(id) && member(id)?.down?.running !== false);
  const work = async () => {
    while (due.length) {
      const id = due.shift(), history = await refresh(id);
      askedAt.set(id, performance.now());
      if (history) histories.set(id, history);
    }
  };
  await Promise.all(Array.from({ length: REQUESTS_AT_ONCE }, work));
  for (const id of ids) {
    // A report has fewer lines than a history, so it replaces only one that is clearly older.
    const report = member(id)?.down?.last_report, knownMs = histories.get(id)?.at_ms ?? 0;
    if (report?.at_ms > knownMs + PERIODS.minutes.stepMs) histories.set(id, { ...report, lines: report.vitals.lines });
  }
  return histories;
}

/**
 * @param {History | undefined} history
 * @param {string} series A name such as `ops`.
 * @param {typeof PERIODS.day} period
 * @returns {import('./chart.js').Point[]}
 */
export function pointsOf(history, series, { field, stepMs }) {
  const values = history?.[field]?.[series] ?? [];
  const estimate = index => history.at_ms - (values.length - 1 - index) * stepMs;
  return values.map((value, index) => ({ ms: history.times_ms?.[field][index] ?? estimate(index), value }));
}
