// The Insight page: what fills the memory of each database, and whether more memory would help.
import { may } from './admin.js';
import { ask, badge, bar, bytes, card, draw, h, none, percent, row, said, short, span, svg, table, td, th, view } from './board.js';
import { indexMemoryCard } from './indexes.js';
import { escapedKeyLink, typeName } from './keys.js';

// Every request queries all nodes, so a report is reused for this long unless a scan is running.
const REPORT_AGE_MS_MAX = 5000;
const PREFIXES_SHOWN = 15;
const SCALE_NAMES = { 0.5: 'half', 1: 'now', 2: 'twice', 4: 'four times' };
const MISSING_REASONS = { down: 'is down', no_reply: 'did not reply', disabled: 'has insight.enabled turned off' };
const CHART = { width: 480, height: 212, top: 22, barWidth: 72, barHeight: 148 };

const share = (part, whole) => whole ? part / whole : 0;
const ratio = value => value === null ? '–' : percent(value);

function changeView(change) {
  Object.assign(view, change);
  draw();
}

function toggle(text, isPressed, onclick) {
  return h('button', { type: 'button', 'aria-pressed': String(isPressed), onclick }, text);
}

async function loadReport() {
  if (!view.report || view.report.scanning || performance.now() - view.loadedAt > REPORT_AGE_MS_MAX) {
    const report = await ask('/v1/insight');
    Object.assign(view, { report, loadedAt: performance.now() });
  }
  return view.report;
}

function scanNow() {
  ask('/v1/insight', {}).then(
    report => changeView({ report, loadedAt: performance.now(), scanError: null }),
    error => changeView({ scanError: error.message }));
}

function toolbar({ databases, age_ms: ageMs, scanning }, selected) {
  const tab = ({ db }) => toggle('Database ' + db, db === selected?.db, () => { location.hash = '#/insight/' + db; });
  const age = ageMs === null
    ? 'The first scan has not finished, so keys and memory are incomplete.'
    : `Keys were scanned ${span(ageMs / 1000)} ago.`;
  return h('div', { class: 'toolbar' }, databases.map(tab),
    h('p', { class: 'quiet' }, scanning && [badge('notice', 'scanning'), ' '], age),
    may('scan') && h('button', { type: 'button', onclick: scanNow }, 'Scan now'));
}

function warnings({ missing, enabled }) {
  const lines = missing.filter(({ reason }) => enabled || reason !== 'disabled')
    .map(({ node, reason }) => `Node ${node} ${MISSING_REASONS[reason] ?? reason}, so these figures may be incomplete.`);
  if (view.scanError) lines.push('The scan did not start: ' + view.scanError);
  return lines.length > 0 && h('section', { class: 'banner attention' }, lines.map(text => h('p', {}, text)));
}

// One column for each memory size. The filled part is the hits, and the rest is the misses.
function hitRatioChart(points) {
  const { width, height, top, barWidth, barHeight } = CHART, bottom = top + barHeight;
  const estimate = point => point.hit_ratio === null ? 'warming up' : percent(point.hit_ratio);
  const column = (point, index) => {
    const x = width * (index + 0.5) / points.length;
    const label = (kind, y, text) => svg('text', { class: kind, x, y }, text);
    const box = (kind, size) => svg('rect', { class: kind, x: x - barWidth / 2, y: bottom - size, width: barWidth, height: size });
    return svg('g', { class: point.scale === 1 && 'current' },
      point.hit_ratio === null ? box('pending', barHeight) : [box('misses', barHeight), box('hits', barHeight * point.hit_ratio)],
      label(point.hit_ratio === null ? 'quiet' : 'estimate', top - 7, estimate(point)),
      label(null, bottom + 18, bytes(point.memory_bytes)),
      label('quiet', bottom + 35, SCALE_NAMES[point.scale]));
  };
  const description = points.map(point => `${bytes(point.memory_bytes)}: ${estimate(point)}`).join(', ');
  return svg('svg', { class: 'curve', viewBox: `0 0 ${width} ${height}`, role: 'img', 'aria-label': 'Estimated hit ratio. ' + description },
    points.map(column));
}

// After a restart or failover, the figures cover less than the selected period.
function coveredPeriod({ covered_s: longest, covered_by_all_s: shortest }) {
  if (longest === null) return '';
  return ` over the last ${span(longest)}` + (shortest + 60 < longest ? ` (${span(shortest)} on some nodes)` : '');
}

function hitRatioCard(database) {
  const curve = view.day && database.day_curve ? database.day_curve : database.curve;
  const period = (text, day) => toggle(text, Boolean(view.day) === day, () => changeView({ day }));
  return card('Hit ratio by memory size', h('p', { class: 'advice' }, database.advice.replaceAll(' %', '\u00a0%')), curve && [
    curve.hit_ratio === null ? h('p', { class: 'empty quiet' }, 'The chart appears once there are enough reads.') : hitRatioChart(curve.points),
    h('div', { class: 'toolbar' }, database.day_curve && [period('Last hour', false), period('Last day', true)],
      h('p', { class: 'quiet' }, !curve.reliable && [badge('notice', 'uncertain'), ' '], `Measured${coveredPeriod(curve)}: ${ratio(curve.hit_ratio)}`))]);
}

function memoryCard(report, database) {
  const facts = list => h('dl', { class: 'totals' }, list.map(([name, value]) => h('div', {}, h('dt', {}, name), h('dd', {}, value))));
  // Until every node has finished a scan, the sums are too low.
  const scanned = text => report.age_ms === null ? '–' : text, indexBytes = report.other_memory.search_bytes;
  return card('Database ' + database.db,
    facts([['Keys', scanned(short(database.keys))], ['Memory', scanned(bytes(database.bytes))],
      ['Memory without a TTL', scanned(percent(share(database.no_ttl_bytes, database.bytes)))]]),
    none(`All databases: ${bytes(report.replica_bytes)} more for replicas, ${indexBytes ? bytes(indexBytes) + ' for search indexes, ' : ''}` +
      `${bytes(Math.max(report.overhead_bytes - indexBytes, 0))} for overhead.` +
      (report.compression_saved_bytes ? ` These sizes are before compression, which saves ${bytes(report.compression_saved_bytes)}.` : '')));
}

function largestKeysCard({ db, largest }) {
  const name = key => escapedKeyLink({ key: key.replace(/…$/, ''), truncated: key.endsWith('…') }, db);
  const cells = item => row(td('long', name(item.key)), td('', typeName(item.type)), td('wide', item.has_ttl ? 'yes' : 'no'), td('number', bytes(item.bytes)));
  return card('Largest keys', largest.length
    ? h('div', { class: 'limited' }, table([th('', 'key'), th('', 'type'), th('wide', 'TTL'), th('number', 'memory')], largest.map(cells)))
    : none('No keys to show.'));
}

function prefixColumns(database) {
  const isScanned = view.report.age_ms !== null;
  const rate = (name, field, kind = 'number wide') => ({ name, kind, value: prefix => prefix[field], format: short });
  return [
    { ...rate('keys', 'keys', 'number'), format: count => isScanned ? short(count) : '–' },
    { name: 'memory', kind: 'gap', value: prefix => prefix.bytes, format: size => isScanned ? [bar(share(size, database.bytes)), bytes(size)] : '–' },
    { name: 'no TTL', kind: 'number wide', value: prefix => prefix.bytes ? prefix.no_ttl_bytes / prefix.bytes : null, format: ratio },
    rate('reads/s', 'reads_per_s'),
    { name: 'hit ratio', kind: 'number', value: prefix => prefix.hit_ratio, format: ratio },
    rate('writes/s', 'writes_per_s'),
    rate('evictions/s', 'evictions_per_s'),
    rate('expirations/s', 'expirations_per_s'),
  ];
}

function prefixesCard(database, isRestricted) {
  if (!database.prefixes.length) return card('Key prefixes', none('No keys or traffic yet.'));
  const columns = prefixColumns(database), order = columns.find(({ name }) => name === (view.order ?? 'memory'));
  const sorted = [...database.prefixes].sort((a, b) => (order.value(b) ?? -1) - (order.value(a) ?? -1));
  const shown = view.all ? sorted : sorted.slice(0, PREFIXES_SHOWN);
  const head = column => h('th', { class: column.kind, scope: 'col', 'aria-sort': column === order && 'descending' },
    h('button', { type: 'button', onclick: () => changeView({ order: column.name }) }, column.name));
  const example = ({ prefix, example: key }) => key && key !== prefix && h('div', { class: 'quiet' }, 'such as ', h('code', {}, said(key)));
  const cells = prefix => row(td('prefix', h('code', {}, said(prefix.prefix)), example(prefix)),
    columns.map(({ kind, value, format }) => td(kind, format(value(prefix)))));
  return card('Key prefixes', table([th('', 'prefix'), columns.map(head)], shown.map(cells)),
    h('p', { class: 'hint quiet' },
      shown.length < sorted.length && [h('button', { type: 'button', onclick: () => changeView({ all: true }) }, `Show all ${sorted.length}`), ' '],
      'Rates are sampled, and a hit ratio appears once there are enough samples.',
      isRestricted && ' Keys that you may not read are counted in (hidden).'));
}

export async function insight(number) {
  // A refused request is not repeated, because each one is recorded in the audit log.
  const report = !view.isRefused && await loadReport().catch(error => {
    if (error.status !== 403) throw error;
    view.isRefused = true;
  });
  if (!report) return [card('Insight', none('This page requires the permission +crabcache|insight.'))];
  if (!report.enabled) return [warnings(report), card('Insight', none('Insight is turned off. Set insight.enabled = true to see what fills the memory.'))];
  const database = number
    ? report.databases.find(({ db }) => db === Number(number))
    : report.databases.find(({ keys }) => keys > 0) ?? report.databases[0];
  return [toolbar(report, database), warnings(report), database
    ? [h('div', { class: 'two' }, hitRatioCard(database), h('div', { class: 'stack' }, memoryCard(report, database), largestKeysCard(database))),
      await indexMemoryCard(database.db), prefixesCard(database, report.restricted)]
    : card('Insight', none(report.missing.length
      ? 'No keys were found on the nodes that replied.'
      : 'No keys have been found yet. Prefixes and the largest keys appear after the next scan.'))];
}
