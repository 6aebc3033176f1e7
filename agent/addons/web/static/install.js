// The orders for an application or a protected namespace. Each shows its plan first, and is carried out only as it was shown.

import {h} from './dom.js';
import {t, apart, date, language, list} from './words.js';
import {known, may} from './cluster.js';
import {button, copyable, notes, said, translated} from './parts.js';
import {close, order, planned, present} from './actions.js';

export const title = app => app.title?.[language] || app.title?.en || app.name;

// A field is a question of the application, or with `own` one of relevo's. Its default is the present setting, and is not sent.
function fields(verb, app, gap) {
  const boards = (known.members?.members ?? []).filter(m => m.status === 'alive' && m.role !== 'guest').map(m => m.node);
  const settings = app.settings ?? {auto_failover: false}; // Without a record there are none.
  const own = (key, type, more) => ({own: true, key, type, text: t(`app.choose.${key}`), empty: t('app.any'), ...more, ...key in settings && {default: `${settings[key]}`}});
  if (verb === 'move') return [own('on', 'choice', {choices: boards.filter(b => b !== app.board)})];
  const auto = own('auto_failover', 'bool');
  const second = own('copy_on', 'choice', {choices: [...new Set([settings.copy_on, ...boards])].filter(b => b && b !== app.board)});
  if (verb === 'protect') return [second, ...gap ? [own('accept_backup_gap', 'bool')] : []];
  if (verb === 'copy') return [own('every', 'name'), {...second, empty: t('app.same')}];
  if (verb === 'unprotect') return [own('purge', 'bool')];
  if (verb === 'failover') return [auto, own('failover_wait', 'name', {empty: t('app.same')}), own('max_loss', 'name', {empty: t('app.same')})];
  if (verb !== 'install' && verb !== 'update') return [];
  const asked = (app.questions ?? []).map(q => ({...q, text: translated(q.label) ?? q.key, empty: q.type === 'password' ? t('app.made') : ''}));
  const announced = [own('host', 'name', {empty: app.name}), ...app.https ? [own('plain', 'bool')] : [], own('port', 'number'), own('cloudy', 'bool', {default: 'true'}), own('domains', 'bool')];
  if (app.state === 'available') return [...asked, own('on', 'choice', {choices: boards}), auto, ...announced];
  // The page does not know the answers of before. They stay unless others are given.
  const unknown = f => ({...f, default: '', ...f.type === 'bool' && {type: 'choice', choices: ['true', 'false'], bool: true}});
  return [...asked.filter(q => !q.once), ...announced].map(f => ({...f.own && f.key in settings ? f : unknown(f), empty: t('app.same')}));
}

// copyField offers the copies of a restore's plan.
function copyField(copies) {
  const labels = new Map(copies.map(c => [c.name, `${date(c.at)} · ${c.aside ? t('app.copy.kept', {host: c.name.split('/')[0]}) : c.name}`]));
  return {own: true, key: 'copy', type: 'choice', text: t('app.choose.copy'), empty: t('app.newest'), choices: [...labels.keys()], labels};
}

const namespaceVerbs = ['protect', 'unprotect'];
const isNamespace = app => app.name.startsWith('ns.');
const fieldName = f => f.own ? f.key : `answer.${f.key}`;
const preset = f => f.type === 'bool' ? `${f.default === 'true'}` : f.default ?? '';

function field(f, value = preset(f)) {
  const name = fieldName(f);
  if (f.type === 'bool') return h('label.row', h('input', {type: 'checkbox', name, value: 'true', checked: value === 'true'}), f.text);
  const option = c => h('option', {value: c, selected: c === value}, !c ? f.empty : f.bool ? t(`app.${c}`) : f.labels?.get(c) ?? c);
  return h('label', f.text, f.type === 'choice' ? h('select', {name}, !f.default && option(''), f.choices?.map(option))
    : h('input', {name, value, placeholder: f.empty, type: ['password', 'number'].includes(f.type) && f.type, maxlength: 200,
      autocomplete: f.type === 'password' ? 'new-password' : 'off', autocapitalize: f.type !== 'text' && 'none'}));
}

// spec turns a form into an api.AppSpec.
function spec(all, values) {
  const chosen = {};
  for (const f of all) {
    const value = values[fieldName(f)] ?? preset(f);
    if (!value || value === preset(f)) continue;
    if (!f.own) (chosen.answers ??= {})[f.key] = value;
    else chosen[f.key] = f.type === 'number' ? Number(value) : f.type === 'bool' || f.bool ? value === 'true' : value;
  }
  return chosen;
}

const items = texts => h('ul', texts.map(text => h('li', said(text))));

function facts(plan) {
  const line = (name, value) => value && [h('dt', t(`app.plan.${name}`)), h('dd', h('bdi', value))];
  return h('dl.facts', line('version', plan.version_before && plan.version_before !== plan.version ? `${plan.version_before} → ${plan.version}` : plan.version),
    line('board', plan.board), line('folder', plan.folder), line('copy', plan.copy_board), line('url', plan.url));
}

// consequences names the fields of the dialog where the agent names their flags, except in a command.
function consequences(plan, all = []) {
  function label(flag) {
    const found = all.find(f => f.own && `--${f.key.replaceAll('_', '-')}` === flag);
    return found ? `“${found.text.split(/[:,]/)[0]}”` : flag;
  }
  const named = texts => texts?.map(text => text.replace(/`[^`]*`|--[a-z-]+/g, label));
  const section = (tone, name) => plan[name] && h(`div.note.${tone}`, h('p', h('strong', t(`app.plan.${name}`))), items(plan[name]));
  return h('div', section('warning', 'changed_by_hand'), section('critical', 'goes'), section('ok', 'stays'), notes('warning', named(plan.warnings)),
    h('div', {role: 'alert'}, notes('critical', named(plan.obstacles))), !plan.obstacles && !plan.steps?.length && h('p', t('app.nothing')));
}

// trust offers the CA of an application that is served by HTTPS.
export const trust = () => h('p.quiet', t('app.trust'), ' ', h('a', {href: 'ca.crt'}, t('certificate')));

// begun shows what a person needs to get in. The agent tells it only once.
function begun(head, {logins, url, url_by_address: other}) {
  const line = (label, value) => h('div', h('p', label), copyable(value));
  present(head, [h('p', t('app.begun')), logins && h('p.note.warning', h('strong', t('app.once'))),
    url && line(t('app.plan.url'), url), url && !other && trust(), logins?.map(l => line(translated(l.label), l.value))]);
}

const looks = plan => JSON.stringify({...plan, digest: ''});

// goBack plans to restore the data that a former host has kept. about says what that costs.
export function goBack(head, {app: name, copy}, about) {
  planned(head, {verb: 'app-restore', to: name, app: {copy}}, ({app: plan}, give) =>
    present(head, [about, consequences(plan)], !plan.obstacles && (() => give({digest: plan.digest}, close)), t('loss.confirm')));
}

// propose shows the plan for some values. Others are planned again; a plan that looks like the agreed one is carried out at once.
function propose(verb, app, all, values = {}, agreed) {
  const label = t(`app.${verb}`);
  const head = `${label}: ${title(app)}`;
  const choices = values => ({https: {plain: false}, discard: {delete_aside: true}})[verb] ?? spec(all, values);
  const request = {verb: `${namespaceVerbs.includes(verb) ? 'volume' : 'app'}-${{failover: 'copy', discard: 'copy', https: 'update'}[verb] ?? verb}`, to: app.name, app: choices(values)};
  planned(head, request, ({app: plan}, give) => {
    if (verb === 'restore' && plan.copies) all = [copyField(plan.copies)];
    if (plan.backup_gap) all = fields(verb, app, true);
    const ready = !plan.obstacles && plan.steps?.length > 0;
    const begin = () => give({digest: plan.digest}, done => verb === 'install' || done.app.logins ? begun(head, done.app) : close());
    const before = agreed;
    agreed = null; // That holds for this answer, and not for a plan that is made again later.
    if (ready && before && looks(before) === looks(plan)) return begin();
    function confirm(form) {
      const now = Object.fromEntries(all.map(f => [fieldName(f), form[fieldName(f)] ?? 'false'])); // a form leaves empty boxes out
      if (ready && JSON.stringify(choices(now)) === JSON.stringify(request.app)) begin();
      else propose(verb, app, all, now, ready && plan);
    }
    const rare = all.filter(f => verb === 'update' || verb === 'install' && f.own);
    const draw = f => field(f, values[fieldName(f)]);
    present(head, [
      ready && before ? h('p.note.main', t('app.changed')) : h('p', verb === 'install' ? app.state === 'removed' ? t('about.app-reinstall') : translated(app.about) : t(`about.${verb === 'restore' || isNamespace(app) && !['failover', 'discard'].includes(verb) ? 'volume' : 'app'}-${verb}`)),
      app.neighbours?.length > 0 && h('p.note.warning', t('app.neighbours', {names: list(app.neighbours.map(apart))})),
      consequences(plan, all), all.filter(f => !rare.includes(f)).map(draw), (all.length > 0 && verb !== 'unprotect' || verb === 'https') && facts(plan),
      h('div', rare.length > 0 && h('details', {open: Boolean(plan.obstacles) || Object.keys(request.app).some(key => key !== 'answers')},
        h('summary', t('deploy.choose')), h('div.stack', rare.map(draw))),
      plan.makes && h('details', h('summary', t('app.plan.makes')), items(plan.makes))),
    ], (ready || plan.obstacles || all.length > 0) && confirm, ready ? label : t('deploy.again'));
  });
}

// appAction returns the button of an order, or false for somebody who may not give it.
export function appAction(verb, app) {
  const label = t(`app.${verb}`);
  return may(['purge', 'discard', 'restore', ...namespaceVerbs].includes(verb) || app.own && ['install', 'update', 'https'].includes(verb) ? 'admin' : 'operator') &&
    button(label, () => propose(verb, app, fields(verb, app)), {'aria-label': `${label}: ${title(app)}`});
}

// cancelAction returns the button that ends work under way. In its last step, the wait for the pods, there is nothing
// left to roll back, and the agent stops the application.
export function cancelAction(app) {
  const {verb, undoing, step, steps, steps_done: done} = app.work;
  const head = `${t('cancel')}: ${title(app)}`;
  const about = !isNamespace(app) && step === 'await' && done === steps - 1 ? t('about.app-stop') : t('about.app-cancel');
  const confirm = () => present(head, h('p', about), () => order(head, {verb: 'app-stop', to: app.name, app: {}}, close), t('action.job-stop'), t('close'));
  return may('operator') && !undoing && ['app-install', 'app-update', 'app-move', 'app-start'].includes(verb) &&
    button(t('cancel'), confirm, {'aria-label': head});
}

// logAction returns the button that shows the end of the application's log.
export function logAction(app) {
  const head = `${t('app.log')}: ${title(app)}`;
  const container = ({pod, container, lines, error}) => h('div', h('p', h('strong', container), ' ', h('span.quiet', pod)),
    error ? notes('warning', [error]) : lines ? h('pre.log', {tabindex: 0}, lines.join('\n')) : h('p.quiet', t('app.log.empty')));
  const read = () => order(head, {verb: 'app-log', to: app.name}, ({logs}) =>
    present(head, logs?.map(container) ?? h('p', t('app.log.none')), read, t('app.log.refresh'), t('close')));
  return may('admin') && button(t('app.log'), read, {'aria-label': head});
}
