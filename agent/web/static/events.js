// What has happened: changes of master with their reasons, conditions of boards, and who did what.

import {h} from './dom.js';
import {t, word, number, ago, date} from './words.js';
import {ask, known, changed} from './cluster.js';
import {badge, button, said, waiting} from './parts.js';
import {story, unplanned} from './story.js';

export const questions = ['history', 'audit', 'health/day'];
const portion = 50;
const chosen = {kind: 'all', shown: portion};
const opened = new Map(); // by term: the explanation, an error, or null while it is asked for

async function toggle(term) {
  if (!opened.delete(term)) {
    opened.set(term, null);
    changed();
    const answer = await ask(`explain?term=${term}`).catch(error => error);
    if (opened.has(term)) opened.set(term, answer);
  }
  changed();
}

function explanation(change, answer) {
  if (!answer) return waiting();
  if (answer instanceof Error) return h('p', said(answer.message));
  const offset = sight => `${number(Math.round((new Date(sight.at) - new Date(answer.knew ?? change.at)) / 100) / 10 || 0)} s`;
  return h('div.card', [change.reason, ...change.notes ?? []].map(note => h('p', said(note))),
    answer.timeline?.length ? h('ol.sights', answer.timeline.map(s => h('li', h('span.quiet', offset(s)), h('span', h('strong', s.node), ' ', said(s.text)))))
      : h('p.quiet', t('event.forgotten')));
}

// Each source gives its events. Only those that are shown are drawn.
const sources = {
  masters: () => known.history.changes.map(c => ({at: c.at, tone: unplanned(c) ? 'warning' : 'main', draw: () => [
    h('p', h('strong', story(c))),
    h('p', button(t('event.why'), () => toggle(c.term), {'aria-expanded': `${opened.has(c.term)}`})),
    opened.has(c.term) && explanation(c, opened.get(c.term))]})),
  conditions: () => Object.entries(known['health/day']?.nodes ?? {}).flatMap(([node, day]) => (day.changes ?? []).map(c => ({
    at: c.since, tone: c.status ? 'warning' : 'ok', draw: () => [
      h('p', h('strong', `${node}: ${word('condition', c.type)}`), ' ', !c.status && badge('off', t(c.status === false ? 'event.over' : 'unknown'))),
      c.status && h('p', said(c.message))]}))),
  orders: () => (known.audit?.records ?? []).filter(r => r.action !== 'new term').map(r => ({at: r.at, tone: 'off', draw: () => [
    h('p', h('strong', h('bdi', r.by || r.node)), ': ', said(`${r.action} ${r.target ?? ''}`), ' ', r.outcome !== 'done' && badge('warning', word('outcome', r.outcome))),
    h('p', h('bdi', r.why))]})),
};

function choose(what) {
  Object.assign(chosen, what);
  changed();
}

export function view() {
  const kinds = Object.keys(sources);
  const events = known.history && kinds.filter(kind => ['all', kind].includes(chosen.kind)).flatMap(kind => sources[kind]())
    .filter(e => e.at).sort((a, b) => Date.parse(b.at) - Date.parse(a.at));
  return [
    h('h1', t('view.events')),
    h('div.tabs', ['all', ...kinds].map(kind => button(t(`events.${kind}`), () => choose({kind}), {'aria-pressed': `${kind === chosen.kind}`}))),
    !events ? waiting() : !events.length ? h('p.quiet', t('events.none'))
      : h('ol.timeline', events.slice(0, chosen.shown).map(e => h(`li.${e.tone}`, h('p.quiet', `${ago(e.at)} · ${date(e.at)}`), e.draw()))),
    events?.length > chosen.shown && h('p', button(t('more'), () => choose({shown: chosen.shown + portion}))),
  ];
}
