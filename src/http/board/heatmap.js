// The "Load by group" map: one square for each group of slots, sorted by the group's primary.
import { UNITS, valueTicks } from './axes.js';
import { card, h, none, plural, row, short, table, td, th } from './board.js';
import { nodeLink } from './hosts.js';

/** @typedef {{number: number, ops: number, primary: ?number}} Group The primary is 0 without a cluster. */

const SLOTS_PER_GROUP = 16, SHADES = 4, BUSIEST_SHOWN = 3;

const slots = ({ number }) => `${number * SLOTS_PER_GROUP}-${(number + 1) * SLOTS_PER_GROUP - 1}`;
const owner = primary => primary === null ? 'no primary' : nodeLink(primary);

/**
 * @param {{ops: number, samples: number, groups: number[], primaries?: (?number)[]}} traffic The reply of /v1/traffic.
 * @returns {HTMLElement}
 */
export function heatmap({ ops, samples, groups: rates, primaries }) {
  if (!ops || !samples) return card('Load by group', none(ops ? 'No commands have been sampled yet.' : 'No recent commands.'));
  /** @type {Group[]} */
  const groups = rates.map((ops, number) => ({ number, ops, primary: primaries ? primaries[number] : 0 }));
  const ticks = valueTicks(Math.max(...rates), UNITS.count);
  const shade = rate => 'shade-' + Math.ceil(SHADES * ticks.findIndex(tick => rate <= tick.value) / (ticks.length - 1));
  const square = group => h('i', { class: shade(group.ops), title: `group ${group.number}, slots ${slots(group)}: ${short(group.ops)} ops/s` });
  const block = primary => {
    const own = groups.filter(group => group.primary === primary), sum = own.reduce((total, group) => total + group.ops, 0);
    return [primaries && h('p', {}, owner(primary), h('span', { class: 'quiet' }, ` ${plural(own.length, 'group', 'groups')}, ${short(sum)} ops/s`)),
      h('div', { class: 'squares' }, own.map(square))];
  };
  const scaleEntry = ({ value, label }) => h('span', {}, h('i', { class: shade(value) }), value ? '≤ ' + label : label);
  const busiest = groups.filter(group => group.ops > 0).sort((a, b) => b.ops - a.ops).slice(0, BUSIEST_SHOWN);
  return card('Load by group', h('div', { class: 'heatmap' },
    h('p', { class: 'legend' }, h('span', {}, 'ops/s:'), ticks.map(scaleEntry)),
    [...new Set(groups.map(group => group.primary))].sort((a, b) => a - b).map(block),
    busiest.length > 0 && table([th('', 'busiest groups'), th('', 'slots'), primaries && th('', 'primary'), th('number', 'ops/s')],
      busiest.map(group => row(td('', group.number), td('', slots(group)), primaries && td('host', owner(group.primary)), td('number', short(group.ops))))),
    none(`Each square is a group of ${SLOTS_PER_GROUP} slots. The rates are estimated from ${plural(samples, 'sampled command', 'sampled commands')}.`)));
}
