// The frame around the views, the login, and the loop that asks while somebody looks.

import {h, show, speak} from './dom.js';
import {t, word, ago, language} from './words.js';
import {ask, known, link, login, failure, forget, refresh, hurry, keepSession, oldSince, stale, store, stored} from './cluster.js';
import {button, copyable, said, waiting, whyUnknown} from './parts.js';
import {close, present, redraw} from './actions.js';
import * as overview from './overview.js';
import * as apps from './apps.js';
import * as boards from './boards.js';
import * as services from './services.js';
import * as events from './events.js';
import * as notifications from './notifications.js';

const views = {overview, services, apps, boards, events, notifications};
const [header, main, footer] = [document.querySelector('header'), document.querySelector('main'), document.querySelector('footer')];
const current = () => Object.keys(views).find(name => location.hash === `#${name}`) ?? 'overview';
const questions = () => ['status', 'services', ...views[current()].questions];

function loginView() {
  return h('section.card.narrow', h('h1', t('login')),
    link.ended && h('div.note.warning', {role: 'alert'}, h('p', t(link.ended)), h('p', said(link.detail))),
    h('p', t('login.how')), copyable('sudo relevo web login'), h('p.quiet', t('login.then')));
}

function logout() {
  present(t('logout'), h('p', t('about.logout')), async () => {
    const name = link.session.name;
    await ask('logout', {}).then(() => forget(''), () => forget('logout.failed', `\`sudo relevo access revoke ${name}\``));
    store('session', false);
    draw();
  });
}

// trouble is the one warning that the screen is old, or a part of it. It has the age of the oldest part.
function trouble() {
  const error = questions().map(failure).find(Boolean);
  const times = questions().map(oldSince).filter(Boolean);
  const key = times.length ? stale() ? 'stale' : 'stale.since' : stale() ? 'stale.never' : error && 'stale.part';
  return key && h('div.note.warning', h('p', h('strong', t(key, {ago: times.length && ago(Math.min(...times))}))),
    error && h('p', error.status ? whyUnknown(error.message) : stale() && t('stale.page')));
}

let spoken;

function draw() {
  keepSession();
  const {session} = link;
  const name = current();
  const verdict = known.status && (stale() ? {tone: 'off', title: t('verdict.stale'), sentence: ''} : overview.verdict(known.status));
  document.title = verdict ? `${verdict.title} ${known.status.cluster} · ${t(`view.${name}`)}` : 'relevo';
  show(header, h('div.brand', h('img', {src: 'icon.svg', alt: ''}), known.status?.cluster ?? 'relevo',
    verdict && name !== 'overview' && h(`span.badge.${verdict.tone}`, verdict.title)),
  session && h('nav', Object.keys(views).map(v => h('a', {href: `#${v}`, 'aria-current': v === name && 'page'}, t(`view.${v}`)))));
  show(main, session ? [h('div', trouble()), h('div.view', {id: `view-${name}`}, known.status ? views[name].view() : waiting())] : loginView());
  show(footer, h('span', known.status && t('answered', known.status)), h('a', {href: 'ca.crt'}, t('certificate')),
    session && [h('span', `${session.name} (${word('access', session.role)})`), button(t('logout'), logout)]);
  redraw();
  const news = verdict ? `${verdict.title} ${verdict.sentence}` : '';
  if (news !== spoken) speak(spoken = news);
}

let busy = false;
let drawn = [];

// drawNews draws if an answer has come, or the age of an old one goes on.
function drawNews() {
  const state = [link.session, ...questions().flatMap(q => [known[q], link.failures[q], oldSince(q) && Date.now()])];
  if (state.some((x, i) => x !== drawn[i])) draw();
  drawn = state;
}

async function tick() {
  if (document.hidden || !link.session) return;
  drawNews();
  if (busy) return;
  busy = true;
  await refresh(questions()).finally(() => busy = false);
  drawNews();
}

// centre scrolls the menu, which is wider than a phone, so that a link and its neighbours show.
function centre(a) {
  a?.parentNode.scrollTo(a.offsetLeft - (a.parentNode.clientWidth - a.offsetWidth) / 2, 0);
}

async function arrive() {
  const [, code] = location.hash.match(/^#login=(\w*)/) ?? [];
  if (code != null) {
    if (!link.session) show(main, h('section.card.narrow', h('h1', t('login')), waiting()));
    await login(code).catch(error => {
      const [why, detail] = error.status === 410 ? ['login.used'] : ['login.failed', error.message];
      if (link.session) present(t('login'), [h('p', t(why)), h('p', said(detail))]);
      else forget(why, detail);
    });
    if (location.hash.startsWith('#login=')) history.replaceState(null, '', location.pathname); // Until now a reload had to find the code.
  }
  hurry();
  draw();
  centre(header.querySelector('[aria-current]'));
  tick();
}

document.documentElement.lang = language;
addEventListener('relevo-changed', draw);
addEventListener('hashchange', () => {
  close();
  arrive().then(() => main.focus({preventScroll: true}));
});
addEventListener('storage', ({key}) => { // another tab has logged in or out
  if (key !== 'relevo.session') return;
  forget('');
  link.session = stored('session');
  draw();
});
document.addEventListener('visibilitychange', tick);
setInterval(tick, 1000);
arrive();
