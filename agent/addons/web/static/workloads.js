// The services in Kubernetes: a table for the overview, and cards with their actions.

import {h} from './dom.js';
import {t, word, age, ago, apart, duration} from './words.js';
import {known, may} from './cluster.js';
import {badge, initial, opening, opens, said} from './parts.js';
import {action} from './actions.js';
import {advice} from './problems.js';
import {appAction, cancelAction} from './install.js';
import {failure, progress, stateBadge} from './apps.js';
import {verbs} from './volumes.js';
import {edit, forecast, toneOf} from './forecast.js';

const mostRows = 12;

export const alarming = w => Boolean(w.incident) && ['down', 'impaired'].includes(w.state);

const all = () => known.workloads?.workloads ?? [];

// A part of Kubernetes concerns the owner only while it fails.
const inBackground = w => w.namespace === 'kube-system' && ['running', 'stopped'].includes(w.state);

const unknown = () => known.workloads?.unknown && known.status.term > 0 && h('p.note.warning', t('workloads.unknown'), ' ', said(known.workloads.unknown));

function state(w) {
  const tone = alarming(w) || w.state === 'unreachable' ? 'critical' : w.state === 'running' ? 'ok' : w.state === 'stopped' ? 'off' : 'warning';
  return badge(tone, word('workload', w.state));
}

const remarks = w => [w.since && duration(age(w.since)), w.ready > 0 && w.ready < w.desired && t('workload.pods', w),
  w.moved && t('workload.moved', {ago: ago(w.moved)})].filter(Boolean);

const cause = w => w.data_on ? t('workload.empty', w) : w.behind ? t('workload.behind', {name: apart(w.behind)}) : said(w.why);

const columns = [
  ['column.state', w => [state(w), ' ', remarks(w).join(', '), h('p.quiet', cause(w))]],
  ['column.host', w => h('bdi', w.hosts?.join(', '))],
  ['column.forecast', w => forecast(w.forecast)],
];

const row = w => h('tr', h('th', {scope: 'row'}, h('bdi', opens(w.url) ? h('a', opening(w.url), w.title) : w.title)),
  columns.map(([key, cell]) => h('td', {'data-column': t(key)}, h('div', cell(w)))));

// workloadsTable has those that need attention first, as the agent sorts them.
export function workloadsTable() {
  const head = h('thead', h('tr', ['column.workload', ...columns.map(([key]) => key)].map(key => h('th', {scope: 'col'}, t(key)))));
  const shown = [...all()].sort((a, b) => inBackground(a) - inBackground(b)).slice(0, mostRows);
  return unknown() || shown.length > 0 && [h('h2', t('workloads')), h('div.card.table', h('table.workloads', head, h('tbody', shown.map(row)))),
    shown.length < all().length && h('p', h('a', {href: '#services'}, t('services.more')))];
}

// recordOf returns the api.App with the data of a service. An order for it also affects its `neighbours`.
function recordOf(w) {
  const app = [...known.apps?.apps ?? [], ...known.apps?.namespaces ?? []].find(a => a.name === w.app);
  return app && {...app, title: {en: w.title}, neighbours: all().filter(other => other !== w && other.app === w.app).map(other => other.title)};
}

function dataActions(w, app) {
  // Each replica may have a record of its own, and the service names only one.
  if (w.desired > 1 && w.kind !== 'Deployment' && app.name.startsWith(`ns.${w.namespace}.`)) return h('a', {href: '#volumes'}, t('workload.replicas'));
  return [app.work && cancelAction(app), verbs(app).filter(verb => ['move', 'restore'].includes(verb)).map(verb => appAction(verb, app))];
}

function card(w) {
  const app = recordOf(w);
  const protect = (w.protectable || w.edit) && !app?.work && !alarming(w) && action(w.protectable ? 'protect' : 'steps', `${w.namespace}/${w.name}`, w.title);
  const why = w.protectable && may('admin') && /^`[^`]*`$/.test(w.forecast.why) ? '' : w.forecast.why; // the button stands for that command
  return h('li.card.app', {id: `service-${w.kind}-${w.namespace}_${w.name}`},
    h('div.tile', initial(w.title), h('div', h('h2', h('bdi', w.title)),
      h('p.quiet', app?.work ? stateBadge(app) : state(w), ' ', h('bdi', [w.hosts?.join(', '), ...remarks(w)].filter(Boolean).join(' · '))))),
    h('div', h('p.quiet', cause(w)), advice(w.do, said), app?.work && progress(app.work, w.title), app && failure(app)),
    h(`div.forecast.${toneOf(w.forecast)}`, w.forecast.outcome && [h('p.quiet', t(alarming(w) && !w.data_on ? 'forecast.now' : 'column.forecast')), forecast({...w.forecast, why}), edit(w.edit)]),
    h('div.row', opens(w.url) && ['running', 'impaired'].includes(w.state) && h('a.button', {...opening(w.url), 'aria-label': `${t('open')}: ${w.title}`}, t('open')),
      protect, app && dataActions(w, app)));
}

export const protectAllAction = () => all().some(w => w.protectable) && action('protect-all');

// workloadCards shows the services whose description matches a search.
export function workloadCards(matches) {
  const found = all().filter(w => matches([w.title, w.namespace, w.url, w.hosts].join(' ')));
  const parts = found.filter(inBackground);
  return unknown() || found.length > 0 && [h('ul.grid', found.filter(w => !inBackground(w)).map(card)),
    parts.length > 0 && h('details', h('summary', `${t('workloads.system')} (${parts.length})`), h('ul.grid', parts.map(card))),
    known.workloads.omitted && h('p.quiet', t('omitted', {n: known.workloads.omitted}))];
}
