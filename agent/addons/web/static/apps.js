// A tile for each application: what it is, how it is, and the way to open it.

import {h} from './dom.js';
import {t, text, word, ago, apart, between, duration, list} from './words.js';
import {known, may} from './cluster.js';
import {badge, copyable, details, initial, opening, opens, said, translated, waiting, withCode} from './parts.js';
import {action, commands} from './actions.js';
import {advisesLost, alternatives, problem} from './problems.js';
import {choice, concernsLoss, lossesOf} from './losses.js';
import {appAction, cancelAction, logAction, title, trust} from './install.js';

export const questions = ['apps', 'members'];

const tones = new Map(Object.entries({working: 'main', running: 'ok', down: 'critical', waits: 'critical'}));
const note = (tone, what, head) => what && h(`div.note.${tone}`, head && h('p', h('strong', head)), h('p', said(what)), commands(what));

const icon = app => initial(title(app), /^M[\w\s.,+-]+$/i.test(app.icon) && h('svg', {viewBox: '0 0 24 24'}, h('path', {d: app.icon})));

export function progress({verb, step, note, undoing, steps, steps_done}, name) {
  return [h('progress', {max: steps, value: steps_done, 'aria-label': name}), undoing && h('p', h('strong', t('app.undoing'))),
    h('p', h('span', {role: 'status'}, text(`app.step.${verb}.${step}`) ?? word('app.step', step)), note && [': ', said(note)])];
}

function addresses({url, url_by_address: other, settings}) {
  return [url && (opens(url) ? h('p', h('bdi', url)) : copyable(url)), settings?.plain === false && trust(),
    other && other !== url && h('p.quiet', t('app.number'), ' ', opens(other) ? h('a', opening(other), other) : h('code', other))];
}

const seconds = {s: 1, m: 60, h: 3600, d: 86400};

// copies tells the interval that is set, such as 1m or 2 h, and the age of the newest copy.
export function copies(app) {
  const {settings, copy_board: board, copied} = app;
  const every = [...settings?.every?.matchAll(/([\d.]+)\s*([smhd])/g) ?? []].reduce((sum, [, n, unit]) => sum + n * seconds[unit], 0);
  return board && copied && [every > 0 && `${t(every === 60 ? 'app.every.minute' : 'app.every', {every: duration(every, true)})} `, t('app.copied', {board, ago: ago(copied)})];
}

// whereabouts says where the application and its data are.
export function whereabouts(app, more) {
  const {state, board, folder, copy_board, came_back: back, auto_failover: auto} = app;
  if (state === 'removed') return folder && h('p.quiet', t('app.kept', {board}), ' ', h('code', folder));
  return [
    h('p.quiet', board && t(state === 'running' ? 'app.runs' : 'app.board', {board}), ' ', more),
    folder && !copy_board && state !== 'working' && h('p.note.warning', t('app.uncopied')),
    auto?.ready && h('p.quiet', t('app.auto', {wait: auto.wait_seconds})),
    auto?.ready && auto.risks && h('p.quiet', t('app.auto.risks'), ' ', said(auto.risks.join('; '))),
    auto && !auto.ready && state === 'running' && h('p.note.warning', t('app.auto.unready'), ' ', said(auto.why)),
    back && h('p.quiet', t(back.aside ? 'app.back.aside' : ['restore', 'backup'].includes(back.kind) ? 'app.back.restored' : back.lost ? 'app.back.auto' : 'app.back', {ago: ago(back.at), from: back.from, age: between(back.copied, back.lost ?? back.at)})),
  ];
}

export const stateBadge = app => badge(tones.get(app.state) ?? 'off', app.work ? word('app.work', app.work.verb) : word('app.state', app.state));

export const failure = ({failed}) => failed && note('critical', failed.why, t('app.failed', {work: word('app.work', failed.verb)}));

// hostTrouble is for an application whose host has a fault. The buttons are those of its card.
function hostTrouble(app) {
  const ways = app.remedies === 'wait' ? t('workload.returns') : alternatives(app.remedies, {node: app.board, other: app.copy_board, name: app.name});
  return h('div.note.critical', ways ? [h('p', h('strong', t(`app.host.${app.state}`, app))), h('p', withCode(ways)), details([app.why])] : h('p', said(app.why)),
    app.state === 'waits' && !app.auto_failover && advisesLost(app) && h('p', t(may('admin') ? 'app.waits' : 'app.waits.admin', app)));
}

const byHost = ({state, remedies}) => state === 'waits' || state === 'down' && Boolean(remedies);

// dataNotes says what is wrong with the data of an application. Where the status has problems for it, its warnings are their details.
export function dataNotes(app) {
  const {name, warnings = [], aside_on: hosts} = app;
  const losses = lossesOf(loss => loss.app === name);
  const told = p => concernsLoss(p, losses) || byHost(app) && p.remedies;
  const problems = known.status.problems.filter(p => p.values?.name === name && ['app-copy', 'app-data', 'app-differs', 'app-moved'].includes(p.code) && !told(p));
  const others = warnings.filter(warning => !hosts || !warning.includes(`${name}/aside-`));
  return [
    losses.map(loss => h('div.note.warning.stack', h('p', h('strong', t('loss.lacks', loss)), ' ', t('loss.choose')), choice(loss))),
    problems.map(p => h('div.note.warning', problem(p))),
    hosts && !losses.length && h('div.note.off', h('p', t('app.aside', {hosts: list(hosts)})), h('div.row', !app.work && appAction('discard', app))),
    losses.length + problems.length > 0 ? details(warnings) : others.map(warning => note('warning', warning))];
}

export const condition = app => [byHost(app) ? hostTrouble(app) : note(tones.get(app.state) ?? 'off', app.why), dataNotes(app)];

// orders returns the verbs that fit the state of an application: the next step, and the rare ones.
function orders({state, update, folder, failed, https, settings}) {
  const rare = [folder && 'copy', folder && 'failover', 'move', 'remove', 'purge'];
  return new Map(Object.entries({
    available: [[!known.apps?.unknown && 'install'], []],
    running: [[update && 'update'], [https && settings?.plain && 'https', 'stop', ...rare]],
    down: [[failed?.verb === 'app-install' ? 'install' : update && 'update'], ['stop', ...rare]],
    stopped: [['start', update && 'update'], rare],
    removed: [['install'], ['purge']],
  })).get(state) ?? [[], []];
}

function tile(app) {
  const {state, work} = app;
  const name = title(app);
  const [next, rare] = orders(app).map(verbs => verbs.map(verb => verb && appAction(verb, app)).filter(Boolean));
  return h('li.card.app', {id: `app-${app.name}`},
    h('div.tile', icon(app), h('div',
      h('div.row', h('h2', translated(app.title) ?? app.name),
        state !== 'available' && stateBadge(app)),
      h('p.quiet', translated(app.about)))),
    h('div', work && progress(work, name), state === 'running' && addresses(app), state !== 'available' && whereabouts(app, copies(app)),
      failure(app), condition(app)),
    h('div.row', state === 'running' && opens(app.url) && h('a.button', {...opening(app.url), 'aria-label': `${t('open')}: ${name}`}, t('open')),
      state === 'waits' && advisesLost(app) && action('lost', app.board), next,
      work && cancelAction(app), ['running', 'working', 'down'].includes(state) && logAction(app),
      rare.length > 0 && h('details', h('summary', {'aria-label': `${t('app.more')}: ${name}`}, t('app.more')), h('div.row', rare))));
}

function shelves({apps, unknown, warnings}) {
  const those = installed => (apps ?? []).filter(app => (app.state !== 'available') === installed).map(tile);
  return [h('div', note('warning', unknown, t('apps.unknown')), warnings?.map(warning => note('warning', warning))),
    h('ul.grid.installed', those(true)), h('ul.grid', those(false)), !apps?.length && h('p', t('apps.none'))];
}

export function view() {
  const plain = known.apps?.apps?.filter(app => app.state === 'running' && /^http:/.test(app.url)).map(app => apart(title(app))) ?? [];
  return [h('h1', t('view.apps')), h('p.quiet', plain.length > 0 && t('apps.plain', {names: list(plain)})),
    known.apps ? shelves(known.apps) : waiting()];
}
