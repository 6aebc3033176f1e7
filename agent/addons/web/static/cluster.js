// What the page knows of the cluster, and how it asks.

import {age, now, setClock} from './words.js';

// known has the last answer to each question. It stays when nobody answers.
export const known = {};
// link has the session, or why there is none. For each question it has when it was last answered, and why not since.
export const link = {session: stored('session') ?? history.state, ended: '', detail: '', heard: {}, failures: {}};

// Seconds after which a question is asked again. Most of them make the agent ask every board.
const every = {status: 3, members: 3, job: 3, apps: 3, services: 3, 'services?browse': 6, health: 10, history: 6, 'history/events': 6, audit: 15, notifications: 6, 'health/day': 30,
  workloads: 3, pods: 15, volumes: 60};
const patience = 5000; // milliseconds, after which an answer is late
const pending = new Map(); // since when, by question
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
export async function ask(path, body, headers) {
  const limit = new AbortController();
  const timer = setTimeout(() => limit.abort(), body ? 310000 : 10000);
  try {
    const response = await fetch(`api/${path}`, {
      method: body ? 'POST' : 'GET',
      body: JSON.stringify(body),
      headers: {'Relevo-Session': link.session?.half ?? '', ...headers},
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

// login tries for half a minute, since the voters cannot agree on an access while their arbiter changes. With
// its secret this browser can repeat a login whose answer a reload has lost.
export async function login(code, until = performance.now() + 30000) {
  if (!stored('browser')) store('browser', crypto.getRandomValues(new Uint32Array(4)).join('-'));
  try {
    link.session = await ask('login', {code}, {'Relevo-Browser': stored('browser') ?? ''});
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
  Object.assign(link, {session: null, ended: why, detail, heard: {}, failures: {}});
  for (const question in known) delete known[question];
  store('services', null);
  document.querySelector('dialog').close();
  hurry();
}

// hurry makes all questions due.
export function hurry() {
  asked = {};
}

// noMaster is the reason for a question that was not asked.
export const noMaster = 'no master serves';

// fetchAnswer returns the answer to a question, or an error. It asks nothing that would wait for a master that is gone.
async function fetchAnswer(question) {
  if (question === 'volumes' && !(serves() && known.status.workloads)) return {unknown: noMaster};
  if (question === 'workloads' && !known.status.workloads) return serves() ? {} : {unknown: noMaster};
  return ask(question).catch(error => error);
}

const hasList = answer => answer && !answer.unknown && Object.values(answer).some(value => Array.isArray(value) && value.length > 0);

// placement changes with the claims. Counting their bytes is work for the hosts, so they are otherwise asked for seldom.
const placement = apps => JSON.stringify(apps?.namespaces?.map(n => [n.name, n.state, n.board, n.copy_board]));

// update asks one question. An answer that only says why the list is unknown replaces no list.
async function update(question) {
  const {session} = link;
  asked[question] = performance.now();
  pending.set(question, asked[question]);
  const answer = await fetchAnswer(question);
  pending.delete(question);
  if (link.session !== session) return;
  if (answer instanceof Error) {
    link.failures[question] = answer;
    if ('status' in answer && (answer.status === 401 || answer.status === 403)) {
      forget('login.ended');
      changed();
    }
  } else if (answer?.unknown && hasList(known[question]) && !known.status.services_only) {
    link.failures[question] = {status: 200, message: answer.unknown};
  } else {
    if (question === 'apps' && placement(answer) !== placement(known.apps)) delete asked.volumes;
    known[question] = answer;
    link.heard[question] = now();
    delete link.failures[question];
  }
}

// refresh asks those questions that are due, one after the other. A slow list holds the next up for a second at most.
export async function refresh(questions) {
  const slower = Math.max(1, (known.members?.members.length ?? 0) / 20);
  for (const question of new Set(questions)) {
    const seconds = link.failures[question] || known[question]?.unknown || known[question]?.as_of ? Math.min(6, every[question]) : every[question];
    if (pending.has(question) || performance.now() - (asked[question] ?? -Infinity) < seconds * slower * 1000) continue;
    if (!link.session || question !== 'status' && link.failures.status) return;
    await (question === 'status' ? update(question) : Promise.race([update(question), new Promise(resolve => setTimeout(resolve, 1000))]));
  }
}

// failure returns why a question has no current answer.
export const failure = question => link.failures[question];

// oldSince returns when the answer on the screen was true, or nothing if it is current. With as_of the agent itself
// has only an old one.
export function oldSince(question) {
  const answer = known[question];
  if (answer?.as_of) return Date.parse(answer.as_of);
  return answer && (stale() || failure(question) || performance.now() - pending.get(question) > patience) && link.heard[question];
}

// serves reports whether a master runs a working API.
export const serves = () => known.status?.master?.api === 'ok' && !known.status.master.state;

// stale reports whether the screen may show what is no longer true.
export const stale = () => Boolean(link.failures.status) || age(link.heard.status) > 25;

// restarts returns the problem that tells of a board's planned restart, if there is one.
export const restarts = node => known.status?.problems?.find(p => p.code === 'board-restarts' && p.values.node === node);
