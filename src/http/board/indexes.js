// The Indexes page, and the table of the indexes' memory on the Insight page.
import { may } from './admin.js';
import { ask, badge, bar, bytes, card, h, none, percent, row, said, short, span, table, td, th, view } from './board.js';
import { absences } from './hosts.js';
import { escapedKeyLink, patternRoute } from './keys.js';

// Every node counts all documents for a request, so a reply is reused for this long unless an index is being built.
const REPLY_AGE_MS_MAX = 10000;

const isBuilding = index => index.progress < 1;
const code = text => h('code', {}, said(text));

async function loadIndexes() {
  const own = view;
  if (!own.indexes || own.indexes.indexes.some(isBuilding) || performance.now() - own.indexesAt > REPLY_AGE_MS_MAX) {
    Object.assign(own, { indexes: await ask('/v1/indexes'), indexesAt: performance.now() });
  }
  return own.indexes;
}

function options(field) {
  const vector = field.type === 'VECTOR' ? [`${field.dim} × ${field.data_type}`, field.distance_metric] : [];
  return [...vector, field.WEIGHT !== undefined && field.WEIGHT !== 1 && 'WEIGHT ' + field.WEIGHT, field.SEPARATOR && `SEPARATOR "${field.SEPARATOR}"`, ...field.flags]
    .filter(Boolean).join(' · ');
}

function schema({ fields }) {
  const source = ({ identifier, attribute }) => identifier !== attribute && h('span', { class: 'quiet' }, ' from ', code(identifier));
  return table([th('', 'field'), th('', 'type'), th('', 'options')],
    fields.map(field => row(td('name', code(field.attribute), source(field)), td('', field.type), td('long quiet', said(options(field))))));
}

function coverage({ on, prefixes, db }) {
  // A prefix is escaped already, but may contain the special characters of a pattern.
  const link = prefix => h('a', { href: patternRoute(prefix.replace(/[*?[]/g, '\\$&') + '*', db) }, code(prefix + '*'));
  return h('p', { class: 'quiet' }, on === 'JSON' ? 'JSON documents' : 'Hashes', ` in database ${db} that match `,
    prefixes.map((prefix, index) => [index > 0 && ', ', link(prefix)]));
}

function lastFailure({ last_failure: failure, failures, db }) {
  const age = failure && span(Math.max(Date.now() - failure.at_ms, 0) / 1000);
  return failure && h('p', { class: 'failure' }, badge(failures ? 'attention' : 'well', failures ? 'last failure' : 'resolved failure'), ' ',
    escapedKeyLink(failure, db), ` was left out ${age} ago: `, said(failure.reason), '.');
}

function indexCard(index) {
  const state = isBuilding(index) ? [bar(index.progress), percent(index.progress)] : 'complete';
  const totals = [['Documents', short(index.documents)], ['Invalid documents', short(index.failures)], ['Memory', bytes(index.bytes)], ['Build', state]];
  return h('section', { class: 'card index' }, h('h2', {}, code(index.name), isBuilding(index) && [' ', badge('notice', 'building')]), coverage(index),
    h('dl', { class: 'totals' }, totals.map(([name, value]) => h('div', {}, h('dt', {}, name), h('dd', {}, value)))), lastFailure(index), schema(index));
}

export async function indexes() {
  if (!may('indexes')) return [card('Search indexes', none('This page requires the permissions +ft.info and +ft._list.'))];
  const reply = await loadIndexes();
  if (!reply.indexes.length) return [card('Search indexes', none('There are no indexes whose keys you may read. FT.CREATE creates one.'))];
  return [h('h2', { class: 'section' }, 'Search indexes'), absences(reply.missing, () => 'these figures may be incomplete'),
    reply.indexes.map(indexCard), none('Memory includes replicas. No query finds an invalid document.')];
}

/** The card of the Insight page with the indexes of one database. */
export async function indexMemoryCard(db) {
  const all = may('indexes') ? (await loadIndexes()).indexes.filter(index => index.db === db) : [];
  const cells = index => row(td('long', h('a', { href: '#/indexes' }, code(index.name))), td('number', short(index.documents)), td('number', bytes(index.bytes)));
  return all.length > 0 && card('Search indexes',
    table([th('', 'index'), th('number', 'documents'), th('number', 'memory with replicas')], all.sort((a, b) => b.bytes - a.bytes).map(cells)));
}
