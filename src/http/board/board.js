// The dashboard of a node. Asks only this node, every two seconds, and not while the page is
// hidden. Everything it shows is set as text: names and values of users are never markup.
import * as admin from './admin.js';
import { heatmap } from './heatmap.js';
import { loadHistories } from './history.js';
import { member, nodeLink, nodeName, withHosts } from './hosts.js';
import { indexes } from './indexes.js';
import { insight } from './insight.js';
import { key } from './key.js';
import { keys } from './keys.js';
import { metrics, nodeCharts } from './metrics.js';
import { findingSince, outageBanner, outagePage, stepsCard } from './outage.js';
import { playbook } from './playbook.js';
export { ask, badge, bar, bytes, card, clock, draw, first, h, none, patch, percent, plural, row, said, short, span, svg, table, td, th, view };
export { book, last, loadOverview, micros, title, told };
const PERIOD = 2000, STALE_MS = 10000, POINTS = 60, COMMANDS_SHOWN = 20;
// A cluster with more than ROWS_MAX nodes has ROWS_FEW rows, the worst first, and a badge for each other node.
const ROWS_MAX = 30, ROWS_FEW = 12;
const main = document.getElementById('main'), asked = document.getElementById('asked');
let last = null, heard = 0, round = 0, view = {};

// Elements. Strings become text.
function make(space, tag, props, kids) {
  const node = space ? document.createElementNS(space, tag) : document.createElement(tag);
  for (const [name, value] of Object.entries(props ?? {})) {
    if (value === null || value === undefined || value === false) continue;
    if (name === 'width%') node.style.width = value + '%';
    else if (name.startsWith('on')) node[name] = value;
    else node.setAttribute(name, value === true ? '' : value);
  }
  append(node, kids);
  return node;
}
function append(node, kid) {
  if (Array.isArray(kid)) for (const one of kid) append(node, one);
  else if (kid !== null && kid !== undefined && kid !== false) node.append(kid);
}
const h = (tag, props, ...kids) => make(null, tag, props, kids);
const svg = (tag, props, ...kids) => make('http://www.w3.org/2000/svg', tag, props, kids);

// Makes `old` like `now` and keeps what is the same, with its focus, selection and scroll position.
function patch(old, now) {
  let before = old.firstChild, after = now.firstChild;
  while (before || after) {
    const was = before, node = after;
    before = was?.nextSibling;
    after = node?.nextSibling;
    if (!node) was.remove();
    else if (!was) old.append(node);
    else if (was.nodeName !== node.nodeName) was.replaceWith(node);
    else if (was.nodeType === 3) { if (was.data !== node.data) was.data = node.data; }
    else if (was.nodeName !== 'TD' || !was.isEqualNode(node)) {
      for (const name of was.getAttributeNames()) if (!node.hasAttribute(name)) was.removeAttribute(name);
      for (const name of node.getAttributeNames()) {
        const value = node.getAttribute(name);
        if (name === 'style') was.style.width = node.style.width;
        else if (was.getAttribute(name) !== value) was.setAttribute(name, value);
      }
      for (const on of ['onclick', 'onsubmit']) if (was[on] || node[on]) was[on] = node[on];
      patch(was, node);
    }
  }
}
function show(...kids) { patch(main, h('main', {}, ...kids)); }

// Numbers for people.
const WHOLE = new Intl.NumberFormat('en');
function short(n) {
  for (const [size, unit] of [[1e9, ' G'], [1e6, ' M'], [1e4, ' k']]) {
    if (n >= size) { const v = n / (size === 1e4 ? 1e3 : size); return v.toFixed(v < 100 ? 1 : 0) + unit; }
  }
  return n >= 100 || Number.isInteger(n) ? WHOLE.format(Math.round(n)) : n.toFixed(1);
}
function bytes(n) {
  for (const [size, unit] of [[2 ** 40, 'TiB'], [2 ** 30, 'GiB'], [2 ** 20, 'MiB'], [2 ** 10, 'KiB']]) {
    if (n >= size) return (n / size).toFixed(n / size < 100 ? 1 : 0) + ' ' + unit;
  }
  return Math.round(n) + ' B';
}
function micros(us) {
  if (us >= 1e6) return (us / 1e6).toFixed(1) + ' s';
  if (us >= 1e3) return (us / 1e3).toFixed(us < 1e5 ? 1 : 0) + ' ms';
  return us.toFixed(us < 10 ? 1 : 0) + ' µs';
}
function span(s) {
  if (s < 120) return Math.round(s) + ' s';
  if (s < 7200) return Math.round(s / 60) + ' min';
  return s < 172800 ? Math.round(s / 3600) + ' h' : Math.round(s / 86400) + ' days';
}
const percent = part => (part * 100).toFixed(!Number.isInteger(part) && (part > 0.995 || part < 0.1) ? 1 : 0) + ' %';
const duration = us => us ? micros(us) : '–';
const clock = ms => new Date(ms).toLocaleTimeString('en-GB');
const end = list => list.length ? list[list.length - 1] : 0;
const plural = (n, one, many) => `${short(n)} ${n === 1 ? one : many}`;

// A line of ten minutes that begins at 0 and ends now.
function line(values, what, most = 0) {
  const top = Math.max(most, ...values, 1e-9), from = POINTS - values.length;
  const at = values.map((v, i) => `${Math.round((from + i) * 1000 / (POINTS - 1))} ${Math.round(240 - 230 * v / top)}`);
  if (at.length === 1) at.unshift(`990 ${at[0].split(' ')[1]}`);
  const path = at.length ? 'M' + at.join('L') : '';
  const start = at.length ? at[0].split(' ')[0] : 0;
  return svg('svg', { class: 'line', viewBox: '0 0 1000 240', preserveAspectRatio: 'none', role: 'img', 'aria-label': what },
    svg('path', { class: 'ground', d: 'M0 240H1000' }),
    svg('path', { class: 'area', d: path && `${path}L1000 240L${start} 240Z` }),
    svg('path', { class: 'stroke', d: path }));
}
const SIGN = { bad: '▲', attention: '▲', notice: '⟳', well: '✔' };
const LEVEL_LABEL = { bad: 'critical', attention: 'warning', notice: 'info' };
const badge = (level, text) => h('span', { class: 'badge ' + level }, `${SIGN[level] ?? ''} ${text}`);
const bar = (part, isWarning) => h('span', { class: isWarning ? 'bar attention' : 'bar' }, h('i', { 'width%': Math.min(part * 100, 100) }));
const first = text => text.charAt(0).toUpperCase() + text.slice(1);
// Titles of the node that is asked do not name it.
const title = ({ title, node }) => first(withHosts(!node && last?.asked ? title.replace(/^the node\b/, 'node ' + last.asked) : title));
const row = (...cells) => h('tr', {}, ...cells);
const td = (kind, ...kids) => h('td', { class: kind }, ...kids);
const th = (kind, text) => h('th', { class: kind, scope: 'col' }, text);
const card = (title, ...kids) => h('section', { class: 'card' }, h('h2', {}, title), ...kids);
const table = (heads, rows) => h('div', { class: 'scroll' }, h('table', {}, h('thead', {}, row(...heads)), h('tbody', {}, ...rows)));

function pairing({ role, is_paired, lag_ms }) {
  const lag = `${(lag_ms / 1000).toFixed(2)} s behind`;
  if (role === 'superseded' || !is_paired) return 'read-only';
  return role === 'standby' ? `read-only standby, ${lag}` : `${role}, with a standby ${lag}`;
}

function banner(data) {
  const [worst, ...rest] = data.findings, count = data.nodes.length;
  const about = [data.cluster ? plural(count, 'node', 'nodes') : 'standalone node'];
  if (count > 1) about.push(`replication factor ${data.copies}`);
  if (data.sync) about.push(`synchronous: ${data.sync_databases.length > 16 ? 'all databases' : 'database ' + data.sync_databases.join(', ')}`,
    `${data.sync.in_sync_min} of ${data.sync.replication_factor} copies in sync`, `commit lag ${data.sync.commit_lag_ms} ms`);
  if (data.standby) about.push(pairing(data.standby));
  const calm = data.state === 'well', more = calm ? data.findings : rest;
  return h('section', { class: 'banner ' + data.state },
    h('h1', {}, calm ? '✔ Healthy' : SIGN[data.state] + ' ' + title(worst)),
    !calm && (worst.detail || worst.since_ms) ? h('p', {}, first(worst.detail || ''), worst.detail && ' · ',
      findingSince(worst), ' · ', book(worst)) : null,
    h('p', { class: 'quiet' }, first(about.join(', ') + '.')),
    more.length ? h('ul', {}, ...more.map(told)) : null);
}
const told = finding => h('li', {}, badge(finding.level, LEVEL_LABEL[finding.level]), ' ', title(finding),
  finding.detail && h('span', { class: 'quiet' }, ' – ' + finding.detail), finding.code === 'node_down' && [' ', findingSince(finding)], ' · ', book(finding));
const book = finding => h('a', { href: '#/playbook/' + encodeURIComponent(finding.code) + (finding.node ? '/' + finding.node : '') }, 'playbook');

function tile(name, value, values, most, note) {
  return h('section', { class: 'card tile' }, h('p', { class: 'name' }, h('a', { href: '#/metrics' }, name)),
    h('p', { class: 'value' }, value, note && h('small', {}, ' ' + note)), line(values, name + ', last ten minutes', most));
}
function tiles({ total, nodes }) {
  let known = 0;
  // Without reads the line goes on as before.
  const ratio = total.hits.map((hits, i) => known = hits + total.misses[i] > 0 ? hits / (hits + total.misses[i]) : known);
  const reads = end(total.hits) + end(total.misses);
  return h('div', { class: 'tiles' },
    tile('Operations per second', short(end(total.ops)), total.ops),
    tile('p99 latency', duration(end(total.client_p99_us)), total.client_p99_us, 0,
      nodes.some(node => node.known && node.client_p99_us === null) && 'on some nodes'),
    tile('Hit ratio', reads ? percent(end(ratio)) : '–', ratio, 1),
    tile(nodes.length > 1 ? 'Memory usage (max)' : 'Memory usage', total.memory.length ? end(total.memory).toFixed(0) + ' %' : 'no limit', total.memory, 100),
    tile('Clients', short(Math.round(end(total.clients))), total.clients));
}

function state(node, findings) {
  const own = findings.find(one => one.node === node.id || (!node.id && one.level !== 'notice' && !one.node));
  if (node.state === 'down') return ['bad', 'down'];
  if (own) return [own.level, own.title.replace(/^(the )?node( \d+)? /, '')];
  if (node.state !== 'up') return ['notice', node.state];
  return node.known ? ['well', 'healthy'] : ['attention', 'no metrics'];
}
const RANK = { bad: 0, attention: 1, notice: 2, well: 3 };
function nodes(data) {
  const all = data.nodes.map(node => [node, ...state(node, data.findings)]);
  all.sort((a, b) => RANK[a[1]] - RANK[b[1]] || a[0].id - b[0].id);
  const cluster = Boolean(data.cluster), zones = data.nodes.some(node => node.zone);
  const most = Math.max(...data.nodes.map(node => Math.max(...node.ops)), 1);
  const cells = ([node, level, text]) => {
    const part = node.memory_max ? node.memory / node.memory_max : 0;
    const known = (kind, ...kids) => td(kind, ...(node.known ? kids : ['–']));
    return row(
      td('host', nodeLink(node.id), zones && h('span', { class: 'quiet wide' }, ' ' + node.zone)),
      td('state', badge(level, text)),
      known('wide', node.version),
      known('number wide', short(end(node.ops))),
      td('wide', node.known ? line(node.ops, 'operations, last ten minutes', most) : ''),
      known('number', duration(node.client_p99_us)),
      known('number wide', duration(node.p99_us)),
      known('gap', node.memory_max ? bar(part, part > 0.95 && level !== 'well') : null,
        node.memory_max ? (part * 100).toFixed(0) + ' %' : bytes(node.memory)),
      cluster && td('number wide', node.primaries),
      cluster && td('number wide', node.behind_ms === null ? '–' : node.behind_ms ? micros(node.behind_ms * 1000) : '0 ms'),
      known('number wide', short(Math.round(node.clients))));
  };
  const others = all.length > ROWS_MAX && !view.all ? all.splice(ROWS_FEW) : [];
  const small = ([{ id }, level, text]) => h('a', { href: '#/node/' + id, class: 'badge ' + level, title: `${nodeName(id)}: ${text}` }, `${SIGN[level]} ${id}`);
  return card(all.length > 1 ? 'Nodes' : 'Node', table([th('', 'node'), th('', 'state'), th('wide', 'version'), th('number wide', 'ops/s'), th('wide', '10 min'),
    th('number', 'p99 latency'), th('number wide', 'execution time (p99)'), th('gap', 'memory'), cluster && th('number wide', 'primary groups'),
    cluster && th('number wide', 'replication lag'), th('number wide', 'clients')], all.map(cells)),
    others.length > 0 && h('p', { class: 'others' }, others.map(small), h('button', { type: 'button', onclick: () => { view.all = true; draw(); } }, 'Show all in the table')));
}

/** @param {{hot_slots: string, cold_slots: string, from: number[], to: number[], reason: string, started_ms: ?number}[]} all */
function swaps(all) {
  return all.length > 0 && card('Load balancing', table(
    [th('', 'swap'), th('', 'slots'), th('', 'nodes'), th('wide', 'in exchange for'), th('', 'reason')],
    all.map(swap => row(td('', swap.started_ms ? clock(swap.started_ms) : 'advised'), td('', swap.hot_slots),
      td('', `${swap.from.join(', ')} → ${swap.to.join(', ')}`), td('wide', swap.cold_slots), td('long', swap.reason)))));
}

// Database 0, and the others that have keys, a quota or failed commands.
function databases(all, cluster, findings) {
  const isAffected = database => findings.some(finding => finding.databases?.includes(database));
  const link = id => h('a', { href: '#/node/' + id }, 'node ' + id);
  const placement = ({ database, primary, replicas }) => database === 0 ? h('td', { class: 'quiet wide', colspan: 2 }, 'spread over the nodes') : [
    td('wide', primary ? link(primary) : badge('bad', 'none')),
    td('wide', replicas.length ? replicas.map((id, i) => [i > 0 && ', ', link(id)]) : 'none')];
  const cells = one => {
    const { database, keys, bytes: used, max_bytes: max, policy, failures } = one, atLeast = one.partial && '≥ ';
    return row(td('', h('a', { href: '#/insight/' + database }, 'database ' + database), database === 16 && h('span', { class: 'quiet wide' }, ' (0 on the standalone port)')),
      td('number', atLeast, short(keys)), td('number', atLeast, bytes(used)),
      td('gap wide', max ? [bar(used / max, isAffected(database)), bytes(max)] : 'none'), td('wide', policy), cluster && placement(one),
      td('number', failures ? badge('bad', short(failures)) : 0));
  };
  const total = all.reduce((sum, one) => sum + one.keys, 0);
  return card(['Databases', h('span', { class: 'quiet' }, ` ${all.some(one => one.partial) ? '≥ ' : ''}${plural(total, 'key', 'keys')}`)],
    table([th('', 'database'), th('number', 'keys'), th('number', 'memory'), th('gap wide', 'quota'), th('wide', 'eviction policy'),
      cluster && [th('wide', 'primary'), th('wide', 'replicas')], th('number', 'failed, last minute')], all.map(cells)));
}

async function node(number) {
  const id = Number(number), known = (await loadOverview()).nodes.find(node => node.id === id);
  const data = known && (await loadHistories([id])).get(id);
  // An old reply, or the last report before an outage, does not describe the node as it is now.
  const isFresh = data?.log && last.at_ms - data.at_ms <= STALE_MS, isDown = known?.state === 'down';
  if (!isFresh || (isDown && !member(id)?.down?.running)) return outagePage(id, data);
  const { vitals } = data;
  const facts = [['Client address', vitals.address], ['Version', vitals.version], ['Uptime', span(vitals.uptime_s)],
    ['Keys', short(vitals.items)], ['Memory limit', vitals.memory_max ? `${bytes(vitals.memory_max)}, ${data.policy}` : 'none'],
    ['WAL', data.log.policy === 'none' ? 'disabled: data is in memory only' : `${data.log.policy}, ${data.log.state}`],
    ['Workers', `${data.workers[0]} of ${data.workers[1]} active`]];
  return [
    // A node with a full or stalled disk counts as down, but still replies.
    isDown && [outageBanner(known), stepsCard(id)],
    h('section', { class: 'banner ' + (vitals.findings[0]?.level ?? '') }, h('h1', {}, vitals.id ? first(nodeName(vitals.id)) : vitals.address),
      vitals.findings.length ? h('ul', {}, ...vitals.findings.map(told)) : h('p', { class: 'quiet' }, '✔ This node reports no problems.')),
    card('About', h('dl', {}, ...facts.flatMap(([name, value]) => [h('dt', {}, name), h('dd', {}, value)]))),
    await nodeCharts(id, data)];
}

// Text of users. What would be invisible or turn the text around is shown by its number.
const said = text => h('bdi', {}, text.replace(/[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/gu, char => `\\u{${char.codePointAt(0).toString(16)}}`));
const who = ({ name, address, node, user }, all) => [name && [said(name), ' '], h('span', { class: name ? 'address quiet' : 'address' }, address),
  all && user ? h('span', { class: 'quiet' }, ' as ', said(user)) : null,
  all && node ? h('span', { class: 'quiet' }, ' on node ' + node) : null];
const none = text => h('p', { class: 'quiet' }, text);
const stack = (...kids) => h('div', { class: 'stack' }, ...kids);
// Much of the load comes from one place.
const busy = (part, ...what) => part > 0.3 && h('p', { class: 'hint' }, ...what, ` ${percent(Math.min(part, 1))} of all commands. `, book({ code: 'busy' }));
// A name that was cut finds nothing.
const find = (key, db) => /…$|\ufffd/.test(key) ? h('code', {}, said(key)) : h('a', { href: '#/key/' + encodeURIComponent(key) + (db ? '/' + db : '') }, h('code', {}, said(key)));
const hotKeys = (data, most) => card('Hot keys', data.hot.length && data.samples > 50
  ? [table([th('', 'key'), th('number', 'share of commands')], data.hot.slice(0, most).map(([key, share]) => row(td('long', find(key)), td('number', percent(share))))), busy(data.hot[0]?.[1], h('code', {}, said(data.hot[0]?.[0] ?? '')), ' receives')]
  : none(data.samples > 50 ? 'No hot keys: no key stands out in the sampled commands.' : 'Not enough samples yet: one command in 64 is sampled.'));
// Slow commands of the same kind and client are one line, and those that took most time come first.
function kinds(slow) {
  const all = new Map();
  for (const one of slow) {
    // Searches differ by their index, and scripts by their name or beginning.
    const words = /^(ft\.|eval|fcall)/i.test(one.command) ? 2 : 1;
    const name = `${one.command.split(' ', words)} ${one.node} ${one.user} ${one.name || one.address}`, kind = all.get(name);
    if (!kind) all.set(name, { ...one, times: 1, sum: one.micros });
    else {
      if (one.micros > kind.micros) Object.assign(kind, { micros: one.micros, command: one.command });
      kind.times += 1;
      kind.sum += one.micros;
    }
  }
  return [...all.values()].sort((a, b) => b.sum - a.sum);
}
// The node that executes a forwarded command does not know its client.
const slowClient = slow => slow.name === 'forwarded' && slow.address.endsWith(':0') ? `forwarded to node ${slow.node}, client not reported` : who(slow, true);
const slowOnes = (data, most) => card('Slow commands', data.slow.length
  ? table([th('wide', 'last seen'), th('number', 'count'), th('number', 'max'), th('', 'command and client')], kinds(data.slow).slice(0, most).map(slow => row(
    td('wide', clock(slow.at_s * 1000)), td('number', slow.times), td('number', micros(slow.micros)), td('long', h('code', {}, said(slow.command)), h('br'), h('span', { class: 'quiet' }, slowClient(slow))))))
  : none('No command took longer than slowlog.threshold.'));

async function traffic() {
  const [data] = await Promise.all([ask('/v1/traffic'), last ?? loadOverview()]);
  const commands = Object.entries(data.rates.commands).sort((a, b) => b[1][1] - a[1][1]);
  const errors = Object.entries(data.rates.errors).sort((a, b) => b[1] - a[1]);
  const sum = list => [0, 1].map(i => list.reduce((total, [, rates]) => total + rates[i], 0));
  const cells = (name, [calls, busy]) => [td('command', name), td('number', short(calls)), td('number', micros(busy * 1e6 / calls)), td('number', busy.toFixed(2))];
  const rest = commands.slice(COMMANDS_SHOWN);
  return [h('div', { class: 'two' }, stack(
    card('Commands', commands.length ? table([th('', 'command'), th('number', 'ops/s'), th('number', 'avg execution time'), th('number', 'CPU cores')], [
      commands.slice(0, COMMANDS_SHOWN).map(([name, rates]) => row(cells(h('code', {}, name.replace('|', ' ')), rates))),
      rest.length > 0 && row(cells(`${rest.length} more`, sum(rest))), h('tr', { class: 'total' }, cells('Total', sum(commands)))]) : none('No recent commands.')),
    card('Errors', errors.length ? table([th('', 'code'), th('number', 'errors/s')], errors.map(([code, rate]) => row(td('', h('code', {}, code)), td('number', short(rate)))))
      : none('No recent errors.')),
    heatmap(data)), stack(hotKeys(data, 12), slowOnes(data, 12)))];
}

// However few of these a client sends, all others wait for them.
function keysHint(clients) {
  const reader = clients.find(client => client.command === 'keys' && client.idle_s < 10);
  return reader && h('p', { class: 'hint' }, ...who(reader), ' sends KEYS, which reads every key. ', book({ code: 'busy' }));
}
const topClients = (data, ops, most) => card('Top clients', data[0]?.ops ? [table([th('', 'client'), th('number', 'ops/s'), th('number', 'share')],
  data.filter(client => client.ops).slice(0, most).map(client => row(td('long', who(client, true)), td('number', short(client.ops)), td('number', percent(Math.min(client.ops / Math.max(ops, 1), 1)))))),
  data.length > 3 && busy(data[0].ops / Math.max(ops, 1), ...who(data[0]), ' sends'),
  keysHint(data)] : none('No active clients.'));
async function clients() {
  const data = await ask('/v1/clients');
  return [card('Top clients', data.length ? [keysHint(data), table([th('', 'client'), th('wide', 'user'), th('wide', 'node'), th('number', 'ops/s'), th('', 'last command'),
    th('number wide', 'output buffer'), th('number wide', 'age'), th('number wide', 'idle'), admin.killHead()], data.map(client => row(
    td('long', who(client), client.library && h('span', { class: 'quiet wide' }, ' ', said(client.library)),
      client.unread > 0 && h('span', { class: 'narrow' }, ` ${bytes(client.unread)} unread`)), td('wide', said(client.user || '–')), td('wide', client.node || '–'),
    td('number', short(client.ops)), td('command', h('code', {}, client.command.replace('|', ' ') || '–')),
    td('number wide', client.unread ? bytes(client.unread) : '–'), td('number wide', span(client.age_s)), td('number wide', span(client.idle_s)), admin.killCell(client))))]
    : none('No clients are connected.'))];
}

const happened = (events, most) => card('Events', events.length ? table([th('', 'time'), th('', 'severity'), th('', 'event')],
  events.slice(0, most).map(event => row(td('', clock(event.at_ms)), td('', event.begun ? badge(event.level, LEVEL_LABEL[event.level]) : badge('well', 'resolved')),
    td('long', title(event), event.begun && event.detail && h('span', { class: 'quiet' }, ' – ' + event.detail), event.begun && [' · ', book(event)])))) : none('No events since this node started.'));

const loadOverview = async () => last = await ask('/v1/vitals');

const PAGES = {
  '': async () => {
    const [data, busy, clients, events, pinned] = await Promise.all(['vitals', 'traffic', 'clients', 'events', 'databases?all=true'].map(part => ask('/v1/' + part)));
    last = data;
    // The two are measured at different times, and shares must not add up to more than all.
    const ops = Math.max(end(data.total.ops), clients.reduce((sum, client) => sum + client.ops, 0));
    return [banner(data), tiles(data), nodes(data), swaps(data.swaps ?? []), databases(pinned, Boolean(data.cluster), data.findings),
      h('div', { class: 'two' }, stack(hotKeys(busy, 5), topClients(clients, ops, 5)), stack(slowOnes(busy, 5), happened(events, 5)))];
  },
  node, metrics, traffic, insight, indexes, clients, keys, key, playbook,
  events: async () => { await (last ?? loadOverview()); return [happened(await ask('/v1/events'), 50), await admin.audit()]; },
  login: admin.login, actions: admin.actions, users: admin.users,
};

async function ask(path, body) {
  // A relative URL would inherit the page's user and password, which fetch rejects.
  const answer = await fetch(location.origin + path, { signal: AbortSignal.timeout(body ? 20000 : 5000), headers: { 'Crab-Request': 1 },
    ...body && { method: 'POST', body: JSON.stringify(body) } });
  const data = await answer.json();
  if (!answer.ok) throw Object.assign(new Error(data.error ?? answer.statusText), { status: answer.status });
  heard = Date.now();
  return data;
}

// The node does not answer: say so, and where the others are.
function lost(error) {
  if (error.status === 401 || error.status === 403) return show(admin.login(error));
  const others = (last?.nodes ?? []).filter(node => node.page && node.id !== last.asked);
  show(h('section', { class: 'banner bad' }, h('h1', {}, `▲ ${first(nodeName(last?.asked))} is not responding`),
    h('p', {}, heard ? `Last response at ${clock(heard)}. ` : '', String(error.message ?? error)),
    others.length ? h('p', {}, 'Other nodes: ', ...others.flatMap(node => [h('a', { href: node.page }, nodeName(node.id)), ' '])) : null));
}

async function draw() {
  const mine = ++round, [page, ...rest] = location.hash.replace(/^#\/?/, '').split('/').map(decodeURIComponent);
  for (const link of document.querySelectorAll('nav a')) {
    const is = link.getAttribute('href') === '#/' + (page === 'key' ? 'keys' : page);
    if (is) link.setAttribute('aria-current', 'page'); else link.removeAttribute('aria-current');
  }
  try {
    await admin.refreshSession();
    // A page that was left meanwhile must not put its arguments into the new page's state.
    if (mine !== round) return;
    const kids = await (PAGES[page] ?? PAGES[''])(...rest);
    if (mine !== round) return;
    show(...kids);
    asked.textContent = `${last?.asked ? 'as seen by node ' + last.asked + ', ' : ''}${clock(Date.now())}`;
  } catch (error) {
    if (mine === round) lost(error);
  }
}
async function loop() {
  if (!document.hidden) await draw();
  setTimeout(loop, PERIOD);
}
addEventListener('hashchange', () => { main.replaceChildren(); view = {}; draw(); });
document.addEventListener('visibilitychange', () => { if (!document.hidden) draw(); });
loop();
