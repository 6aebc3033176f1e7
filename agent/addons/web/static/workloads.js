// The services in Kubernetes, a line each. Colour and first line say whether one works now.

import {h} from './dom.js';
import {t, word, age, ago, apart, duration} from './words.js';
import {known, changed, oldSince} from './cluster.js';
import {badge, button, details, opening, opens, said, whyUnknown} from './parts.js';
import {action} from './actions.js';
import {advice, filled, waysOf} from './problems.js';
import {lossesOf} from './losses.js';
import {copies, failure, progress, stateBadge} from './apps.js';
import {otherRecords, recordsOf, recordView} from './records.js';
import {edit, forecastLine, outlook, reasons, toneOf} from './forecast.js';

const mostRows = 8;
const opened = new Set();
let filter = 'all';

export const alarming = w => Boolean(w.incident) && ['down', 'impaired'].includes(w.state);

const all = () => known.workloads?.workloads ?? [];
const troubled = w => !['running', 'stopped'].includes(w.state);
// To wait with a copy on another host is the owner's choice, and no risk.
const exposed = ({state, forecast: f}) => state === 'running' && toneOf(f) !== 'ok' && !(f.outcome === 'waits' && f.to);
const filters = {all: () => true, troubled, exposed};

// A part of Kubernetes concerns the owner only while it fails.
const inBackground = w => w.namespace === 'kube-system' && !troubled(w);

const unknown = () => known.workloads?.unknown && known.status.term > 0 && h('p.note.warning', t('workloads.unknown'), ' ', whyUnknown(known.workloads.unknown));

// tone claims nothing about the present while the list is old.
function tone(w, undecided) {
  if (oldSince('workloads') || w.state === 'stopped') return 'off';
  return alarming(w) || w.state === 'unreachable' ? 'critical' : w.state === 'running' && !w.lacks_earlier_data && !undecided ? 'ok' : 'warning';
}

const remarks = w => [w.hosts?.join(', '), w.since && duration(age(w.since)), w.ready > 0 && w.ready < w.desired && t('workload.pods', w),
  w.moved && t(w.restored ? 'workload.restored' : 'workload.moved', {ago: ago(w.moved)})].filter(Boolean).join(' · ');

// cause is in the agent's words only if the page does not know its code.
function cause(w) {
  const code = w.data_on ? 'stray' : w.behind ? 'ingress' : w.cause;
  const why = filled(`cause.${code}`, {node: w.data_on, ...w.values, behind: w.behind && apart(w.behind)});
  return why ? [why, alarming(w) && !w.do && ` ${t('workload.returns')}`] : said(w.why);
}

// particulars is what an opened line adds.
function particulars(w, records) {
  const protects = Boolean(w.protectable || w.edit || alarming(w));
  const ways = waysOf(w);
  const around = {protects, advised: records.length === 1 && troubled(w)};
  return h('div.stack', ways ? advice(ways) : advice(w.do, said), w.cause && details([w.why, w.do]), h('div', reasons(w.forecast), edit(w.edit)),
    h('div.row', protects && !alarming(w) && !records.some(record => record.work) && action(w.protectable ? 'protect' : 'steps', `${w.namespace}/${w.name}`, w.title)),
    records.map(record => [records.length > 1 && h('p', h('strong', h('bdi', record.title.en)), ' ', h('span.quiet', copies(record))), recordView(record, around)]));
}

function opener(id, title) {
  function toggle() {
    if (!opened.delete(id)) opened.add(id);
    changed();
  }
  return button(h('strong', h('bdi', title)), toggle, {'aria-expanded': `${opened.has(id)}`});
}

const workOf = records => h('div', records.map(record => [record.work && progress(record.work, record.title.en), failure(record)]));

// line is whole under Services: it then has the forecast and the copies, and opens.
function line(w, whole) {
  const id = `service-${w.kind}-${w.namespace}_${w.name}`;
  const records = whole ? recordsOf(w, all()) : [];
  const undecided = lossesOf(loss => loss.app === w.app || records.some(record => record.name === loss.app)).length > 0;
  const colour = tone(w, undecided);
  const working = records.find(record => record.work);
  return h(`li.${colour}`, {id},
    h('div.head', h('div', whole ? opener(id, w.title) : h('strong', h('bdi', w.title)), ' ', badge(colour, word('workload', w.state)), ' ',
      undecided && [badge('warning', t('loss.open')), ' '], working && [stateBadge(working), ' '], h('bdi.quiet', remarks(w))),
    whole && h('div.prospect', forecastLine(w.forecast), h('p.quiet', records.length === 1 && copies(records[0]))),
    opens(w.url) && ['running', 'impaired'].includes(w.state) && h('a', {...opening(w.url), 'aria-label': `${t('open')}: ${w.title}`}, t('open'))),
    h('p.quiet', cause(w)), workOf(records), whole && opened.has(id) && particulars(w, records));
}

function unusedLine(record) {
  const id = `record-${record.name}`;
  const atRisk = record.claims.some(claim => !claim.protected && !claim.accepted);
  return h(atRisk ? 'li.warning' : 'li.off', {id},
    h('div.head', h('div', opener(id, record.title.en), ' ', atRisk && badge('warning', t('volume.unprotected'))), h('div.prospect', h('p.quiet', copies(record)))),
    workOf([record]), opened.has(id) && recordView(record, {}));
}

const lines = (workloads, whole) => h('ul.card.services', workloads.map(w => line(w, whole)));

export const protectAllAction = () => all().some(w => w.protectable) && action('protect-all');

// firstWorkloads has those that need attention first, as the agent sorts them, and then what the next failure would do.
export function firstWorkloads() {
  const shown = [...all()].sort((a, b) => Number(inBackground(a)) - Number(inBackground(b))).slice(0, mostRows);
  const running = all().filter(w => w.state === 'running' && w.forecast.outcome);
  return unknown() || shown.length > 0 && h('div.sides',
    h('div', h('h2', t('workloads')), lines(shown, false), h('p', h('a', {href: '#services'}, `${t('services.more')} (${all().length})`))),
    running.length > 0 && h('div', h('h2', t('outlook')), outlook(running)));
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
  const unused = known.workloads && !known.workloads.omitted && !searches && filter === 'all' ? otherRecords(all()) : [];
  return unknown() || [found.length > 0 && [h('div.tabs', Object.entries(filters).map(tab)), h('p.quiet', t('workloads.about')),
    lines(chosen.filter(w => !parts.includes(w)), true), h('p.quiet', {role: 'status'}, !chosen.length && t('filter.none')),
    parts.length > 0 && h('details', h('summary', `${t('workloads.system')} (${parts.length})`), lines(parts, true)),
    known.workloads.omitted && h('p.quiet', t('omitted', {n: known.workloads.omitted}))],
  unused.length > 0 && h('div', h('h2', t('volumes.unused')), h('ul.card.services', unused.map(unusedLine)))];
}
