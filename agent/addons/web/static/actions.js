// What people may order. Each order is confirmed in a dialog; the agent decides whether it is allowed.

import {h, show} from './dom.js';
import {t, word, number, apart, list, some} from './words.js';
import {ask, known, link, may, hurry, restarts, serves} from './cluster.js';
import {badge, button, copyable, recordTitle, said} from './parts.js';
import {picture, waiting} from './deploy.js';
import {changes, fates, protection} from './forecast.js';

const dialog = document.querySelector('dialog');
let step = 0; // an answer is shown only in the dialog that waits for it
let working = 0; // the last step that only waits for an answer
let live; // keeps the present step up to date

// redraw lets the open dialog follow the cluster.
export const redraw = () => dialog.open && live?.();

export const close = () => dialog.close();

// present fills the dialog. With confirm it has a button, and confirm gets the values of the fields.
export function present(title, content, confirm, label = title, dismiss = t(confirm ? 'cancel' : 'close')) {
  step++;
  live = null;
  function onsubmit(event) {
    event.preventDefault();
    confirm(Object.fromEntries(new FormData(event.target)));
  }
  show(dialog, h('form', {id: `step-${step}`, onsubmit},
    h('h2', {id: 'dialog-title', tabindex: -1}, title), content,
    h('div.row.end', confirm && h('button.main', label), button(dismiss, close))));
  if (!dialog.open) dialog.showModal();
  ([...dialog.querySelectorAll('input')].find(input => input.autofocus) ?? dialog.querySelector('h2')).focus();
}

dialog.addEventListener('close', () => dialog.open || show(dialog)); // a token must not stay in the page

// report returns what shows the result of an order. result gets the agent's answer, and returns the tone and the text
// of what is known now. It is asked with each news until the tone is ok or critical; main means that it is under way.
export const report = (title, result) => done => {
  const area = h('div.stack', {role: 'status'});
  present(title, area);
  live = () => {
    const [tone, text] = result(done);
    const ended = tone === 'ok' || tone === 'critical';
    show(area, h('p', badge(tone, t(`progress.${tone}`))), h('p', text), h('p.quiet', !(ended && text) && said(done.text))); // That tells how it began.
    if (ended) live = null;
  };
  live();
};

// order gives an order, and passes the answer to then. Without that, the answer has to mean that all is done. A refusal
// is shown even if the dialog was closed, and so are passwords, which come only once. again plans anew after a refusal.
// meanwhile stays in the dialog until the answer comes.
export async function order(title, request, then = report(title, () => ['ok']), again, meanwhile) {
  present(title, [meanwhile, h('p', {role: 'status'}, t('working'))]);
  const mine = working = step;
  try {
    const done = await ask('do', request);
    if (mine === step && dialog.open || done.app?.logins && link.session) await then(done);
  } catch (error) {
    const refused = error.status < 500;
    if (mine === step) present(title, h('div', {role: 'alert'}, h('p', h('strong', t(refused ? 'refused' : 'unanswered'))), error.status && h('p', said(error.message))),
      refused && again, t('deploy.again'), t('close'));
  }
  hurry();
}

// situation changes whenever a plan may have.
function situation() {
  const {master, standbys, problems, workloads} = known.status;
  const records = [...known.apps?.apps ?? [], ...known.apps?.namespaces ?? []];
  return JSON.stringify([master?.term, master?.state, standbys?.map(s => s.ready), problems.map(p => p.code), workloads?.running, known.job?.job?.state,
    known.members?.members.map(m => m.status), records.map(a => [a.state, a.board, a.copy_board])]);
}

const withdraw = (title, again) => present(title, h('p', {role: 'alert'}, t('plan.changed')), again, t('deploy.again'), t('close'));

// unlessOvertaken shows the result of an order that another device may have given a moment before.
export const unlessOvertaken = title => done => done.unchanged ? withdraw(title) : report(title, () => ['ok'])(done);

// withdrawIf takes the plan out of the dialog once it has changed. The next one is shown only on request, so that
// nobody confirms it unread.
function withdrawIf(hasChanged, title, again) {
  const mine = step;
  let seen = situation();
  live = async () => {
    const before = seen;
    seen = situation();
    if (seen !== before && await hasChanged() && mine === step && dialog.open) withdraw(title, again);
  };
}

// whileSame withdraws the present dialog as soon as read returns something else. It is for an order that names no subject.
export function whileSame(title, read) {
  const shown = JSON.stringify(read());
  live = () => JSON.stringify(read()) !== shown && withdraw(title);
}

const essence = ({plan, app, job, protection}) => JSON.stringify(plan ? [plan.possible, plan.from, plan.digest] : [(app ?? job ?? protection).digest, !(app ?? job)?.obstacles]);

// planned passes the plan of an order to then, which presents it, and a function that gives the order as planned.
export function planned(title, request, then, meanwhile) {
  const trial = {...request, dry_run: true};
  const again = () => planned(title, request, then);
  order(title, trial, plan => {
    then(plan, (more, next) => order(title, {...request, ...more}, next, again), again);
    const same = {...trial, digest: plan.app?.digest}; // With its digest a restore keeps the copy that it has shown.
    if (step !== working) withdrawIf(() => ask('do', same).then(now => essence(now) !== essence(plan), error => error.status < 500), title, again);
  }, undefined, meanwhile);
}

const reason = required => h('label', t('reason'), h('input', {name: 'why', maxlength: 200, autocomplete: 'off', required}));

const tones = {ok: 'ok', wrong: 'critical'};
export const findings = checks => h('ul.lines', checks.map(c => h('li', badge(tones[c.result] ?? 'warning', word('result', c.result)), ' ',
  said(`${c.check}: ${c.what}`), c.do && h('p.quiet', said(c.do)))));

// switched tells how far a switchover is. The old master, or a third host, may get the next term instead.
function switched({term, plan}) {
  const {master} = known.status;
  if (!serves() || master.term <= term) return ['main', t('switchover.running', plan)];
  return master.node === plan.to ? ['ok', t('switchover.done', plan)] : ['critical', t('switchover.failed', {...plan, ...master})];
}

function switchover(title, to) {
  planned(title, {verb: 'switchover', to}, ({plan}, give) => {
    const good = plan.checks.filter(c => c.result === 'ok');
    present(title, [
      h('p', t(plan.possible ? 'switchover.possible' : 'switchover.impossible', plan)),
      findings(plan.checks.filter(c => c.result !== 'ok')),
      h('details', h('summary', t('switchover.passed', {n: good.length})), findings(good)),
      plan.possible && reason(false),
    ], plan.possible && (({why}) => give({to: plan.to, why}, report(title, switched))), t('switchover.confirm', plan));
  });
}

function rehearse(title, to) {
  present(title, h('p', t('about.rehearse')), () => order(title, {verb: 'rehearse', to}, done =>
    present(title, h('ul.lines', (done.rehearsed ?? []).map(r => h('li',
      badge(r.ok ? 'ok' : 'critical', r.node), ' ',
      r.ok ? t(r.depth === 'database' ? 'rehearse.data' : 'rehearse.whole', {seconds: number(r.ready_seconds)}) : t('rehearse.failed'),
      h('p.quiet', said(r.error ?? r.why))))))));
}

function qrCode(rows) {
  const d = rows.flatMap((row, y) => row.map((dark, x) => dark ? `M${x} ${y}h1v1h-1z` : '')).join('');
  return h('svg.qr', {viewBox: `0 0 ${rows.length} ${rows.length}`, role: 'img', 'aria-label': t('invite.code')}, h('path', {d}));
}

function invite(title) {
  const ranks = ['server', 'guest'].map(name => h('label.row', h('input', {type: 'checkbox', name}), t(`invite.${name}`)));
  present(title, [h('p', t('about.invite')), ranks], ({guest, server}) =>
    order(title, {verb: 'token-create', token: {guest: Boolean(guest), server: Boolean(server)}}, async ({token}) =>
      present(title, [h('p', t('invite.type')), copyable(`sudo relevo join ${token}`), await ask('qr', token).then(qrCode, () => null)])));
}

const answers = node => Boolean(known.members?.members.some(m => m.node === node && m.status === 'alive'));

// dependants asks what depends on a host, and passes that to then, unless the dialog has moved on. What then presents
// is withdrawn if the host returns.
async function dependants(title, node, then) {
  present(title, h('p', {role: 'status'}, t('waiting')));
  const mine = step;
  const [list, records] = await Promise.all([known.status.workloads && ask('workloads').catch(() => null), ask('apps').catch(() => null)]);
  const workloads = list?.workloads?.filter(w => (w.hosts?.includes(node) || w.incident === node && w.state === 'down') && w.forecast.outcome !== 'continues') ?? [];
  const others = [...records?.apps ?? [], ...records?.namespaces ?? []].filter(a => [a.board, a.copy_board].includes(node) && !workloads.some(w => w.app === a.name));
  const unknown = known.status.term > 0 && (!list || Boolean(list.unknown || list.as_of));
  const plan = [unknown && h('p.note.warning', t('lost.unknown')), fates(workloads),
    others.map(a => h('p.quiet', t(a.board === node ? 'remove.app' : 'remove.copy', {node, name: recordTitle(a.name)})))];
  if (mine !== step || !dialog.open) return;
  then(plan, unknown || workloads.length > 0 || others.some(a => a.board === node));
  if (known.members && !answers(node)) withdrawIf(() => answers(node), title);
}

// remove recovers the services of the host first, if somebody vouches that it is off: one that is cut off looks the same.
function remove(title, to) {
  if (answers(to)) return present(title, [h('p', t('remove.alive', {node: to})), copyable('sudo relevo leave')]);
  function confirm({why, off}) {
    const finish = () => order(title, {verb: 'remove', to, why}, report(title, () => ['ok', t('remove.done', {node: to})]));
    return off ? order(title, {verb: 'lost', to, why}, finish) : finish();
  }
  dependants(title, to, (plan, hasServices) => present(title, [h('p', t('remove.lost', {node: to})), plan,
    hasServices && h('label.row.note.warning', h('input', {type: 'checkbox', name: 'off'}), t('remove.off', {node: to})), reason(false)], confirm, t('remove.confirm', {node: to})));
}

// recovered tells how far the services of a host are that was declared off.
function recovered(node) {
  const {term, workloads} = known.status;
  if (term > 0 && (!workloads || workloads.unknown)) return ['main', t('lost.unknown')];
  const down = workloads?.affected?.filter(w => w.incident === node && ['down', 'impaired'].includes(w.state)) ?? [];
  const returning = down.filter(w => !w.do || /declare-lost|leave-disk/.test(w.remedies)); // The status may be older than the order.
  const names = services => ({names: some(services.map(w => w.title))});
  return returning.length ? ['main', t('lost.running', names(returning))] : down.length ? ['warning', t('lost.left', names(down))] : ['ok', t('lost.done', {node})];
}

function lost(title, to) {
  dependants(title, to, plan => present(title, [h('p.note.warning', h('strong', t('lost.sure', {node: to}))), h('p', t('lost.then')), plan],
    () => order(title, {verb: 'lost', to}, report(title, () => recovered(to))), t('lost.confirm', {node: to})));
}

// failovers has the answers to whether a service starts from a copy by itself. The first leaves each as it is.
const failovers = {never: undefined, late: {auto_failover: true, failover_wait: '5m'}, soon: {auto_failover: true}};

// protect is for one service, or without `to` for all. The agent leaves out those whose plan has changed meanwhile.
// seconds is known once the question was answered, which then stays, and keeps the focus for the next arrow key.
function protect(title, to, gap, choice = 'never', seconds) {
  const request = {verb: 'workloads-protect', to, app: gap || failovers[choice] ? {...gap, ...failovers[choice]} : undefined};
  function question(least) {
    const option = name => h('label.row',
      h('input', {type: 'radio', name: 'failover', checked: name === choice, autofocus: name === choice && Boolean(seconds), oninput: () => protect(title, to, gap, name, least)}),
      t(`protect.${name}`, {seconds: least}));
    return h('div.stack', {role: 'radiogroup', 'aria-labelledby': 'protect-question'}, h('p', {id: 'protect-question'}, t('protect.question')), Object.keys(failovers).map(option));
  }
  planned(title, request, ({protection: plan}, give, again) => {
    const agreed = plan.services.filter(changes).map(s => s.title);
    const asks = failovers[choice] || plan.services.some(s => s.may_fail_over);
    function begun({protection: {services}}) {
      const missed = services.filter(s => agreed.includes(s.title) && !changes(s));
      return missed.length ? present(title, h('div.stack', {role: 'alert'}, protection({services: missed})), again, t('deploy.again'), t('close')) : close();
    }
    present(title, [asks && question(plan.least_wait_seconds), protection(plan), !gap && plan.services.some(s => s.backup_gap) && button(t('app.choose.accept_backup_gap'), () => protect(title, to, {accept_backup_gap: true}, choice))],
      agreed.length > 0 && (() => give({digest: plan.digest}, begun)), t('action.protect'));
  }, seconds && question(seconds));
}

// plain is for an order without a plan. It is done once it has been answered, and pending no longer holds.
const plain = (verb, field, pending) => title => present(title, [h('p', t(`about.${verb}`)), field?.()],
  ({why}) => order(title, {verb, why}, report(title, () => pending?.() ? ['main'] : ['ok', t(`done.${verb}`)])));

function acceptLosses(title) {
  const {affected = [], losses = []} = known.status.workloads ?? {};
  const others = affected.filter(w => w.lacks_writes && !losses.some(loss => loss.app === w.app));
  const names = [...new Set([...losses.map(loss => recordTitle(loss.app)), ...others.map(w => w.title)])];
  present(title, [names.length > 0 && h('p', h('strong', list(names.map(apart)))), h('p', t('about.accept-loss'))], () => order(title, {verb: 'accept-loss'}, unlessOvertaken(title)));
  whileSame(title, () => known.status.workloads?.losses?.map(loss => [loss.app, loss.host]));
}

// Lost writes may be pruned once they are acknowledged.
function acknowledge(title) {
  plain('acknowledge')(title);
  whileSame(title, () => known.status.problems.filter(p => p.code.startsWith('writes-lost')).map(p => [p.host, p.values]));
}

const backupTones = {running: 'main', good: 'ok', incomplete: 'warning'};

// backedUp returns a function that tells how far a requested backup is. Its host forgets the request when its agent
// restarts.
function backedUp() {
  let seen = false;
  return ({backup: asked}) => {
    const writer = known.status.backups?.find(w => w.node === asked.node);
    const request = writer?.request?.id === asked.id && writer?.request;
    seen ||= Boolean(request);
    if (!request) return !seen && writer && !writer.missing ? ['main', t('backup.running')] : ['off', t('backup.unknown')];
    return [backupTones[request.outcome] ?? 'critical', [word('backup', request.outcome), ' ', said(request.why)]];
  };
}

const backup = (about, applications) => (title, to) =>
  present(title, h('p', t(about)), () => order(title, {verb: 'backup', to, applications}, report(title, backedUp())));

// deploy shows the plan for some choices. With other choices the button plans again.
function deploy(title, _, choices = {from: '', version: '', vip: ''}) {
  const field = name => h('label', t(`deploy.choose.${name}`), h('input', {name, value: choices[name], maxlength: 200, autocomplete: 'off'}));
  planned(title, {verb: 'deploy', deploy: choices}, ({job: plan}, give) => {
    const ready = !plan.obstacles && plan.steps.length > 0;
    const begin = () => give({digest: plan.digest, deploy: {...choices, vip: plan.vip, version: plan.from && plan.version}}, close);
    present(title, [picture(plan), h('details', {open: Boolean(plan.obstacles)}, h('summary', t('deploy.choose')), h('div.stack', Object.keys(choices).map(field)))],
      now => ready && Object.keys(now).every(name => now[name] === choices[name]) ? begin() : deploy(title, _, now), t(ready ? 'deploy.confirm' : 'deploy.again'));
  });
}

const inTurns = verb => (title, to) => planned(title, {verb, to}, ({job: plan}, give) =>
  present(title, waiting(plan), !plan.obstacles && (() => give({digest: plan.digest}, close))));

const actions = {
  update: ['admin', inTurns('update')],
  reboot: ['admin', inTurns('reboot')],
  deploy: ['admin', deploy],
  'job-stop': ['admin', plain('job-stop', null, () => known.job?.job?.state === 'running')],
  backup: ['admin', backup('about.backup')],
  'backup-data': ['admin', backup('about.backup-data', true)],
  switchover: ['operator', switchover],
  pause: ['operator', plain('pause', () => reason(true))],
  resume: ['operator', plain('resume', () => reason(false), () => known.status.pause)],
  acknowledge: ['operator', acknowledge],
  'accept-loss': ['operator', acceptLosses],
  rehearse: ['operator', rehearse],
  invite: ['admin', invite],
  remove: ['admin', remove],
  lost: ['admin', lost],
  protect: ['admin', protect],
  'protect-all': ['admin', protect],
  steps: ['admin', protect],
};

const applies = {
  backup: node => Boolean(node) || known.status.backups?.filter(w => w.folder && !w.missing).length === 1,
  lost: node => !restarts(node),
  deploy: () => !known.status.no_deploy && known.status.quorum.have_quorum,
};

// action returns the button of an action, or false if it does not apply or the role does not permit it.
export function action(name, target, label = target) {
  const [role, begin] = actions[name];
  const title = t(`action.${name}`);
  return may(role) && (applies[name]?.(target) ?? true) && button(title, () => begin(title, target), {'aria-label': label && `${title}: ${label}`});
}

// commands turns each command in a sentence of the agent into a button, or else lets it be copied.
export function commands(text) {
  return h('div.row', [...new Set(text.split('`').filter((_, i) => i % 2))].map(command => {
    const [, verb, node] = command.replace(/ --off$/, '').match(/^(?:sudo )?relevo (backup$|switchover|resume|acknowledge|rehearse|remove(?= )|lost(?= )|workloads accept-loss$|workloads protect --all$|token create$|deploy k3s$|update --apply$)(?: ([a-z0-9][a-z0-9-]*))?$/) ?? [];
    return verb && action({'workloads accept-loss': 'accept-loss', 'workloads protect --all': 'protect-all', 'token create': 'invite', 'deploy k3s': 'deploy', 'update --apply': 'update'}[verb] ?? verb, node) || copyable(command);
  }));
}
