// The first view answers two questions: is all well, and where are my services?

import {h} from './dom.js';
import {t, number, ago, age, apart, list, moment, some} from './words.js';
import {known, stale} from './cluster.js';
import {badge, copyable, details} from './parts.js';
import {action} from './actions.js';
import {byCause, problemCard} from './problems.js';
import {progress} from './deploy.js';
import {story, unplanned} from './story.js';
import {allServices, tiles} from './services.js';
import {alarming, firstWorkloads} from './workloads.js';

export const questions = ['members', 'job', 'history', 'workloads'];
const mostTiles = 12;
const mostFailovers = 3;

const deploying = () => known.job?.job?.state === 'running' && known.job.job.verb === 'deploy';

// fate tells when a host failed, if that is known, and whether it is back.
function fate(node) {
  const member = known.members?.members.find(m => m.node === node);
  const loss = known.history?.losses?.find(l => l.node === node && age(l.at) < 86400);
  const at = loss?.last_heard ?? loss?.at ?? (member?.status === 'failed' && member.since);
  return at && t(loss?.disk_failed ? 'incident.disk' : member?.status === 'alive' ? 'incident.over' : 'story.failed', {previous: node, when: moment(at)});
}

// incident tells what has happened to the hosts of some services, and which of those run again.
function incident(affected = []) {
  const back = affected.filter(w => w.state === 'running').map(w => w.title);
  return [...[...new Set(affected.map(w => w.incident))].map(fate), back.length > 0 && t('incident.back', {names: some(back)})].filter(Boolean).join(' ');
}

// verdict puts the status into plain words.
export function verdict({term, master, failover, problems, pause, quorum, workloads, services_only: servicesOnly}) {
  const broken = master?.api && master.api !== 'ok';
  const state = !master ? 'none' : master.state || (broken ? 'broken' : 'serves');
  const who = t(`master.${state}`, master);
  if (problems.some(p => p.code === 'powering-off')) return {tone: 'warning', title: t('problem.powering-off'), sentence: ''};
  if (problems.some(p => p.code === 'vip-outside')) return {tone: 'critical', title: t('verdict.unreachable'), sentence: t('verdict.network')};
  if (problems.some(p => p.code === 'vip-missing')) return {tone: 'critical', title: t('verdict.unreachable'), sentence: `${who}.`};
  if (!term && deploying()) return {tone: 'warning', title: t('verdict.deploying'), sentence: `${who}.`};
  if (state !== 'serves' && !servicesOnly) {
    const passes = quorum.have_quorum && (state === 'starting' || state === 'stopping');
    return {tone: passes ? 'warning' : 'critical', title: t(passes ? 'verdict.changing' : 'verdict.down'), sentence: `${who}.`};
  }
  const sentence = servicesOnly ? t('services.only') : `${who}; ${t(pause ? 'failover.paused' : failover.possible ? 'failover.to' : failover.manual ? 'failover.manual' : 'failover.none', failover)}.`;
  const down = workloads?.affected?.filter(alarming) ?? [];
  if (down.length) return {tone: 'critical', title: t(down.length > 1 ? 'verdict.workloads' : 'verdict.workload', {...workloads, name: apart(down[0].title)}), sentence};
  if (pause) return {tone: 'warning', title: t('verdict.paused'), sentence};
  const tone = !failover.possible && !failover.manual && !servicesOnly || problems.some(p => p.severity === 'critical') ? 'critical' : problems.length ? 'warning' : 'ok';
  const silent = [...new Set(known.services?.services.filter(s => s.health === 'failing').map(s => apart(s.name)))];
  if (tone === 'ok' && silent.length) {
    const title = t(`verdict.${['service', 'services'][silent.length - 1] ?? 'services.many'}`, {names: list(silent.slice(0, 2)), first: silent[0], more: silent.length - 1});
    return {tone: 'warning', title, sentence};
  }
  if (workloads?.running < workloads?.total) return {tone: tone === 'ok' ? 'warning' : tone, title: t('verdict.workloads', workloads), sentence};
  if (workloads?.affected && tone !== 'ok') return {tone: 'warning', title: t('verdict.running'), sentence};
  if (tone === 'ok' && workloads?.unknown) return {tone: 'warning', title: t('verdict.unknown'), sentence};
  return {tone, title: t(`verdict.${tone}`), sentence};
}

// passes reports whether a problem ends by itself.
const passes = ({code = ''}) => code.endsWith('.wait') || ['master-changing', 'board-restarts', 'vote-suspended'].includes(code);

function masterCard({master, vip}) {
  const address = master?.api_url ?? vip?.address.split('/')[0];
  return h('section.card', h('h2', t('role.master')), h('p.large', master?.node ?? '–'),
    master?.since && h('p.quiet', t('master.since', {ago: ago(master.since)})),
    address && [h('p.quiet', t('master.address')), copyable(address)]);
}

const kubernetesCard = () => h('section.card', h('h2', 'Kubernetes'), h('p.quiet', t('kubernetes.none')), copyable('sudo relevo deploy k3s'));

function standbysCard({standbys}) {
  const freshness = s => s.lag_seconds != null && t(s.lag_seconds < 3 ? 'copy.fresh' : 'copy.old', {seconds: number(Math.round(s.lag_seconds))});
  return h('section.card', h('h2', t('standbys')), !standbys.length && h('p.quiet', t('standbys.none')),
    h('ul.lines', standbys.map(s => h('li', h('strong', s.node), ' ', badge(s.ready ? 'ok' : 'warning', t(s.ready ? 'ready' : 'unready')),
      s.hot && [' ', badge('ok', t('hot'))],
      s.ready ? h('p.quiet', freshness(s)) : details([s.why])))));
}

function votersCard({quorum}) {
  const dot = m => h(`li.${m.status === 'alive' ? 'ok' : 'critical'}`, m.node, m.status !== 'alive' && h('small', t('silent')));
  return h('section.card', h('h2', t('voters')), h('ul.dots', known.members?.members.filter(m => m.voter).map(dot)),
    h('p.quiet', t('voters.count', {...quorum, needed: Math.floor(quorum.voters / 2) + 1})));
}

function backupCard({backups = []}) {
  const proof = w => w.started ? t('backup.started', {ago: ago(w.started.at)}) : t('backup.unstarted');
  return h('section.card', h('h2', t('backup')), !backups.length && [h('p.quiet', t('backup.none')), copyable('sudo relevo backup /media/usb')],
    h('ul.lines', backups.map(w => h('li', h('p.large', w.newest ? ago(w.newest.at) : '–'),
      h('p.quiet', w.newest ? [t('backup.where', {node: w.node, size: number(w.newest.bytes / 1e6)}), ' ', proof(w)] : t('backup.never', w)),
      w.running ? h('p', {role: 'status'}, t('backup.running')) : w.folder && action('backup', w.node)))));
}

// jobCard shows a job while it runs, and for a while after its end.
function jobCard(job) {
  const hours = {running: Infinity, failed: 24, done: 1}[job?.state];
  return hours && age(job.ended ?? job.started) < hours * 3600 &&
    progress(job, job.state === 'running' ? action('job-stop') : job.state === 'failed' && ['deploy', 'update'].includes(job.verb) && action(job.verb));
}

// happened tells of the failovers of the last day, and of an older one whose board is still missing.
function happened() {
  const missing = node => known.members?.members.some(m => m.node === node && m.status === 'failed');
  const failovers = known.history?.changes.filter((c, i) => unplanned(c) && (age(c.at) < 86400 || i === 0 && missing(c.previous))) ?? [];
  const lostSince = ({term}) => known.history.changes.some(c => c.term > term && c.previous !== c.holder && !c.lossless);
  return failovers.length > 0 && [h('h2', t('happened')),
    h('div.card.stack', failovers.slice(0, mostFailovers).map(c => h('p', story(c, lostSince(c)))), h('p', h('a', {href: '#events'}, t('happened.more'))))];
}

export function view() {
  const status = known.status;
  const job = known.job?.job;
  const {tone, title, sentence} = verdict(status);
  const news = !stale() && incident(status.workloads?.affected);
  const pages = allServices().filter(s => s.url && s.origin !== 'browsed');
  const ofMaster = status.services_only ? [] : ['switchover', status.pause ? 'resume' : 'pause', 'rehearse', 'acknowledge'];
  const buttons = [...ofMaster, 'invite', 'update', 'deploy'].map(name => action(name)).filter(Boolean);
  return [
    h(`section.verdict.${stale() ? 'off' : tone}`, h('span', {'aria-hidden': true}, stale() ? '?' : tone === 'ok' ? '✓' : '!'),
      h('div', h('h1', stale() ? t('verdict.stale') : title), h('p', news), h(news ? 'p.quiet' : 'p', stale() && `${t('verdict.last')} `, sentence))),
    h('div', job?.state !== 'done' && jobCard(job)),
    h('section', status.problems.length > 0 && (status.term > 0 || !deploying()) && [h('h2', t(status.problems.every(passes) ? 'problems.passing' : 'problems')), h('ul.stack', byCause(status.problems).map(problemCard))]),
    h('section', firstWorkloads()),
    h('section', happened()),
    h('div', job?.state === 'done' && jobCard(job)),
    h('section', pages.length > 0 && [h('h2', t('services.announced')), tiles(pages.slice(0, mostTiles)),
      pages.length > mostTiles && h('p', h('a', {href: '#services'}, t('services.more')))]),
    h('div.grid.fit', status.services_only ? [votersCard(status), !status.no_deploy && kubernetesCard()] : [masterCard(status), standbysCard(status), votersCard(status), backupCard(status)]),
    h('section', buttons.length > 0 && [h('h2', t('actions')), h('div.row', buttons)]),
  ];
}
