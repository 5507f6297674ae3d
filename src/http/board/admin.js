// Login, actions, users and the audit log. The node checks all permissions; this only hides buttons.
import { ask, bytes, card, clock, draw, first, h, loadOverview, none, patch, plural, row, said, span, table, td, th } from './board.js';
import { nodeLink, nodeName } from './hosts.js';

const dialog = document.querySelector('dialog'), account = document.getElementById('account');
let allowed = [], loginError = '';

export const may = feature => allowed.includes(feature);
const button = (text, onclick, title) => h('button', { type: 'button', onclick, title }, text);
const field = (label, props) => h('input', { 'aria-label': label, placeholder: label, required: true, autocomplete: 'off', ...props });
const heads = (...names) => names.map(name => th('', name));
const form = (submit, ...kids) => h('form', { onsubmit: event => {
  event.preventDefault();
  submit(Object.fromEntries(new FormData(event.target)));
} }, kids);

export async function refreshSession() {
  const session = await ask('/v1/session').catch(error => {
    if (error.status === 401) showSession({ allowed: [] });
    throw error;
  });
  showSession(session);
}

// The user's name in the header, and the links to the pages that it may open.
function showSession(session) {
  allowed = session.allowed;
  for (const link of document.querySelectorAll('[data-needs]')) link.hidden = !link.dataset.needs.split(' ').some(may);
  const logOut = () => ask('/v1/logout', {}).then(() => location.reload());
  patch(account, h('p', {}, session.logged_in ? [said(session.user), ' ', button('Log out', logOut)] : h('a', { href: '#/login' }, 'Log in')));
}

export function login(error) {
  const submit = fields => ask('/v1/login', fields).then(() => {
    if (location.hash === '#/login') location.hash = '';
    location.reload();
  }, failure => { loginError = failure.message; draw(); });
  return [card('Log in', form(submit, field('user (optional)', { name: 'user', required: false, autocomplete: 'username' }),
    field('password or token', { name: 'password', type: 'password', required: false, autocomplete: 'current-password' }), h('button', {}, 'Log in')),
  h('p', { class: 'hint', role: 'alert' }, first(loginError || (error?.status === 403 ? error.message : ''))))];
}

function showDialog(title, text, ...kids) {
  dialog.replaceChildren(h('h2', {}, title), h('p', {}, text), ...kids.filter(Boolean), button('Close', () => dialog.close()));
  if (!dialog.open) dialog.showModal();
}

// Shows an action's plan, and performs the action when the user accepts it.
async function showPlan(request) {
  const verb = first(request.action), title = request.force ? verb + ' by force' : verb;
  const failed = retry => ({ message }) => showDialog(title, said(first(message)),
    message.includes('FORCE') ? button('Plan with force', () => showPlan({ ...request, force: true })) : retry && button('Review the plan', () => showPlan(request)));
  const plan = await ask('/v1/plan', request).catch(failed(false));
  if (!plan) return;
  const perform = ({ confirm }) => {
    showDialog(title, 'Working …');
    ask('/v1/actions', { ...request, revision: plan.revision, confirm }).then(result => showDialog(title, first(result.message)), failed(true));
  };
  const cost = [plural(plan.groups ?? 0, 'group', 'groups'), plan.bytes && `about ${bytes(plan.bytes)} to copy`, plan.seconds && 'at least ' + span(plan.seconds)];
  showDialog(title, said(first(plan.summary) + '.'), plan.groups && h('p', {}, h('b', {}, cost.filter(Boolean).join(', '))),
    form(perform, plan.confirm && field(`type "${plan.confirm}" to confirm`, { name: 'confirm', pattern: plan.confirm }), h('button', {}, title)));
}

// The title makes the buttons of different rows unequal, so that `patch` replaces their handlers.
const actionButton = (request, subject) => may(request.action) && [button(first(request.action), () => showPlan(request), `${request.action} ${subject}`), ' '];
export const killCell = ({ node, id, address }) => may('kill') && td('', actionButton({ action: 'kill', node, id, address }, `client ${id} at ${address}`));
export const killHead = () => may('kill') && th('', 'action');

const ACTIONS_BY_STATE = { down: 'forget failover undrain remove', draining: 'undrain remove snapshot', leaving: 'undrain forget snapshot' };
export async function actions() {
  const { cluster, nodes } = await loadOverview();
  const offered = state => (cluster ? ACTIONS_BY_STATE[state] ?? 'drain remove failover snapshot' : 'snapshot').split(' ');
  const cells = ({ id, state, copies }) => row(td('host', nodeLink(id)), td('', state), td('', copies),
    td('long', offered(state).map(action => actionButton({ action, node: id }, 'node ' + id))));
  return [card('Nodes', table(heads('node', 'state', 'groups', 'actions'), nodes.map(cells))),
    cluster && may('move') ? card('Move slots', form(({ slots, node }) => showPlan({ action: 'move', slots, node: Number(node) }),
      field('slots, such as 0-31', { name: 'slots' }), h('select', { name: 'node', 'aria-label': 'new primary' }, nodes.map(({ id }) => h('option', { value: id }, 'to ' + nodeName(id)))),
      h('button', {}, 'Move'))) : null, none('Each action shows its plan first.' + (cluster ? ' Remove only empties a node. Forget takes an empty or dead node out of the cluster.' : ''))];
}

export async function users() {
  const password = ({ digest, last_used_ms: ms }) => h('p', {}, h('code', {}, `#${digest}…`), ms ? ` ${span(Math.max(Date.now() - ms, 0) / 1000)} ago` : ' not used');
  const cells = user => row(td('', said(user.name)), td('long', h('code', {}, said(user.rules))), td('', user.passwords.map(password)));
  return [card('Users', table(heads('user', 'rules', 'password, last use'), (await ask('/v1/users')).map(cells))),
    none('A node forgets when passwords were used when it restarts.')];
}

export async function audit() {
  const cells = entry => row(td('', clock(entry.at_ms)), td('', entry.node || '–'), td('', said(entry.user)), td('', entry.address), td('', entry.via),
    td('long', h('code', {}, said(`${entry.command} ${entry.object ?? ''}`)), entry.count > 1 && ` × ${entry.count}`,
      h('span', { class: 'quiet' }, ' – ', said(entry.outcome))));
  return may('audit') && card('Audit log', table(heads('time', 'node', 'user', 'address', 'via', 'command and outcome'), (await ask('/v1/audit')).map(cells)));
}
