// The one button for the last resort that the status advises: `relevo recover`, or `relevo failover --force`.

import {h} from './dom.js';
import {t, list, moment} from './words.js';
import {known, may, serves} from './cluster.js';
import {button, copyable} from './parts.js';
import {findings, planned, present, report} from './actions.js';

// loss tells what a plan gives up.
function loss({to, checks}, lost) {
  const {problems, standbys} = known.status;
  const fresh = standbys.find(s => s.node === to)?.fresh_at;
  if (!to) return t('rescue.masterless');
  if (problems.some(p => p.code === 'partner-awaited')) return t('rescue.meanwhile', {lost});
  if (checks.some(c => c.check === 'data' && c.result === 'ok')) return t('rescue.nothing');
  return fresh ? t('rescue.since', {to, when: moment(fresh)}) : t('rescue.unknown', {to});
}

function outcome({to}) {
  if (!to) return known.status.quorum.have_quorum ? ['ok', t('rescue.masterless')] : ['main'];
  return serves() ? ['ok', t('switchover.done', {to: known.status.master.node})] : ['main', t('rescue.running', {to})];
}

function rescue(title, {verb, node}) {
  planned(title, verb === 'recover' ? {verb} : {verb, to: node, force: true}, ({plan}, give, again) => {
    const checks = h('details', {open: !plan.possible && !plan.wait_seconds}, h('summary', t('details')), findings(plan.checks));
    if (!plan.possible) {
      return present(title, [h('p', plan.wait_seconds ? t('rescue.wait', {seconds: plan.wait_seconds}) : t('switchover.impossible')), checks], again, t('deploy.again'), t('close'));
    }
    const lost = plan.lost && list(plan.lost);
    present(title, [lost && h('p.note.warning', t('rescue.off', {lost})), h('p', h('strong', loss(plan, lost))), checks],
      () => give({to: plan.lost?.join() ?? node, digest: plan.digest}, report(title, () => outcome(plan))), t('rescue.confirm'));
  });
}

// way returns the button, or else where to find it. A recovery is ordered on the host that goes on.
function way(advised) {
  const {verb, node, page} = advised;
  if (verb === 'recover' && node !== known.status.node) {
    return page ? h('p', h('a', {href: page}, t('rescue.elsewhere', advised))) : [h('p', t('rescue.nopage', advised)), copyable('sudo relevo recover')];
  }
  if (!may('admin')) return [h('p', t('rescue.admin')), copyable('sudo relevo web login --role admin')];
  const title = t('rescue.begin', advised);
  return h('div.row', button(title, () => rescue(title, advised)));
}

export function rescueCard() {
  const advised = known.status.rescue;
  return advised && h('section.card.edge.critical', h('p', t('rescue.about', advised)), way(advised));
}
