// The owner's services, and then one list of what boards, Kubernetes, other domains and other devices in the LAN announce.

import {h} from './dom.js';
import {t, word, ago} from './words.js';
import {known, changed, store, stored} from './cluster.js';
import {button, initial, opening, said, waiting} from './parts.js';
import {allWorkloads, findWorkloads, protectAllAction} from './workloads.js';

export const questions = ['services', 'members', 'workloads', 'apps', 'volumes', 'services?browse'];
const portion = 60;
const chosen = {type: '', search: '', table: stored('table') === true, shown: portion};

// Cloudy announces its web applications under their own names.
const schemes = new Map(Object.entries({http: 'http', https: 'https', owncloud: 'http', etherpad: 'http', octoprint: 'http', 'home-assistant': 'http'}));

// describe adds what the page shows. Anybody in the LAN can announce anything, so a link is put together from
// parts that are checked.
function describe(service) {
  const type = service.type.toLowerCase().replace(/^_|\._(tcp|udp)$/g, '');
  const ip = service.addresses.find(a => !a.includes(':')) ?? service.addresses[0] ?? service.host ?? '';
  const place = (ip.includes(':') ? `[${ip}]` : ip) + (service.port ? `:${service.port}` : '');
  const path = service.txt?.find(text => /^path=/i.test(text))?.slice(5).replace(/^\//, '') ?? '';
  const opens = schemes.has(type) && /^([\w.-]+|\[[\da-f:]+\]):\d+$/i.test(place);
  const described = {...service, ip, kind: word('type', type), down: service.health === 'failing'};
  const named = service.urls?.[0]?.match(/^https?:\/\/([a-z\d-]+\.local(?::\d+)?(?:\/.*?)?)\/?$/);
  if (named) return {...described, address: named[1], url: named[0]}; // An ingress controller answers only by name.
  if (service.health === 'refused' && service.origin === 'kubernetes') return {...described, address: '', url: false, unannounced: true};
  return {...described, address: opens && path ? `${place}/${path}` : place, url: opens && `${schemes.get(type)}://${place}/${path}`};
}

// lost returns the services of boards that are off. Agents forget them, and people look for them.
function lost(listed) {
  const members = new Map(known.members.members.map(m => [m.node, m]));
  const there = new Set(listed.filter(s => !s.domain).map(s => s.node));
  const kept = (stored('services') ?? []).filter(s => !there.has(s.node) && members.has(s.node) && members.get(s.node).status !== 'left');
  store('services', [...listed.filter(s => s.origin === 'file' && !s.domain), ...kept]);
  return kept.map(s => s.health === 'failing' ? s : ({...s, health: 'failing', why: '', since: members.get(s.node).status === 'failed' && members.get(s.node).since}));
}

let all = [];
let madeFrom = [];

// allServices returns the list: what opens first, relevo's own last.
export function allServices() {
  const answers = [known.services, known.members, known['services?browse']];
  if (answers.some((a, i) => a !== madeFrom[i])) {
    const [own, members, browsed] = madeFrom = answers;
    const rank = s => s.origin === 'agent' ? 4 : (s.url ? 0 : 2) + (s.origin === 'browsed' || s.origin === 'cloudy' || s.domain ? 1 : 0);
    const names = new Intl.Collator(undefined, {numeric: true});
    const gone = own && members ? lost(own.services) : [];
    const others = browsed?.services?.filter(s => !gone.some(g => g.name === s.name && g.type === s.type)) ?? []; // The caches of mDNS still have those.
    all = [...own?.services ?? [], ...gone, ...others]
      .map(describe).sort((a, b) => rank(a) - rank(b) || names.compare(a.name, b.name));
  }
  return all;
}

const silence = s => s.since ? t('silent.since', {ago: ago(s.since)}) : t('silent');
const where = s => s.domain || s.micro_cloud || (s.origin === 'file' || s.origin === 'agent' ? s.node : word('origin', s.origin));

function tile(s) {
  const content = [initial(s.name), h('div',
    h('p', h('strong', h('bdi', s.name))), s.description && h('p', h('bdi', s.description)), h('p.address', h('bdi', s.address)),
    h('p.quiet', s.down ? silence(s) : [h('bdi', s.kind), ' · ', h('bdi', where(s))]), s.unannounced && h('p', said(s.why)))];
  return h('li', s.url && !s.down ? h('a.card.tile', opening(s.url), content) : h(s.down ? 'div.card.tile.down' : 'div.card.tile', content));
}

export const tiles = services => h('ul.grid', services.map(tile));

// table has the columns of Cloudy's list.
function table(services) {
  const columns = ['description', 'host', 'ip', 'port', 'cloud', 'action'].map(c => t(`column.${c}`));
  const row = s => h(s.down ? 'tr.down' : 'tr',
    h('th', {scope: 'row'}, h('bdi', s.name), s.description && h('p.quiet', h('bdi', s.description))),
    [s.host || s.node || s.dns_name, s.ip, s.port, s.micro_cloud || s.domain || s.origin !== 'browsed' && known.status.cluster]
      .map((text, i) => h('td', {'data-column': columns[i + 1]}, h('bdi', text))),
    h('td', s.down ? [silence(s), h('p', said(s.why))] : s.unannounced ? said(s.why) : s.url && h('a', {...opening(s.url), 'aria-label': `${t('open')}: ${s.name}`}, t('open'))));
  return h('div.card.table', h('table', {'aria-label': t('services.announced')},
    h('thead', h('tr', columns.map(name => h('th', {scope: 'col'}, name)))),
    h('tbody', services.map(row))));
}

function choose(what) {
  Object.assign(chosen, {shown: portion}, what);
  store('table', chosen.table);
  changed();
}

// fold lets "camara" find "Cámara".
const fold = text => text.normalize('NFD').replace(/\p{M}/gu, '').toLowerCase();

export function view() {
  const words = fold(chosen.search).split(/\s+/).filter(Boolean);
  const found = allServices().filter(s => words.every(w => (s.text ??= fold([s.name, s.description, s.kind, s.type, s.address, s.host, s.node, where(s)].join(' '))).includes(w)));
  const counts = new Map([['', found.length]]);
  for (const s of found) counts.set(s.kind, (counts.get(s.kind) ?? 0) + 1);
  const type = counts.has(chosen.type) ? chosen.type : '';
  const list = found.filter(s => !type || s.kind === type);
  const workloads = findWorkloads(text => words.every(w => fold(text).includes(w)));
  const top = [
    h('div.row.title', h('h1', t('view.services')), protectAllAction(),
      h('input.grow', {type: 'search', value: chosen.search, placeholder: t('search'), 'aria-label': t('search'), oninput: e => choose({search: e.target.value})})),
    h('section.stack', allWorkloads(workloads, words.length > 0))];
  if (workloads.length > 0 && !found.length && known.services) return top;
  return [
    top,
    h('div.row.title', h('h2', t('services.announced')),
      button(t('services.tiles'), () => choose({table: false}), {'aria-pressed': `${!chosen.table}`}),
      button(t('services.table'), () => choose({table: true}), {'aria-pressed': `${chosen.table}`})),
    h('div.tabs', {role: 'group', 'aria-label': t('services.types')}, [...counts].map(([kind, n]) =>
      button([h('bdi', kind || t('all')), ' ', h('small', n)], () => choose({type: kind}), {'aria-pressed': `${kind === type}`}))),
    !known.services ? waiting() : !list.length ? h('p.quiet', {role: 'status'}, t('services.none')) : (chosen.table ? table : tiles)(list.slice(0, chosen.shown)),
    list.length > chosen.shown && h('p', button(t('more'), () => choose({shown: chosen.shown + 4 * portion}))),
  ];
}
