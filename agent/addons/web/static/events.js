// What has happened: the story of boards and services, and apart from it who did what.

import {h} from './dom.js';
import {t, text, word, number, ago, apart, date} from './words.js';
import {ask, known, changed} from './cluster.js';
import {badge, button, details, recordTitle, said, waiting} from './parts.js';
import {story, podsStory, unplanned} from './story.js';

export let questions = ['history', 'history/events', 'health/day']; // those of the tab that is open
const portion = 50;
const chosen = {tab: 'story', shown: portion};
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
  const offset = sight => `${number(Math.round((Date.parse(sight.at) - Date.parse(answer.knew ?? change.at)) / 100) / 10 || 0)} s`;
  return h('div.card', [change.reason, ...change.notes ?? []].map(note => h('p', said(note))),
    answer.timeline?.length ? h('ol.sights', answer.timeline.map(s => h('li', h('span.quiet', offset(s)), h('span', h('strong', s.node), ' ', said(s.text)))))
      : h('p.quiet', t('event.forgotten')));
}

// Each of these returns rows. Only those that are shown are drawn.
const masters = () => (known.history?.changes ?? []).map(c => ({at: c.at, tone: unplanned(c) ? 'warning' : 'main', draw: () => [
  h('p', story(c)),
  h('p', button(t('event.why'), () => toggle(c.term), {'aria-expanded': `${opened.has(c.term)}`})),
  opened.has(c.term) && explanation(c, opened.get(c.term))]}));

const losses = () => (known.history?.losses ?? []).map(loss => ({at: loss.at, tone: loss.back_at && !loss.kept ? 'ok' : 'warning', draw: () => h('p', podsStory(loss))}));

const moves = () => (known.history?.moves ?? []).map(move => ({at: move.at, tone: move.copied ? 'warning' : 'main', draw: () =>
  h('p', t(text(`event.move.${move.kind}`) ? `event.move.${move.kind}` : 'event.move', {...move, name: apart(recordTitle(move.name))}), ' ',
    move.copied && t('event.move.copy', {date: date(move.copied)}))}));

const comings = () => (known['history/events']?.events ?? []).map(e => ({at: e.at, tone: e.up ? 'ok' : e.planned ? 'off' : e.service ? 'warning' : 'critical', draw: () =>
  h('p', t(`event.${e.service ? 'service' : 'board'}.${e.up ? 'up' : e.planned ? 'restarts' : 'down'}`, {...e, service: apart(e.service)}),
    e.service && e.node && [' ', badge('off', e.node)])}));

const conditions = () => Object.entries(known['health/day']?.nodes ?? {}).flatMap(([node, day]) => (day.changes ?? []).map(c => ({
  at: c.since, tone: c.status ? 'warning' : 'ok', draw: () => [
    h('p', `${node}: ${word('condition', c.type)}`, ' ', !c.status && badge('off', t(c.status === false ? 'event.over' : 'unknown'))),
    c.status && details([c.message])]})));

const orders = () => (known.audit?.records ?? []).filter(r => r.action !== 'new term').map(r => ({at: r.at, tone: 'off', draw: () => [
  h('p', h('strong', h('bdi', r.by || r.node)), ': ', said(`${r.action} ${r.target ?? ''}`), ' ', r.outcome !== 'done' && badge('warning', word('outcome', r.outcome))),
  h('p.quiet', h('bdi', r.why))]}));

// gaps names what the story lacks.
function gaps() {
  const parts = [known.history, known['history/events']].flatMap(answer => answer?.gaps ?? []).map(gap => gap.part);
  const since = known['history/events']?.since;
  const note = (key, ...missing) => missing.some(part => parts.includes(part)) && h('p.note.warning', t(key));
  return [note('gap.master', 'losses', 'moves'), note('gap.quorum', 'changes', 'events'),
    h('p.quiet', since && t('gap.since', {date: date(since)}))];
}

const tabs = {
  story: {questions, gaps, rows: () => [...masters(), ...losses(), ...moves(), ...comings(), ...conditions()]},
  audit: {questions: ['audit'], rows: orders},
};

function choose(what) {
  Object.assign(chosen, {shown: portion}, what);
  questions = tabs[chosen.tab].questions;
  changed();
}

export function view() {
  const rows = tabs[chosen.tab].rows().filter(e => e.at).sort((a, b) => Date.parse(b.at) - Date.parse(a.at));
  return [
    h('h1', t('view.events')),
    h('div.tabs', Object.keys(tabs).map(tab => button(t(`events.${tab}`), () => choose({tab}), {'aria-pressed': `${tab === chosen.tab}`}))),
    h('div', tabs[chosen.tab].gaps?.()),
    rows.length ? h('ol.timeline', rows.slice(0, chosen.shown).map(e => h(`li.${e.tone}`, h('p.quiet', `${ago(e.at)} · ${date(e.at)}`), e.draw())))
      : questions.some(q => known[q]) ? h('p.quiet', t('events.none')) : waiting(),
    rows.length > chosen.shown && h('p', button(t('more'), () => choose({shown: chosen.shown + portion}))),
  ];
}
