// The hosts as a table, those with trouble first. A row opens to the host's last day and its actions.

import {h} from './dom.js';
import {t, word, number, age, ago, duration} from './words.js';
import {known, restarts, changed} from './cluster.js';
import {badge, button, details, said, waiting} from './parts.js';
import {action} from './actions.js';
import {chart} from './chart.js';
import {condition, problem} from './problems.js';

export const questions = ['members', 'health', 'health/day', 'pods'];
const opened = new Set();
const freshFor = 120; // seconds after which readings show their age; a host's clock may be a minute off

const used = (free, total) => free != null && total ? 100 - 100 * free / total : null;
const most = values => values.reduce((a, b) => b == null || a != null && a > b ? a : b, null);
const percent = {top: 100, share: true, format: v => `${Math.round(v)} %`};

// Each figure has its value in a report, and its key in a day.
/** @type {Record<string, any>} */
const figures = {
  cpu: {...percent, series: 'cpu_percent', value: r => r.cpu_percent},
  memory: {...percent, series: 'memory_percent', value: r => used(r.memory_available_bytes, r.memory_total_bytes)},
  disk: {...percent, series: 'disk_percent', value: r => most((r.disks ?? []).filter(d => !d.read_only_meant).map(d => used(d.free_bytes, d.total_bytes)))},
  network: {top: 10000, format: v => v < 1e6 ? `${number(v / 1e3)} kB/s` : `${number(v / 1e6)} MB/s`, series: 'network_bytes_per_second', value: r => r.network_bytes_per_second},
  temperature: {top: 90, format: v => `${Math.round(v)} °C`, series: 'temperature_celsius', value: r => r.temperature_celsius},
  load: {top: 1, format: number, series: 'load', value: r => r.load1},
  power: {top: 1, binary: true, format: low => t(low ? 'power.low' : 'power.good'), series: 'under_voltage', value: r => r.power.under_voltage},
  errors: {format: number, value: r => most([...r.drives ?? [], ...r.ext4 ?? []].map(d => d.errors_total))},
  worn: {...percent, value: r => most((r.drives ?? []).map(d => d.worn_percent))},
};

function current(name, report) {
  const value = report && figures[name].value(report);
  return value == null ? '' : figures[name].format(value);
}

// bar shows a share. It is no <meter>, whose colours cannot be set in all browsers.
function bar(value) {
  const width = Math.max(1, Math.min(100, Math.round(value)));
  return h(`svg.bar.${value >= 90 ? 'warning' : 'main'}`, {viewBox: '0 0 100 1', preserveAspectRatio: 'none', 'aria-hidden': true}, h('path', {d: `M0 0h${width}v1H0z`}));
}

function usage(name, report) {
  const value = report && figures[name].value(report);
  return [current(name, report), value != null && figures[name].share && bar(value)];
}

const podsOf = node => known.pods && !known.pods.unknown ? known.pods.pods.filter(p => p.host === node) : null;

/** @type {any[][]} */
const columns = [
  ['column.address', ({member}) => member?.address.replace(/^\[|\]?:\d+$/g, '')],
  ['column.version', ({member}) => member?.version],
  ...['cpu', 'memory', 'disk', 'network', 'temperature'].map(name => [`figure.${name}`, ({report}) => usage(name, report)]),
  ['column.uptime', ({report}) => report?.uptime_seconds != null && duration(report.uptime_seconds)],
  ['column.pods', ({node}) => podsOf(node)?.length || ''],
];

function pods(node) {
  if (known.pods?.unknown) return !known.status.services_only && h('p.quiet', t('pods.unknown'), ' ', said(known.pods.unknown));
  const here = podsOf(node);
  return here && h('div', h('p', h('strong', t('column.pods'))), h('p.quiet', !here.length && t('pods.none'), known.pods.omitted && t('omitted', {n: known.pods.omitted})),
    h('ul.pods', here.map(p => h('li', h('bdi', h('span.quiet', `${p.namespace}/`), p.name), ' ', !p.ready && badge('warning', t('pods.unready'))))));
}

function lastDay({node, report, role}) {
  const days = known['health/day'];
  const day = days?.nodes[node];
  const [series, step] = day?.early ? [day.early, days.early_step_seconds] : [day, days?.step_seconds];
  const all = Object.entries(figures).map(([name, figure]) =>
    ({label: t(`figure.${name}`), value: current(name, report), plot: chart(series?.[figure.series], step, figure)}));
  return h('div.stack', h('p.quiet', h('bdi', report.board.model)),
    h('div.row', role === 'standby' && action('switchover', node), role !== 'guest' && action('reboot', node), role !== 'master' && action('remove', node)),
    h('ul.charts', all.filter(f => f.plot).map(f => h('li', h('p.row.apart', f.label, h('strong', f.value)), f.plot))),
    h('p.quiet', all.some(f => f.plot) && t('chart.about', {step: duration(step)})),
    h('dl.facts', all.filter(f => !f.plot).map(f => [h('dt', f.label), h('dd', f.value || t('unknown'))])),
    pods(node));
}

function unreachable({node, member, why}) {
  const restarting = restarts(node);
  if (restarting) return h('div.note', problem(restarting));
  const failed = member?.status === 'failed' && member.since;
  const remove = action('remove', node);
  return h('div.note', h('p', h('strong', failed ? t('silent.since', {ago: ago(member.since)}) : t('silent'))), h('p', t('board.check')),
    h('div.row', action('lost', node)), h('div.folds', remove && h('details', h('summary', t('otherwise')), remove), !failed && details([why])));
}

function toggle(node) {
  if (!opened.delete(node)) opened.add(node);
  changed();
}

// isSilent goes by the status and the members, which are asked more often than the readings.
const isSilent = (node, member) => member?.status === 'failed' ||
  known.status.problems.some(p => ['board-lost', 'board-silent', 'master-silent'].includes(p.code?.split('.')[0]) && p.values?.node === node);

function rows(host) {
  const {node, report, role, member, wrong, answers} = host;
  const open = answers && opened.has(node);
  const tone = !answers && !restarts(node) ? 'critical' : !answers || wrong.length ? 'warning' : 'ok';
  const old = report && (!answers || age(report.at) > freshFor);
  return h(`tbody.edge.${tone}`, {id: `board-${node}`},
    h(old ? 'tr.quiet' : 'tr', h('th', {scope: 'row'}, h('div.row', answers ? button(node, () => toggle(node), {'aria-expanded': `${open}`}) : node,
      answers && role && role !== 'voter' && badge(role === 'master' ? 'main' : 'off', word('role', role)),
      (member?.voter || member?.reserve) && badge('off', t(member.voter ? 'role.voter' : 'role.reserve')))),
    columns.map(([key, value]) => h('td', {'data-column': t(key)}, h('bdi', value(host))))),
    (open || old || tone !== 'ok') && h('tr', h('td', {colspan: columns.length + 1},
      old && h('p.quiet', t('readings.old', {ago: ago(report.at)})), !answers && unreachable(host), wrong.map(c => h('div.note', condition(c))), open && lastDay(host))));
}

export function view() {
  const members = new Map(known.members?.members.map(m => [m.node, m]));
  const rank = host => !host.answers ? 0 : host.wrong.length ? 1 : 2;
  const hosts = known.health?.nodes
    .map(n => ({...n, member: members.get(n.node), answers: Boolean(n.report) && !isSilent(n.node, members.get(n.node)), wrong: n.conditions?.filter(c => c.status) ?? []}))
    .sort((a, b) => rank(a) - rank(b));
  const head = h('thead', h('tr', ['column.host', ...columns.map(([key]) => key)].map(key => h('th', {scope: 'col'}, t(key)))));
  return [h('div.row.apart', h('h1', t('view.boards')), action('invite')), h('p.quiet', t('hosts.about')),
    hosts ? h('div.card.table', h('table.hosts', head, hosts.map(rows))) : waiting()];
}
