// The Keys page: searches all nodes for a pattern, and lists the keys that match in pages.
import { ask, badge, bytes, card, draw, first, h, loadOverview, none, percent, plural, row, said, span, table, td, th, view } from './board.js';
import { absences, nodeLink } from './hosts.js';

const PAGE_KEYS = 50, DATABASES = 17;
const TYPE_NAMES = { zset: 'sorted set', 'ReJSON-RL': 'JSON', 'MBbloom--': 'Bloom filter' };

/**
 * @typedef {object} Search
 * @property {string} link The route that shows it.
 * @property {object} query The parameters of /v1/browse.
 * @property {object[][]} pages The keys that were found so far.
 * @property {number} shown The index of the page that is shown.
 * @property {?string} cursor Null once all keys were searched.
 * @property {number} progress
 * @property {object[]} missing
 * @property {boolean} isLoading
 * @property {?string} error
 */

/** @type {?Search} It is kept while one of its keys is open. */
let search = null;
addEventListener('hashchange', () => { if (!/^#\/keys?\//.test(location.hash)) search = null; });

export const typeName = type => TYPE_NAMES[type] ?? type;
export const ttlText = ms => ms < 0 ? 'none' : span(ms / 1000);
export const searchLink = () => search?.link ?? '#/keys';
export const patternRoute = (pattern, db) => `#/keys/${encodeURIComponent(pattern)}/${db}`;
export const keyRoute = (name, db, isEscaped) => `#/key/${encodeURIComponent(name)}/${db}${isEscaped ? '/escaped' : ''}`;

/** A link to a key whose name the server has escaped. A name that is cut or empty finds nothing. */
export function escapedKeyLink({ key, truncated }, db) {
  const name = h('code', {}, said(truncated ? key + '…' : key || '""'));
  return truncated || !key ? name : h('a', { href: keyRoute(key, db, true) }, name);
}

// Fills the last page. A reply may have no keys although the search continues.
async function fillPage(own) {
  const keys = own.pages.at(-1);
  Object.assign(own, { isLoading: true, error: null });
  try {
    while (own === search && own.cursor !== null && keys.length < PAGE_KEYS) {
      const query = { ...own.query, count: PAGE_KEYS - keys.length, ...own.cursor && { cursor: own.cursor } };
      const reply = await ask('/v1/browse?' + new URLSearchParams(query));
      keys.push(...reply.keys);
      own.missing.push(...reply.missing);
      Object.assign(own, { cursor: reply.cursor, progress: reply.progress });
      if (view.isSearch) draw();
    }
  } catch (error) {
    own.error = error.message;
  }
  own.isLoading = false;
  // The previous page may have ended with the last key that matches.
  if (!keys.length && own.cursor === null && own.pages.length > 1) {
    own.pages.pop();
    own.shown = Math.min(own.shown, own.pages.length - 1);
  }
  if (view.isSearch) draw();
}

function startSearch(pattern, db) {
  const query = { pattern, ...db !== '' && { db } };
  search = { link: patternRoute(pattern, db), query, pages: [[]], shown: 0, cursor: '', progress: 0, missing: [] };
  fillPage(search);
}

function turnPage(by) {
  search.shown += by;
  if (search.shown === search.pages.length) {
    search.pages.push([]);
    fillPage(search);
  }
  draw();
}

function searchForm(pattern, db) {
  const submit = event => {
    event.preventDefault();
    const fields = event.target.elements, [text, number] = [fields.pattern.value, fields.db.value];
    const route = event.submitter?.value === 'exact' ? keyRoute(text, number || 0) : patternRoute(text || '*', number);
    if (route === search.link) startSearch(text || '*', number); else location.hash = route;
  };
  const option = (value, text) => h('option', { value, selected: value === db }, text);
  return h('form', { onsubmit: submit },
    h('input', { name: 'pattern', 'aria-label': 'pattern or key', placeholder: 'a pattern such as user:*, or a key', autocomplete: 'off', autocapitalize: 'off',
      value: pattern === '*' ? '' : pattern }),
    h('select', { name: 'db', 'aria-label': 'database' }, option('', 'all databases'),
      Array.from({ length: DATABASES }, (_, number) => option(String(number), 'database ' + number))),
    h('button', {}, 'Search'), h('button', { value: 'exact', title: 'Opens the key with exactly this name' }, 'Look up'));
}

function keysTable(keys, isCluster) {
  const brief = one => h('span', { class: 'narrow quiet' }, `${typeName(one.type)} · db ${one.db}`, one.ttl_ms >= 0 && ' · TTL ' + ttlText(one.ttl_ms));
  const cells = one => row(td('long', escapedKeyLink(one, one.db), brief(one)), td('number wide', one.db), td('gap wide', typeName(one.type)),
    td('number', bytes(one.bytes)), td('number gap wide', ttlText(one.ttl_ms)), td('gap wide', one.evictable ? 'yes' : 'no'), isCluster && td('wide', nodeLink(one.node)));
  const sorted = keys.toSorted((a, b) => a.db - b.db || a.key.localeCompare(b.key, 'en', { numeric: true }));
  return table([th('', 'key'), th('number wide', 'db'), th('gap wide', 'type'), th('number', 'memory'), th('number wide', 'TTL'), th('gap wide', 'evictable'),
    isCluster && th('wide', 'node')], sorted.map(cells));
}

function summary({ pages, cursor, progress, missing, isLoading, query }) {
  const count = pages.flat().length, found = plural(count, 'key', 'keys');
  if (isLoading) return [badge('notice', 'searching'), ` ${found} so far, ${percent(progress)} searched`];
  if (cursor !== null) return `${found} so far, ${percent(progress)} searched`;
  if (missing.length) return `${found} found, but some keys were not searched`;
  if (count) return found + ' found';
  return 'No keys match.' + (/[*?[]/.test(query.pattern) ? '' : ' Add * to match a part of a name.');
}

function pager({ pages, shown, cursor, isLoading, error }) {
  const hasNext = shown + 1 < pages.length || (cursor !== null && !isLoading && !error);
  const button = (text, by, isEnabled) => h('button', { type: 'button', disabled: !isEnabled, onclick: () => turnPage(by) }, text);
  return (shown > 0 || hasNext) && [button('Previous', -1, shown > 0), h('span', {}, 'Page ' + (shown + 1)), button('Next', 1, hasNext)];
}

export async function keys(text, db = '') {
  const pattern = text || '*';
  view.isSearch = true;
  if (search?.link !== patternRoute(pattern, db)) startSearch(pattern, db);
  const own = search;
  if (location.hash === '#/keys') history.replaceState(null, '', own.link);
  view.overview ??= loadOverview().catch(() => ({}));
  const isCluster = Boolean((await view.overview).cluster), shown = own.pages[own.shown];
  return [card('Keys', searchForm(pattern, db), own.error && h('p', { class: 'hint error', role: 'alert' }, said(first(own.error)))),
    absences(own.missing, one => `some keys of database${one.databases.length > 1 ? 's' : ''} ${one.databases.join(', ')} were not searched`),
    (own.cursor !== '' || own.isLoading) && h('section', { class: 'card results' },
      h('div', { class: 'toolbar' }, h('span', { class: 'summary', role: 'status' }, summary(own)), pager(own)), shown.length > 0 && keysTable(shown, isCluster)),
    none('Only keys that you may read are listed. Browsing does not count as an access for eviction.')];
}
