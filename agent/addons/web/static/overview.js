// The first view answers two questions: is all well, and where are my services?

import {h} from './dom.js';
import {t, number, ago, age, apart, list, moment, some} from './words.js';
import {known, stale} from './cluster.js';
import {badge, copyable, details, recordTitle} from './parts.js';
import {action} from './actions.js';
import {byCause, problemCard} from './problems.js';
import {rescueCard} from './rescue.js';
import {progress} from './deploy.js';
import {story, unplanned} from './story.js';
import {allServices, tiles} from './services.js';
import {alarming, firstWorkloads} from './workloads.js';

export const questions = ['members', 'job', 'history', 'workloads'];
const mostTiles = 12;
const mostFailovers = 3;

const deploying = () => known.job?.job?.state === 'running' && known.job.job.verb === 'deploy';

const fateTexts = {back: 'incident.over', 'disk-failed': 'incident.disk'};

// news tells what has happened to hosts, which of their services run again, and which announced ones do not answer.
function news({fates = [], workloads}) {
  const hosts = fates.filter(f => f.failed_at).map(f => t(fateTexts[f.state] ?? 'story.failed', {previous: f.node, when: moment(f.failed_at)}));
  const back = workloads?.affected?.filter(w => w.state === 'running').map(w => w.title) ?? [];
  const silent = silentServices();
  return [...hosts, back.length > 0 && t('incident.back', {names: some(back)}),
    silent.length > 0 && t(silent.length > 1 ? 'verdict.services' : 'verdict.service', {names: some(silent)})].filter(Boolean).join(' ');
}

const silentServices = () => [...new Set(known.services?.services.filter(s => s.health === 'failing').map(s => s.name))];

// awaitedHost returns the host with the newest data, while no other may serve without it.
function awaitedHost({master, problems}) {
  const outdated = problems.find(p => p.code === 'partner-awaited' || p.code?.startsWith('data-outdated') && p.case === 'absent');
  if (outdated) return outdated.values?.other;
  return problems.some(p => p.case === 'behind') && (master?.node ?? problems.find(p => p.case === 'needed')?.values?.node);
}

// headline chooses the words for a status. It grades nothing.
function headline(status) {
  const {state, master, failover, problems, pause, quorum, workloads, services_only: servicesOnly} = status;
  const broken = master?.api && master.api !== 'ok';
  const phase = !master ? 'none' : master.state || (broken ? 'broken' : 'serves');
  const who = t(`master.${phase}`, master);
  const has = code => problems.some(p => p.code === code);
  if (has('powering-off')) return [t('problem.powering-off'), ''];
  if (has('vip-outside')) return [t('verdict.unreachable'), t('verdict.network')];
  if (has('vip-missing')) return [t('verdict.unreachable'), `${who}.`];
  if (phase !== 'serves' && !servicesOnly) {
    const awaited = awaitedHost(status);
    if (awaited) return [t('verdict.awaits', {node: awaited}), `${who}.`];
    return quorum.have_quorum && ['starting', 'stopping'].includes(phase) ? [t('verdict.changing'), `${who}.`] : [`${who}.`, ''];
  }
  const sentence = servicesOnly ? t('services.only') : `${who}; ${t(pause ? 'failover.paused' : failover.possible ? 'failover.to' : failover.manual ? 'failover.manual' : 'failover.none', failover)}.`;
  const down = workloads?.affected?.filter(alarming) ?? [];
  const fewer = workloads?.running < workloads?.total;
  if (down.length) return [t(down.length > 1 || workloads.total - workloads.running > 1 ? 'verdict.workloads' : 'verdict.workload', {...workloads, name: apart(down[0].title)}), sentence];
  if (pause) return [t('verdict.paused'), sentence];
  if (state === 'ok') return [t(fewer || silentServices().length ? 'verdict.cluster' : 'verdict.ok'), fewer ? `${t('verdict.workloads', workloads)} ${sentence}` : sentence];
  return [t(fewer ? 'verdict.workloads' : workloads?.affected ? 'verdict.running' : `verdict.${state}`, workloads), sentence];
}

// verdict puts the status into plain words. The first deployment has no master yet, which is no reason for alarm.
export function verdict(status) {
  const [title, sentence] = headline(status);
  if (!status.term && deploying()) return {tone: 'warning', title: t('verdict.deploying'), sentence};
  return {tone: status.state === 'unknown' ? 'warning' : status.state, title, sentence};
}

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

// writer shows the backups of one host. Of a missing one the cluster remembers only the newest file.
function writer(w) {
  const {newest} = w;
  const proof = w.missing ? t('backup.missing', w) : w.started ? t('backup.started', {ago: ago(w.started.at)}) : t('backup.unstarted');
  const lacking = newest?.applications_without_data?.map(recordTitle) ?? [];
  return h('li', h('p.large', newest ? ago(newest.at) : '–'),
    h('p.quiet', newest ? t('backup.where', {node: w.node, size: number((newest.bytes + (newest.data_bytes ?? 0)) / 1e6)}) : t('backup.never', w), ' ', (newest || w.missing) && proof),
    Object.entries({without: lacking, unprotected: newest?.services_with_unprotected_data ?? []}).map(([why, names]) =>
      names.length > 0 && h('p.note.warning', t(`backup.${why}`, {names: list(names.map(apart))}))),
    w.running ? h('p', {role: 'status'}, t('backup.running'))
      : w.folder && !w.missing && h('div.row', action('backup', w.node), (w.data_undecided || lacking.length > 0) && !w.applications && action('backup-data', w.node)));
}

const backupCard = ({backups = []}) => h('section.card', h('h2', t('backup')),
  !backups.length && [h('p.quiet', t('backup.none')), copyable('sudo relevo backup /media/usb --nightly')], h('ul.lines', backups.map(writer)));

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

const passes = p => p.passes && p.case !== 'cordoned' || ['countdown', 'recovering'].includes(p.case);

const problemList = (heading, problems) => h('section', problems.length > 0 && [h('h2', t(heading)), h('ul.stack', byCause(problems).map(problemCard))]);

export function view() {
  const status = known.status;
  const problems = status.term > 0 || !deploying() ? status.problems : [];
  const job = known.job?.job;
  const {tone, title, sentence} = verdict(status);
  const told = !stale() && news(status);
  const pages = allServices().filter(s => s.url && s.origin !== 'browsed');
  const ofMaster = status.services_only ? [] : ['switchover', status.pause ? 'resume' : 'pause', 'rehearse', 'acknowledge'];
  const buttons = [...ofMaster, 'invite', 'update', 'deploy'].map(name => action(name)).filter(Boolean);
  return [
    h(`section.verdict.${stale() ? 'off' : tone}`, h('span', {'aria-hidden': true}, stale() ? '?' : tone === 'ok' ? '✓' : '!'),
      h('div', h('h1', stale() ? t('verdict.stale') : title), h('p', told), h(told ? 'p.quiet' : 'p', stale() && `${t('verdict.last')} `, sentence))),
    h('div', !stale() && rescueCard()),
    h('div', job?.state !== 'done' && jobCard(job)),
    problemList('problems', problems.filter(p => !passes(p))),
    problemList('problems.passing', problems.filter(passes)),
    h('section', firstWorkloads()),
    h('section', happened()),
    h('div', job?.state === 'done' && jobCard(job)),
    h('section', pages.length > 0 && [h('h2', t('services.announced')), tiles(pages.slice(0, mostTiles)),
      pages.length > mostTiles && h('p', h('a', {href: '#services'}, t('services.more')))]),
    h('div.grid.fit', status.services_only ? [votersCard(status), !status.no_deploy && kubernetesCard()] : [masterCard(status), standbysCard(status), votersCard(status), backupCard(status)]),
    h('section', buttons.length > 0 && [h('h2', t('actions')), h('div.row', buttons)]),
  ];
}
