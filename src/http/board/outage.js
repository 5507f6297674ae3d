// The page of a node that is down or does not reply: since when, where it runs, and what to do.
import { moment } from './axes.js';
import { book, card, first, h, last, none, short, span, told } from './board.js';
import { member, members, nodeLinks, nodeName } from './hosts.js';
import { finalCharts } from './metrics.js';

/** @typedef {import('./hosts.js').Member} Member */

// While the cluster has one of these findings, a node that is down may hold the only copy of data.
const DATA_AT_RISK = ['groups_unserved', 'sync_offline'];

const finding = code => last.findings.find(one => one.code === code);
// Each option is an element, so that a narrow window does not break it at a hyphen.
const commands = (...lines) => h('pre', {}, lines.join('\n').split(/( )(-\S+)/).map(part => part.startsWith('-') ? h('span', { class: 'address' }, part) : part));
const shellWord = text => /^[\w.:/@-]+$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`;

/** @type {(outage: import('./hosts.js').Outage) => string} */
function since({ since_ms: ms, exact }) {
  const length = span(Math.max(last.at_ms - ms, 0) / 1000);
  return exact ? `since ${moment(ms)} (${length} ago)` : `since ${moment(ms)} or earlier`;
}

/**
 * When a finding began. For `node_down` that is the first outage, which may be older than the
 * node that serves the page. It is followed by links to the nodes.
 * @param {{code: string, since_ms: number}} finding
 * @returns {Array}
 */
export function findingSince({ code, since_ms: ms }) {
  const down = code === 'node_down' ? members().filter(one => one.down) : [];
  if (!down.length) return ['since ' + moment(ms)];
  const [earliest] = down.map(one => one.down).sort((a, b) => a.since_ms - b.since_ms);
  return [since(earliest), ' · what to do about ', nodeLinks(down.map(one => one.id))];
}

/**
 * A `crabcache cluster` command that connects to the node that serves the page, since the
 * operator's usual address may be that of the dead node.
 * @param {string} words
 * @returns {string}
 */
function clusterCommand(words) {
  const { address, tls } = member(last.asked) ?? {};
  return `crabcache cluster ${words}${address ? ` --address ${shellWord(address)}${tls ? ' --tls' : ''}` : ''}`;
}

/** @type {(id: number) => boolean} Whether `forget` is sound advice if the node cannot be restarted. */
export const mayForget = id => member(id)?.down?.may_forget === true;

/** @type {(dead: Member) => Array} */
function steps({ id, host, down }) {
  const where = host ? h('b', {}, host) : 'its host';
  const readLog = 'sudo journalctl -u crabcache -n 50 --no-pager';
  if (down.running) {
    return [[h('p', {}, 'Its process still runs and has its data, so do not forget the node. Repair its disk or its links (',
      book({ code: 'node_impaired', node: id }), '). Read its log on ', where, ':'), commands(readLog)]];
  }
  const restart = [h('p', {}, 'On ', where, ', read the log and start the node. It gets its groups back by itself. With systemd:'),
    commands(readLog, 'sudo systemctl start crabcache')];
  if (!mayForget(id)) {
    return [restart, h('p', {}, `${first(nodeName(last.asked))} has no majority or is impaired, so it may be the one that is cut off. `,
      'Check the dashboards of the other nodes, and follow the ', book({ code: 'no_majority' }), ' for a lost majority.')];
  }
  const risk = DATA_AT_RISK.map(finding).find(Boolean);
  return [restart,
    [h('p', {}, 'If the node is gone for good, replace it from where you ran ', h('code', {}, 'cluster init'), ' (not on Kubernetes). Add ',
      h('code', { class: 'address' }, '--host NAME'), ' for another host.'), commands(clusterCommand('replace ' + id))],
    [h('p', {}, 'Or remove it without a successor. The command refuses if that would lose data',
      risk && ['; in that case, see the ', book(risk), ' for unavailable groups'], '.'), commands(clusterCommand('forget ' + id))]];
}

function about(node, history) {
  const { host, address, control } = member(node.id) ?? {};
  const facts = [['Host', host], ['Client address', address], ['Control address', control], ['Zone', node.zone],
    ['Groups held', short(node.copies)],
    ['Version', history?.vitals.version], ['Last report', history && moment(history.at_ms)]];
  return card('About', h('dl', {}, facts.filter(([, value]) => value).map(([name, value]) => [h('dt', {}, name), h('dd', {}, value)])));
}

/** @type {(node: {id: number, state: string}) => HTMLElement} */
export function outageBanner({ id, state }) {
  const down = member(id)?.down, name = first(nodeName(id));
  const heading = state !== 'down' ? ['attention', `${name} is up, but has not sent its metrics`]
    : ['bad', `${name} is ${down?.running || mayForget(id) ? 'down' : 'unreachable'}`];
  const others = last.findings.filter(one => one.code !== 'node_down' && (one.node === id || (!one.node && one.level === 'bad')));
  return h('section', { class: 'banner ' + heading[0] }, h('h1', {}, '▲ ' + heading[1]),
    h('p', {}, down && first(since(down)) + ' · ', book({ code: state === 'down' ? 'node_down' : 'node_silent', node: id })),
    others.length > 0 && h('ul', {}, others.map(told)));
}

/** @type {(id: number) => ?HTMLElement} What to do about a node, if it is down. */
export const stepsCard = id => member(id)?.down && card('What to do', h('ol', { class: 'steps' }, steps(member(id)).map(step => h('li', {}, step))));

/**
 * @param {number} id
 * @param {import('./history.js').History} [history] What the node reported last.
 * @returns {Promise<Array>}
 */
export async function outagePage(id, history) {
  const node = last.nodes.find(one => one.id === id);
  if (!node) return [card('Unknown node', none('This cluster has no such node. It may have been removed.'))];
  return [outageBanner(node), h('div', { class: 'two' }, stepsCard(id), about(node, history)),
    history && [h('h2', { class: 'section' }, 'Until its last report'), await finalCharts(id, history)]];
}
