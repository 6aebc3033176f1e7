// A job, such as a deployment of k3s or an update: its plan, and its progress.

import {h} from './dom.js';
import {t, word, number, ago} from './words.js';
import {badge, copyable, notes, said} from './parts.js';

const tones = {master: 'main', standby: 'ok', worker: 'ok', voter: 'off'};

// picture shows the boards in rows by their role, below the address that follows the master.
export function picture(plan) {
  const board = b => h(`li.board.${tones[b.role] ?? 'off'}`, h('strong', b.node), ' ', badge(tones[b.role] ?? 'off', word('role', b.role)),
    h('p.quiet', said(b.why)), notes('warning', b.warnings));
  const row = roles => h('ul', plan.boards.filter(b => roles.includes(b.role)).map(board));
  return [
    h('div.plan', plan.vip && h('p.address', t('deploy.vip'), ' ', h('code', plan.vip)), row(['master']), row(['standby']), row(['worker', 'voter'])),
    plan.version && h('p', `k3s ${plan.version}`, plan.from && [', ', t('deploy.from'), ' ', h('code', plan.from)]),
    plan.pod_network && h('p', t('deploy.networks', {pods: plan.pod_network, services: plan.service_network})),
    h('div', notes('warning', plan.warnings), h('div', {role: 'alert'}, notes('critical', plan.obstacles))),
    !plan.obstacles && !plan.steps.length && !plan.boards.some(b => b.silent) && h('p', t('deploy.nothing')),
  ];
}

// waiting tells what an update finds on each board.
export function waiting(plan) {
  const board = ({node, waits, warnings}) => h('li', h('strong', node), notes('warning', warnings),
    waits?.packages_unknown ? h('p', said(waits.packages_unknown)) : waits && plan.verb === 'update' && h('p', t('update.packages', {n: number(waits.package_count)}), ' ', waits.reboot && t('update.reboot')),
    waits?.packages && h('p.quiet', said(waits.packages.join(', '))));
  return [h('p', t(`about.${plan.verb}`)), h('ul.lines', plan.boards.map(board)),
    h('div', notes('warning', plan.warnings), h('div', {role: 'alert'}, notes('critical', plan.obstacles)))];
}

function line(job, {node, role}) {
  const steps = job.steps.filter(s => s.node === node);
  const now = steps.find(s => s.state !== 'done');
  const text = !now ? t('done') : now.state === 'planned' ? job.state === 'running' && t('deploy.waits')
    : now.state === 'failed' ? t('deploy.step.failed', {step: word('step', now.name)}) : word('step', now.name);
  return steps.length > 0 && h('li', h('strong', node), ' ', job.verb.startsWith('deploy') && badge(now?.state === 'failed' ? 'critical' : tones[role] ?? 'off', word('role', role)),
    h('progress', {max: steps.length, value: now ? steps.indexOf(now) : steps.length, 'aria-label': node}),
    h('p.quiet', text, now?.state === 'running' && [now.note && [': ', said(now.note)], now.total_bytes && `, ${number(Math.round(100 * (now.bytes ?? 0) / now.total_bytes))} %`]));
}

// progress shows a job, with the buttons that go on from there.
export function progress(job, buttons) {
  const warnings = job.steps.flatMap(s => s.warnings ?? []);
  return h('section.card.stack', h('h2', t(`${job.verb.startsWith('deploy') ? 'deploy' : 'update'}.${job.state}`, {by: job.by.split(/ from |@/)[0], ago: ago(job.ended ?? job.started)})),
    h('ul.lines', job.boards.map(b => line(job, b))), h('div', notes('critical', job.error && [job.error]), notes('warning', warnings)),
    job.state === 'done' && job.verb === 'deploy' && [h('p', t('deploy.kubectl')), copyable('sudo relevo kubernetes config')],
    h('div.row', buttons));
}
