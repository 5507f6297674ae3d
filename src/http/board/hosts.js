// Names nodes by their number and their host, as in "node 3 (cache3)".
import { first, h, last } from './board.js';

/**
 * @typedef {object} Outage
 * @property {number} since_ms When the node was first seen down.
 * @property {boolean} exact Otherwise it may have gone down earlier.
 * @property {boolean} running Whether its process is known to run, without a lease.
 * @property {boolean} may_forget Whether its process is known to have stopped.
 * @property {?{at_ms: number, vitals: object}} last_report
 */

/**
 * @typedef {object} Member An entry of `members` in /v1/vitals.
 * @property {number} id
 * @property {string} host
 * @property {string} control The address of its control port.
 * @property {?string} address The address for operators' commands.
 * @property {boolean} tls
 * @property {?Outage} down
 */

/**
 * The members in the latest overview. A single node reports none.
 * @returns {Member[]}
 */
export const members = () => last?.members ?? [];

/** @type {(id: number) => Member | undefined} */
export const member = id => members().find(one => one.id === id);

/** @type {(id: number) => string} */
export const hostSuffix = id => member(id)?.host ? ` (${member(id).host})` : '';

/** @type {(id: number) => string} */
export const nodeName = id => id ? `node ${id}${hostSuffix(id)}` : 'this node';

/** @type {(id: number) => HTMLElement} */
export const nodeLink = id => h('a', { href: '#/node/' + id }, nodeName(id));

/** @type {(ids: number[]) => Array} */
export const nodeLinks = ids => ids.map((id, index) => [index > 0 && ', ', nodeLink(id)]);

/**
 * Adds the hosts to a finding's title, such as "node 3 is down" or "nodes 2, 3 are down".
 * @param {string} title
 * @returns {string}
 */
export function withHosts(title) {
  const addHosts = mention => mention.replace(/\d+/g, id => id + hostSuffix(Number(id)));
  return title.replace(/\bnode \d+\b|\bnodes \d+(?:(?:, | and )\d+)*\b/g, addHosts);
}

const ABSENCES = { down: 'is down', no_reply: 'did not reply', busy: 'is busy with a long command' };

/**
 * A warning about the nodes whose data is missing from a page, if there are any.
 * @param {{node: ?number, reason: string}[]} missing
 * @param {(one: object) => string} effect
 */
export function absences(missing, effect) {
  const cause = ({ node, reason }) => node === null ? 'Some groups have no primary' : `${first(nodeName(node))} ${ABSENCES[reason]}`;
  return missing.length > 0 && h('section', { class: 'banner attention' }, missing.map(one => h('p', {}, `${cause(one)}, so ${effect(one)}.`)));
}
