// What the page knows of the cluster, and how it asks.

import {setClock} from './words.js';

// known has the last answer to each question. It stays when nobody answers.
export const known = {};
// link has the session, why there is none, and when the status was last heard.
export const link = {session: stored('session') ?? history.state, ended: '', detail: '', heard: 0, failures: {}};

// Seconds after which a question is asked again. Most of them make the agent ask every board.
const every = {status: 3, members: 3, job: 3, apps: 3, services: 3, 'services?browse': 6, health: 10, history: 6, 'history/events': 6, audit: 15, notifications: 6, 'health/day': 30,
  workloads: 3, pods: 15, volumes: 60};
let asked = {};

export function stored(key) {
  try {
    return JSON.parse(localStorage.getItem(`relevo.${key}`));
  } catch {
    return null; // the browser permits no storage
  }
}

export function store(key, value) {
  try {
    localStorage.setItem(`relevo.${key}`, JSON.stringify(value));
  } catch {
    // Then it lasts as long as the page is open.
  }
}

// keepSession puts the session where a reload finds it. Safari empties the storage of a page that nobody has touched
// for seven days, so the tab's history has it, too. A logout stores false, which is not mistaken for that.
export function keepSession() {
  if (history.state?.half !== link.session?.half) history.replaceState(link.session, '');
  if (link.session && stored('session') === null) store('session', link.session);
}

// changed has the page drawn again.
export const changed = () => dispatchEvent(new Event('relevo-changed'));

export function may(role) {
  const roles = ['viewer', 'operator', 'admin'];
  return roles.indexOf(link.session.role) >= roles.indexOf(role);
}

// ask makes a request, with a body a POST. The error of a refusal has the status.
export async function ask(path, body) {
  const limit = new AbortController();
  const timer = setTimeout(() => limit.abort(), body ? 310000 : 10000);
  try {
    const response = await fetch(`api/${path}`, {
      method: body ? 'POST' : 'GET',
      body: JSON.stringify(body),
      headers: {'Relevo-Session': link.session?.half ?? ''},
      signal: limit.signal,
    });
    if (path === 'status' && response.ok) setClock(response.headers.get('Date'));
    // With these characters a name could turn the text around it.
    const text = (await response.text()).replace(/[\u202a-\u202e\u2066-\u2069]/g, '');
    if (response.ok) return JSON.parse(text);
    throw Object.assign(new Error(text.startsWith('{') ? JSON.parse(text).error : response.statusText), {status: response.status});
  } finally {
    clearTimeout(timer);
  }
}

// login tries for half a minute, since the voters cannot agree on an access while their arbiter changes.
export async function login(code, until = performance.now() + 30000) {
  try {
    link.session = await ask('login', {code});
  } catch (error) {
    if (error.status === 410 || performance.now() > until) throw error;
    await new Promise(resolve => setTimeout(resolve, 3000));
    return login(code, until);
  }
  link.ended = link.detail = '';
  store('session', link.session);
}

// forget takes everything off the screen. why is the key of a text.
export function forget(why, detail = '') {
  Object.assign(link, {session: null, ended: why, detail, heard: 0, failures: {}});
  for (const question in known) delete known[question];
  store('services', null);
  document.querySelector('dialog').close();
  hurry();
}

// hurry makes all questions due.
export function hurry() {
  asked = {};
}

// refresh asks those questions that are due, one after the other, so that one connection is enough.
export async function refresh(questions) {
  const session = link.session;
  const slower = Math.max(1, (known.members?.members.length ?? 0) / 20);
  for (const question of questions) {
    if (performance.now() - (asked[question] ?? -Infinity) < (link.failures[question] ? Math.min(6, every[question]) : every[question]) * slower * 1000) continue;
    if (question !== 'status' && link.failures.status) return;
    if (question === 'volumes' && !serves()) { // only a master knows them
      delete link.failures[question];
      continue;
    }
    if (question === 'workloads' && !known.status.workloads) { // the question would wait for a master that is gone
      asked[question] = performance.now();
      known.workloads = {unknown: !serves() && 'no master serves'};
      delete link.failures[question];
      continue;
    }
    asked[question] = performance.now();
    const answer = await ask(question).catch(error => error);
    if (link.session !== session) return;
    if (!(answer instanceof Error)) {
      known[question] = answer;
      delete link.failures[question];
      if (question === 'status') link.heard = Date.now();
    } else if (answer.status === 401 || answer.status === 403) {
      return forget('login.ended');
    } else {
      link.failures[question] = answer;
    }
  }
}

// serves reports whether a master runs a working API.
export const serves = () => known.status?.master?.api === 'ok' && !known.status.master.state;

// stale reports whether the screen may show what is no longer true.
export const stale = () => Boolean(link.failures.status) || link.heard > 0 && Date.now() - link.heard > 25000;

// restarts returns the problem that tells of a board's planned restart, if there is one.
export const restarts = node => known.status?.problems?.find(p => p.code === 'board-restarts' && p.values.node === node);
