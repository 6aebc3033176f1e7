// A card for each service or namespace with local volumes: where they are, how old their copy is, and what can be done.

import {h} from './dom.js';
import {t, word, size} from './words.js';
import {known, link, may, hurry} from './cluster.js';
import {badge, recordPath, recordTitle, waiting} from './parts.js';
import {action} from './actions.js';
import {advisesLost} from './problems.js';
import {appAction, cancelAction} from './install.js';
import {condition, progress, stateBadge, whereabouts} from './apps.js';

// Counting the bytes is work for the hosts, so `volumes` is asked seldom. `apps` has the state of each namespace.
export const questions = ['apps', 'members', 'volumes'];

let placed;

// follow asks for the volumes again when a namespace has changed its hosts or its state.
function follow(namespaces) {
  const now = JSON.stringify(namespaces.map(n => [n.name, n.state, n.board, n.copy_board]));
  if (placed != null && placed !== now) hurry();
  placed = now;
}

function claim({claim: name, host, bytes, at_least: more, protected: copied}, app) {
  return h('tr', h('th', {scope: 'row'}, h('bdi', name), ' ', app?.copy_board && !copied && badge('warning', t('volume.uncopied'))),
    h('td', {'data-column': t('column.host')}, h('bdi', host || t('unknown'))),
    h('td', {'data-column': t('column.size')}, h('bdi', bytes == null ? t('unknown') : `${more ? '> ' : ''}${size(bytes)}`)));
}

// verbs returns the orders that fit the state of a record.
export function verbs({state, copy_board: copy, remedies = ''}) {
  if (state === 'working') return [];
  if (state === 'waits') return remedies.split(' ').some(remedy => ['restore', 'restore-copy', 'restore-older', 'equip-and-restore'].includes(remedy)) ? ['restore'] : [];
  return state === 'removed' ? ['unprotect'] : ['move', 'copy', 'failover', copy && 'restore', 'unprotect'];
}

function card(record, volumes, protectedApp) {
  const name = volumes.find(v => v.service === record)?.service_title ?? recordTitle(record);
  const app = {name: record, ...protectedApp, title: {en: name}};
  const {state, work} = app;
  const accepted = volumes.every(v => v.accepted);
  const head = h('thead', h('tr', ['column.claim', 'column.host', 'column.size'].map(key => h('th', {scope: 'col'}, t(key)))));
  return h('li.card.app', {id: `volume-${recordPath(record)}`},
    h('div.row', h('h2', h('bdi', name)), !state ? badge(accepted ? 'off' : 'warning', word('volume', accepted ? 'accepted' : 'unprotected'))
      : state === 'running' && app.copy_board ? badge('ok', t('volume.protected')) : stateBadge(app)),
    volumes.length > 0 && h('table', head, h('tbody', volumes.map(v => claim(v, protectedApp)))),
    h('div', state ? [work && progress(work, name), whereabouts(app), condition(app)] : !accepted && h('p.quiet', t('volume.risk'))),
    h('div.row', state === 'waits' && advisesLost(app) && action('lost', app.board), work && cancelAction(app),
      (state ? verbs(app) : ['protect']).map(verb => verb && appAction(verb, app))));
}

// recordOf returns the name of the record that has a volume, or would protect it. Services that share a namespace are
// protected one by one, so that none holds another back.
function recordOf(volume, volumes, apps) {
  const whole = `ns.${volume.namespace}`;
  if (volume.app || !volume.service) return volume.app ?? whole;
  if (apps.has(volume.service)) return volume.service;
  if (apps.has(whole) && apps.get(whole).state !== 'removed') return whole;
  return volumes.some(v => v.namespace === volume.namespace && v.service && v.service !== volume.service) ? volume.service : whole;
}

function list({volumes, omitted}, namespaces) {
  const apps = new Map(namespaces.map(n => [n.name, n]));
  const records = volumes.map(v => recordOf(v, volumes, apps));
  // A namespace that has handed all its claims to its services would look like a second card for one of them.
  const handedOver = ({name, state}) => state === 'removed' && records.some(record => record.startsWith(`${name}.`));
  const names = [...new Set([...records, ...namespaces.filter(n => !handedOver(n)).map(n => n.name)])].sort();
  return [h('ul.grid.installed.volumes', names.map(name => card(name, volumes.filter((_, i) => records[i] === name), apps.get(name)))),
    h('p.quiet', !names.length && t('volumes.none'), omitted && t('omitted', {n: omitted}), names.length > 0 && !may('admin') && t('volumes.admin'))];
}

function content() {
  if (known.volumes?.unknown) return h('p.note.warning', t('volumes.unknown'));
  if (!known.volumes) return link.failures.volumes ? null : waiting();
  const namespaces = known.apps && !known.apps.unknown ? known.apps.namespaces ?? [] : known.volumes.namespaces ?? [];
  follow(namespaces);
  return list(known.volumes, namespaces);
}

export const view = () => [h('h1', t('view.volumes')), h('p.quiet', t('volumes.about')), content()];
