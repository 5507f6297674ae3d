// The page of one key: its type, size, TTL and node, and its value in parts.
import { ask, bytes, card, draw, first, h, none, row, said, short, table, td, th, view } from './board.js';
import { nodeLink } from './hosts.js';
import { keyRoute, keys, searchLink, ttlText, typeName } from './keys.js';

const ELEMENT_NAMES = { list: 'elements', set: 'members', zset: 'members', hash: 'fields', stream: 'entries' };
// Deeper levels of a JSON document are not indented further.
const INDENT_MAX = 12;

// Control characters are written like the bytes that are not UTF-8, between which they mostly appear.
const visible = text => said(text.replace(/[\0-\x1f\x7f]/g, char => '\\x' + char.charCodeAt(0).toString(16).padStart(2, '0')));
const code = text => h('code', {}, visible(text));
const pair = ([name, value]) => row(td('name', code(name)), td('long', code(String(value ?? 'none'))));
const entry = ([id, fields, count]) => row(td('id', code(id)), td('long',
  fields.map(([name, value]) => h('div', {}, h('span', { class: 'quiet' }, code(name)), ' ', code(value))),
  count > fields.length && none(`${short(count - fields.length)} more fields`)));

/** For each type of collection, the heads of its columns and the row of an element. */
const LAYOUTS = {
  list: () => [[th('number', 'index'), th('gap', 'element')], (element, index) => row(td('number quiet', index), td('long gap', code(element)))],
  set: () => [[th('', 'member')], member => row(td('long', code(member)))],
  zset: () => [[th('', 'member'), th('number', 'score')], ([member, score]) => row(td('long', code(member)), td('number', score))],
  hash: () => [[th('', 'field'), th('', 'value')], pair],
  stream: () => [[th('', 'ID'), th('', 'fields')], entry],
  'MBbloom--': () => [[th('', 'property'), th('', 'value')], pair],
};

// Indents compact JSON. It is not parsed, because it may be incomplete and have numbers that JavaScript would round.
function indented(json) {
  let depth = 0;
  const newLine = () => '\n' + '  '.repeat(Math.min(Math.max(depth, 0), INDENT_MAX));
  return json.replace(/"(?:[^"\\]|\\.)*"?|\{\}|\[[-+\d.eE,]*\]|[{}[\],:]/g, token => {
    if (token === '{' || token === '[') { depth += 1; return token + newLine(); }
    if (token === '}' || token === ']') { depth -= 1; return newLine() + token; }
    if (token === ',') return token + newLine();
    if (token === ':') return ': ';
    return token[0] === '[' ? token.replaceAll(',', ', ') : token;
  });
}

const textBlock = text => h('pre', { class: 'value' }, text.split(/\r?\n/).map((line, index) => [index > 0 && '\n', visible(line)]));

// A value is read only on request, because the audit log records each read.
async function loadPart(request, isFirst) {
  const own = view;
  if (own.isLoading) return;
  own.isLoading = true;
  try {
    const earlier = isFirst ? [] : own.parts;
    const part = await ask('/v1/value', { ...request, cursor: earlier.at(-1)?.cursor });
    if (!isFirst && part.type !== earlier[0].type) throw new Error('the key has changed; reload its value');
    Object.assign(own, { parts: [...earlier, part], error: null });
  } catch (error) {
    own.error = error.message;
  }
  own.isLoading = false;
  if (own === view) draw();
}

function content(parts) {
  const [{ type, value, requires }] = parts, values = parts.map(part => part.value);
  if (requires) return none(`Showing this value requires the permission to run ${requires} on the key.`);
  if (value === null) return none(type === 'none' ? 'The key no longer exists.' : 'The release on this key\'s node shows only strings.');
  if (!parts.at(-1).length) return none('The value is empty.');
  if (!LAYOUTS[type]) return textBlock(type === 'string' ? values.join('') : indented(values.join('')));
  const [heads, cells] = LAYOUTS[type]();
  return table(heads, values.flat().map(cells));
}

function extent(parts) {
  const { type, length, truncated, cursor, value } = parts.at(-1), elements = ELEMENT_NAMES[type];
  if (value === null) return '';
  if (type === 'MBbloom--') return 'A Bloom filter cannot list its items.';
  if (!elements) return truncated ? `The first ${cursor ? bytes(Number(cursor)) : 'part'} of ${bytes(length)}` : bytes(length);
  const count = parts.flatMap(part => part.value).length;
  return truncated ? `${short(count)} of ${short(length)} ${elements}` : `${first(elements)}: ${short(count)}`;
}

function valueCard(request) {
  if (!view.parts && !view.error) loadPart(request, true);
  const { parts, error } = view, button = (text, isFirst) => h('button', { type: 'button', onclick: () => loadPart(request, isFirst) }, text);
  return card('Value', h('div', { class: 'preview' }, parts ? content(parts) : !error && none('Loading …')),
    h('div', { class: 'toolbar hint' }, h('span', { class: 'summary quiet' }, parts && extent(parts)),
      parts?.at(-1).cursor && button('Show more', false), button('Reload', true)),
    error && h('p', { class: 'hint error', role: 'alert' }, said(first(error))));
}

function facts(found, db) {
  const list = [['Type', typeName(found.type)], ['Memory', bytes(found.bytes)], ['TTL', ttlText(found.ttl_ms)],
    ['Evictable', found.type && (found.evictable ? 'yes' : 'no')], ['Database', String(db)], ['Node', found.node && nodeLink(found.node)],
    ['Slot', found.slot !== null && `${found.slot}, group ${found.group}`]];
  return h('dl', { class: 'facts' }, list.filter(([, value]) => value).map(([name, value]) => h('div', {}, h('dt', {}, name), h('dd', {}, value))));
}

function missing({ name, db, escaped }, others = []) {
  const links = others.map((other, index) => [index ? ', ' : ', but it exists in ', h('a', { href: keyRoute(name, other, escaped) }, 'database ' + other)]);
  return h('p', { role: 'alert' }, `This key does not exist in database ${db}`, links, '.');
}

export async function key(name, database, form) {
  if (!name) return keys();
  const request = { name, db: Number(database) || 0, escaped: form === 'escaped' };
  // A refused request is not repeated, because each one is recorded in the audit log.
  const found = view.refusal ?? await ask('/v1/key?' + new URLSearchParams(request)).catch(error => error);
  if (found.status === 403) view.refusal = found;
  const about = found instanceof Error ? h('p', { class: 'error', role: 'alert' }, said(first(found.message)))
    : found.exists ? facts(found, request.db) : missing(request, found.exists_in);
  return [h('p', {}, h('a', { href: searchLink() }, '← Keys')), card(code(name), about), found.exists && valueCard(request)];
}
