// A card for each board, with its last day. Boards with trouble come first.

import {h} from './dom.js';
import {t, word, number, ago, between} from './words.js';
import {known, restarts} from './cluster.js';
import {badge, details, waiting} from './parts.js';
import {action} from './actions.js';
import {condition, problem} from './problems.js';

export const questions = ['members', 'health', 'health/day'];
const height = 100;

// chart draws a series from 0 to top over the whole width, a step for each value. An unknown value leaves a gap.
function chart(series, top, format) {
  const values = series?.filter(v => v != null) ?? [];
  if (!values.length) return h('span');
  const highest = Math.max(...values);
  const d = series.map((v, x) => {
    const y = Math.round(height - height * Math.max(0, v) / Math.max(top, highest));
    return v == null ? '' : `${series[x - 1] == null ? `M${x} ${height}` : ''}V${y}h1${series[x + 1] == null ? `V${height}` : ''}`;
  }).join('');
  return h('svg.chart', {viewBox: `0 0 ${series.length} ${height}`, preserveAspectRatio: 'none', role: 'img', 'aria-label': t('chart', {value: format(highest)})}, h('path', {d}));
}

const used = (free, total) => free != null && total ? 100 - 100 * free / total : null;
const percent = v => `${Math.round(v)} %`;
const most = values => values.reduce((a, b) => b == null || a != null && a > b ? a : b, null);

function figures(report, day = {}) {
  const line = (name, value, format, series, top) => [h('dt', t(`figure.${name}`)),
    h('dd', chart(series, top, format), value == null ? h('span.quiet', t('unknown')) : h('span', format(value)))];
  const drives = report.drives ?? [];
  const worn = most(drives.map(d => d.worn_percent));
  return h('dl.figures',
    line('temperature', report.temperature_celsius, v => `${Math.round(v)} °C`, day.temperature_celsius, 90),
    line('power', report.power.under_voltage, low => t(low ? 'power.low' : 'power.good'), day.under_voltage, 1),
    line('memory', used(report.memory_available_bytes, report.memory_total_bytes), percent, day.memory_percent, 100),
    line('load', report.load1, number, day.load, report.cpus || 1),
    line('disk', most((report.disks ?? []).filter(d => !d.read_only_meant).map(d => used(d.free_bytes, d.total_bytes))), percent, day.disk_percent, 100),
    line('errors', most([...drives, ...report.ext4 ?? []].map(d => d.errors_total)), number),
    worn != null && line('worn', worn, percent));
}

function card({node, report, why, role, member, wrong}) {
  const day = known['health/day']?.nodes[node];
  const restarting = restarts(node);
  const remove = !restarting && action('remove', node);
  const failed = member?.status === 'failed' && member.since;
  return h(`li.card.edge.${!report && !restarting ? 'critical' : !report || wrong.length ? 'warning' : 'ok'}`, {id: `board-${node}`},
    h('div.row', h('h2.large', node), report && role && role !== 'voter' && badge(role === 'master' ? 'main' : 'off', word('role', role)),
      (member?.voter || member?.reserve) && badge('off', t(member.voter ? 'role.voter' : 'role.reserve'))),
    h('p.quiet', h('bdi', report?.board.model)),
    h('div', !report && (restarting ? h('div.note', problem(restarting)) : h('div.note', h('p', h('strong', failed ? t('silent.since', {ago: ago(member.since)}) : t('silent'))),
      h('p', t('board.check')), !failed && details([why]))),
    wrong.map(c => h('div.note', condition(c)))),
    report && figures(report, day),
    h('p.quiet.span', report && day?.load && t('chart.span', {span: between(0, day.load.length * known['health/day'].step_seconds * 1000)})),
    h('div.row', report && role === 'standby' && action('switchover', node), report && role !== 'guest' && action('reboot', node), !report && action('lost', node),
      report && role !== 'master' && remove),
    !report && remove && h('div.folds', h('details', h('summary', t('otherwise')), remove)));
}

export function view() {
  const members = new Map(known.members?.members.map(m => [m.node, m]));
  const rank = b => !b.report ? 0 : b.wrong.length ? 1 : 2;
  const boards = known.health?.nodes
    .map(n => ({...n, member: members.get(n.node), wrong: n.conditions?.filter(c => c.status) ?? []}))
    .sort((a, b) => rank(a) - rank(b));
  return [h('div.row.apart', h('h1', t('view.boards')), action('invite')),
    boards ? h('ul.grid.boards', boards.map(card)) : waiting()];
}
