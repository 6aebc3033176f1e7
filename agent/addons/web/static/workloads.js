// Which services run, and what the failure of its host would do to each.

import {h} from './dom.js';
import {t, text, word, age, ago, duration} from './words.js';
import {known, changed} from './cluster.js';
import {badge, button, said, withCode} from './parts.js';

const firstRows = 12;
let showsAll = false;

export const alarming = w => Boolean(w.incident) && ['down', 'impaired'].includes(w.state);

function state(w) {
  const tone = alarming(w) ? 'critical' : w.state === 'running' ? 'ok' : w.state === 'stopped' ? 'off' : 'warning';
  const remarks = [w.since && duration(age(w.since)), w.ready > 0 && w.ready < w.desired && t('workload.pods', w), w.moved && t('workload.moved', {ago: ago(w.moved)})];
  return [badge(tone, word('workload', w.state)), ' ', remarks.filter(Boolean).join(', '), h('p.quiet', said(w.why))];
}

function forecast({outcome, to, copied, minutes, why, risks}) {
  const sentence = text(`forecast.${outcome}`) ? t(`forecast.${outcome}`, {minutes}) : outcome ?? '–';
  return [h(['waits', 'stays-down', 'data-lost'].includes(outcome) ? 'strong' : 'span', withCode(sentence)),
    h('p.quiet', to && copied && [t('app.copied', {board: to, ago: ago(copied)}), ' '], said(why)),
    risks && h('details.quiet', h('summary', t('forecast.risks')), risks.map(risk => h('p', said(risk))))];
}

const columns = [['column.state', state], ['column.host', w => h('bdi', w.hosts?.join(', '))], ['column.forecast', w => forecast(w.forecast)]];

const row = w => h('tr', h('th', {scope: 'row'}, h('bdi', w.title)), columns.map(([key, cell]) => h('td', {'data-column': t(key)}, h('div', cell(w)))));

function showAll() {
  showsAll = true;
  changed();
}

// workloadsTable has those that need attention first, as the agent sorts them.
export function workloadsTable() {
  const {workloads = [], unknown} = known.workloads ?? {};
  if (unknown && known.status.term > 0) return h('p.note.warning', t('workloads.unknown'), ' ', said(unknown));
  const head = h('thead', h('tr', ['column.workload', ...columns.map(([key]) => key)].map(key => h('th', {scope: 'col'}, t(key)))));
  const shown = showsAll ? workloads : workloads.slice(0, firstRows);
  return shown.length > 0 && [h('h2', t('workloads')), h('div.card.table', h('table.workloads', head, h('tbody', shown.map(row)))),
    shown.length < workloads.length && h('p', button(t('more'), showAll))];
}
