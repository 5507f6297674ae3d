// Chooses round values and clock times for the ticks of a chart's axes.

/**
 * @typedef {object} Unit
 * @property {[number, string][]} multiples Sizes with their suffixes, the largest first.
 * @property {number} least An axis reaches at least this value, so that noise looks flat.
 */

/** @typedef {{value: number, label: string}} Tick */

const INTERVALS_MAX = 4;
const MINUTE_MS = 60_000;

/** @type {Object<string, Unit>} */
export const UNITS = {
  count: { multiples: [[1e9, ' G'], [1e6, ' M'], [1e3, ' k'], [1, '']], least: 4 },
  cores: { multiples: [[1, '']], least: 0.1 },
  micros: { multiples: [[1e6, ' s'], [1e3, ' ms'], [1, ' µs']], least: 4 },
  millis: { multiples: [[1e3, ' s'], [1, ' ms']], least: 1 },
  bytes: {
    multiples: [[2 ** 40, ' TiB'], [2 ** 30, ' GiB'], [2 ** 20, ' MiB'], [2 ** 10, ' KiB'], [1, ' B']],
    least: 4,
  },
};

/**
 * Evenly spaced ticks from 0 to the first round value that is not below `highest`.
 * @param {number} highest
 * @param {Unit} unit
 * @returns {Tick[]}
 */
export function valueTicks(highest, { multiples, least }) {
  const top = Math.max(highest, least);
  const [size, suffix] = multiples.find(([size]) => top >= size) ?? multiples.at(-1);
  const rough = top / size / INTERVALS_MAX, power = 10 ** Math.floor(Math.log10(rough));
  const step = [1, 2, 5, 10].map(factor => factor * power).find(step => step >= rough);
  return Array.from({ length: Math.ceil(top / size / step) + 1 }, (_, index) => {
    const number = Number((index * step).toPrecision(6));
    return { value: number * size, label: index ? number + suffix : '0' };
  });
}

/**
 * Ticks at the multiples of `minutes` in the browser's time zone.
 * @param {number} fromMs
 * @param {number} toMs
 * @param {number} minutes
 * @returns {Tick[]}
 */
export function timeTicks(fromMs, toMs, minutes) {
  const stepMs = minutes * MINUTE_MS, offsetMs = new Date(toMs).getTimezoneOffset() * MINUTE_MS;
  const ticks = [];
  for (let ms = Math.ceil((fromMs - offsetMs) / stepMs) * stepMs + offsetMs; ms <= toMs; ms += stepMs) {
    const date = new Date(ms), parts = [date.getHours(), date.getMinutes()];
    ticks.push({ value: ms, label: parts.map(part => String(part).padStart(2, '0')).join(':') });
  }
  return ticks;
}

/**
 * A clock time, with the date unless that is today.
 * @param {number} ms
 * @returns {string}
 */
export function moment(ms) {
  const date = new Date(ms), time = date.toLocaleTimeString('en-GB');
  if (date.toDateString() === new Date().toDateString()) return time;
  return `${date.toLocaleDateString('en-GB', { day: 'numeric', month: 'short' })}, ${time}`;
}
