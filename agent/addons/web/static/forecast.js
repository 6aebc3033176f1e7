// What the failure of its host does to a service, and the plans that follow from it.

import {h} from './dom.js';
import {t, text, ago, apart, list, size, some} from './words.js';
import {known} from './cluster.js';
import {copyable, groups, said} from './parts.js';

const tones = new Map(Object.entries({continues: 'ok', replaced: 'ok', moves: 'ok', evicted: 'warning', waits: 'warning', 'stays-down': 'critical', 'data-lost': 'critical'}));
const signs = {ok: '✓', warning: '!', critical: '✕', off: '?'};
const mostReasons = 4;

export const toneOf = ({outcome}) => tones.get(outcome) ?? 'off';

// forecastLine has a sign and words, for those who cannot tell the colours apart.
export function forecastLine(f, count) {
  const key = f.outcome === 'evicted' && !f.minutes ? 'forecast.evicted.later' : `forecast.${f.outcome}`;
  return f.outcome && h(`p.outcome.${toneOf(f)}`, h('span', {'aria-hidden': true}, signs[toneOf(f)]),
    h('strong', text(key) ? t(key, {...f, button: t('action.lost')}) : f.outcome), count && h('small', count));
}

const lastCopy = ({to, copied}) => to && copied && t('app.copied', {board: to, ago: ago(copied)});

// reasons leaves out the command that a button stands for.
export const reasons = f => [h('p.quiet', !f.unprotected && said(f.why)),
  f.risks && h('details.quiet', h('summary', t('forecast.risks')), f.risks.map(risk => h('p', said(risk))))];

// reason leaves out the names of a service and of its host, so that equal reasons have equal words.
function reason({hosts = [], forecast: {why = '', unprotected}}) {
  if (unprotected) return '`sudo relevo workloads protect --all`';
  return why.includes('`') || hosts.length !== 1 ? why : why.split(' ').map(word => word === hosts[0] ? 'its host' : word).join(' ');
}

// outlook tells each outcome once, the worst first, and below it each reason once.
export function outlook(workloads) {
  const rank = ([w]) => [...tones.keys()].indexOf(w.forecast.outcome);
  const names = same => some(same.map(w => w.title));
  function outcome(same) {
    const alike = groups(same, reason).sort((a, b) => b.length - a.length);
    const rest = alike.slice(mostReasons).flat();
    return h('li', forecastLine(same[0].forecast, same.length),
      alike.slice(0, mostReasons).map(group => h('p.quiet', names(group), reason(group[0]) && [': ', said(reason(group[0]))])),
      rest.length > 0 && h('p.quiet', t('outlook.rest', {names: names(rest)})));
  }
  return h('ul.card.lines.outlook', groups(workloads, ({forecast: f}) => f.outcome === 'evicted' ? f.minutes : f.outcome).sort((a, b) => rank(b) - rank(a)).map(outcome));
}

// edit shows the change that only the owner of a service can make.
export const edit = (e, open) => e && h('details', {open}, h('summary', text(`edit.${e.code}`) ?? t('details')),
  h('div.stack', h('p.quiet', said(e.text)), e.commands?.map(copyable)));

export const changes = service => ['failover', 'copy'].includes(service.action);

// isProtected is for a service that has its copy, and would come back from it.
const isProtected = ({title, action}) => action === 'none' &&
  known.workloads?.workloads?.some(w => w.title === title && w.forecast.to && ['waits', 'moves'].includes(w.forecast.outcome));

// protection shows an api.ProtectionPlan. Each part of the price is told once.
export function protection({services}) {
  const changing = services.filter(changes);
  const left = services.filter(s => !changes(s) && (s.edit || s.why) && (services.length === 1 || !isProtected(s)));
  const line = s => h('li', h('h3', h('bdi', s.title)), forecastLine(s),
    h('p.quiet', s.copy_host && t('protect.copies', s), s.bytes > 0 && ` (${size(s.bytes)})`),
    h(s.action === 'refused' ? 'p.note.critical' : 'p.quiet', said(s.why)), edit(s.edit, services.length === 1));
  function cost(sentence) {
    const payers = changing.filter(s => s.price?.includes(sentence));
    return h('li', payers.length < changing.length && `${list(payers.map(s => apart(s.title)))}: `, said(sentence));
  }
  const price = [...new Set(changing.flatMap(s => s.price ?? []))];
  return [changing.length > 0 && [h('p', t('protect.after')), h('ul.lines', changing.map(line))],
    changing.some(s => s.action === 'failover') && h('p.quiet', t('about.app-failover')),
    price.length > 0 && h('div.note.warning', h('p', h('strong', t('protect.price'))), h('ul.bullets', price.map(cost))),
    left.length > 0 ? [h('p', t('protect.left')), h('ul.lines', left.map(line))] : !changing.length && h('p', t('app.nothing'))];
}

// fates shows what becomes of services once their host is declared off.
export function fates(workloads) {
  const fate = f => f.starts_empty ? h('p.note.critical', t(f.awaits_data ? 'lost.waits' : 'lost.empty')) : ['critical', 'off'].includes(toneOf(f)) ? [forecastLine(f), reasons(f)]
    : h('p.quiet', t('lost.starts'), ' ', lastCopy(f));
  return h('ul.lines', workloads.map(w => h('li', h('h3', h('bdi', w.title)), fate(w.forecast))));
}
