// The services in Kubernetes, a line each. Colour and first line say whether one works now.

import {h} from './dom.js';
import {t, word, age, ago, apart, duration} from './words.js';
import {known, changed, oldSince} from './cluster.js';
import {badge, button, details, opening, opens, said, whyUnknown} from './parts.js';
import {action} from './actions.js';
import {advice, filled, waysOf} from './problems.js';
import {choice, lossesOf} from './losses.js';
import {appAction, cancelAction} from './install.js';
import {failure, progress, stateBadge} from './apps.js';
import {verbs} from './volumes.js';
import {edit, forecast, outlook, toneOf} from './forecast.js';

const mostRows = 8;
const opened = new Set();
let filter = 'all';

export const alarming = w => Boolean(w.incident) && ['down', 'impaired'].includes(w.state);

const all = () => known.workloads?.workloads ?? [];
const troubled = w => !['running', 'stopped'].includes(w.state);
const filters = {all: () => true, troubled, exposed: w => w.state === 'running' && toneOf(w.forecast) !== 'ok'};

// A part of Kubernetes concerns the owner only while it fails.
const inBackground = w => w.namespace === 'kube-system' && !troubled(w);

const unknown = () => known.workloads?.unknown && known.status.term > 0 && h('p.note.warning', t('workloads.unknown'), ' ', whyUnknown(known.workloads.unknown));

// tone claims nothing about the present while the list is old.
function tone(w) {
  if (oldSince('workloads') || w.state === 'stopped') return 'off';
  return alarming(w) || w.state === 'unreachable' ? 'critical' : w.state === 'running' && !w.lacks_earlier_data ? 'ok' : 'warning';
}

const remarks = w => [w.hosts?.join(', '), w.since && duration(age(w.since)), w.ready > 0 && w.ready < w.desired && t('workload.pods', w),
  w.moved && t('workload.moved', {ago: ago(w.moved)})].filter(Boolean).join(' · ');

// cause is in the agent's words only if the page does not know its code.
function cause(w) {
  const code = w.data_on ? 'stray' : w.behind ? 'ingress' : w.cause;
  const why = filled(`cause.${code}`, {node: w.data_on, ...w.values, behind: w.behind && apart(w.behind)});
  return why ? [why, alarming(w) && !w.do && ` ${t('workload.returns')}`] : said(w.why);
}

// recordOf returns the api.App with the data of a service. An order for it also affects its `neighbours`. While the
// records are not known, the service tells enough for the buttons: each shows a fresh plan.
function recordOf(w) {
  const app = [...known.apps?.apps ?? [], ...known.apps?.namespaces ?? []].find(a => a.name === w.app && a.state !== 'available');
  return w.app && {...app ?? {name: w.app, board: w.hosts?.[0], copy_board: true}, title: {en: w.title},
    neighbours: all().filter(other => other !== w && other.app === w.app).map(other => other.title)};
}

function dataActions(w, app) {
  // Each replica may have a record of its own, and the service names only one.
  if (w.desired > 1 && w.kind !== 'Deployment' && app.name.startsWith(`ns.${w.namespace}.`)) return h('a', {href: '#volumes'}, t('workload.replicas'));
  return [app.work && cancelAction(app), verbs(app).filter(verb => ['move', 'restore'].includes(verb)).map(verb => appAction(verb, app))];
}

// particulars is what an opened line adds.
function particulars(w, app) {
  const protect = (w.protectable || w.edit) && !app?.work && !alarming(w) && action(w.protectable ? 'protect' : 'steps', `${w.namespace}/${w.name}`, w.title);
  const ways = waysOf(w);
  return h('div.stack', ways ? advice(ways) : advice(w.do, said), w.cause && details([w.why, w.do]), lossesOf(loss => loss.app === w.app).map(choice),
    w.forecast.outcome && h('div', h('p.quiet', t(alarming(w) && !w.data_on ? 'forecast.now' : 'forecast')), forecast(w.forecast), edit(w.edit)),
    h('div.row', protect, app && dataActions(w, app)));
}

function line(w, opensUp) {
  const id = `service-${w.kind}-${w.namespace}_${w.name}`;
  const app = opensUp && recordOf(w) || null;
  const name = h('strong', h('bdi', w.title));
  function toggle() {
    if (!opened.delete(id)) opened.add(id);
    changed();
  }
  return h(`li.${tone(w)}`, {id},
    h('div.head', h('div', opensUp ? button(name, toggle, {'aria-expanded': `${opened.has(id)}`}) : name, ' ',
      badge(tone(w), word('workload', w.state)), ' ', app?.work && [stateBadge(app), ' '], h('bdi.quiet', remarks(w))),
    opens(w.url) && ['running', 'impaired'].includes(w.state) && h('a', {...opening(w.url), 'aria-label': `${t('open')}: ${w.title}`}, t('open'))),
    h('p.quiet', cause(w)), h('div', app?.work && progress(app.work, w.title), app && failure(app)),
    opensUp && opened.has(id) && particulars(w, app));
}

const lines = (workloads, opensUp) => h('ul.card.services', workloads.map(w => line(w, opensUp)));

export const protectAllAction = () => all().some(w => w.protectable) && action('protect-all');

// withOutlook puts what the next failure would do after the present.
function withOutlook(present, workloads) {
  const running = workloads.filter(w => w.state === 'running' && w.forecast.outcome);
  return h('div.sides', h('div', present), running.length > 0 && h('div', h('h2', t('outlook')), outlook(running)));
}

// firstWorkloads has those that need attention first, as the agent sorts them.
export function firstWorkloads() {
  const shown = [...all()].sort((a, b) => inBackground(a) - inBackground(b)).slice(0, mostRows);
  return unknown() || shown.length > 0 && withOutlook([h('h2', t('workloads')), lines(shown, false),
    h('p', h('a', {href: '#services'}, `${t('services.more')} (${all().length})`))], all());
}

function choose(name) {
  filter = name;
  changed();
}

// findWorkloads returns the services whose description matches a search.
export const findWorkloads = matches => all().filter(w => matches([w.title, w.namespace, w.url, w.hosts].join(' ')));

// allWorkloads shows those that were found. With a search, none is folded away.
export function allWorkloads(found, searches) {
  const chosen = found.filter(filters[filter]);
  const parts = searches ? [] : chosen.filter(inBackground);
  const tab = ([name, has]) => button([t(`filter.${name}`), ' ', h('small', found.filter(has).length)], () => choose(name), {'aria-pressed': `${name === filter}`});
  return unknown() || found.length > 0 && [h('div.tabs', Object.entries(filters).map(tab)),
    withOutlook([lines(chosen.filter(w => !parts.includes(w)), true), h('p.quiet', {role: 'status'}, !chosen.length && t('filter.none')),
      parts.length > 0 && h('details', h('summary', `${t('workloads.system')} (${parts.length})`), lines(parts, true)),
      known.workloads.omitted && h('p.quiet', t('omitted', {n: known.workloads.omitted}))], chosen)];
}
