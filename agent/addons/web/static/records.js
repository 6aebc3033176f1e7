// The data of a service: its claims, the records that copy them, and the buttons of those.

import {h} from './dom.js';
import {t, size} from './words.js';
import {known} from './cluster.js';
import {badge, recordTitle} from './parts.js';
import {action} from './actions.js';
import {advisesLost} from './problems.js';
import {appAction, cancelAction} from './install.js';
import {condition, dataNotes, whereabouts} from './apps.js';

/**
 * @typedef {object} Claim An api.Volume.
 * @property {string} namespace
 * @property {string} claim
 * @property {string} [host]
 * @property {number} [bytes]
 * @property {boolean} [at_least]
 * @property {boolean} [protected]
 * @property {boolean} [accepted]
 * @property {boolean} [excluded]
 * @property {string} [app]
 * @property {string} [service]
 * @property {string} [service_title]
 * @property {string[]} [workloads]
 *
 * @typedef {object} Service What this file reads of an api.WorkloadStatus.
 * @property {string} namespace
 * @property {string} name
 * @property {string} title
 * @property {string} [app]
 * @property {string[]} [hosts]
 *
 * @typedef {object} DataRecord An api.App with its claims. Without a state it does not exist yet.
 * @property {string} name
 * @property {{en: string}} title
 * @property {Claim[]} claims
 * @property {string[]} [neighbours] the other services that an order for it affects
 * @property {string} [state]
 * @property {string} [board]
 * @property {string | boolean} [copy_board]
 * @property {string} [remedies]
 * @property {object} [work]
 */

/** @returns {Claim[]} Those that the owner has excluded belong to no record. */
const allClaims = () => known.volumes?.volumes?.filter((/** @type {Claim} */ claim) => !claim.excluded) ?? [];

/** @returns {Omit<DataRecord, 'claims'>[]} */
const allRecords = () => [...known.apps?.apps ?? [], ...known.apps?.namespaces ?? []].filter(a => a.state !== 'available');

/** @type {(service: Service, claim: Claim) => boolean} */
const mounts = (service, claim) => claim.namespace === service.namespace && Boolean(claim.workloads?.includes(service.name));

/** @type {(claim: Claim) => string} The record that has a claim, or would protect it. */
const holder = claim => claim.app ?? claim.service ?? `ns.${claim.namespace}`;

/**
 * recordNamed gives a record its claims. While the records are not known, a stand-in has the buttons: each shows a fresh plan.
 * @type {(name: string, claims: Claim[], service?: Service) => DataRecord}
 */
function recordNamed(name, claims, service) {
  const own = claims.filter(claim => holder(claim) === name);
  const standIn = (name === service?.app || own.some(claim => claim.app)) && {state: 'running', board: own[0]?.host ?? service?.hosts?.[0], copy_board: true};
  const title = own.find(claim => claim.service === name)?.service_title ?? recordTitle(name);
  return {name, ...allRecords().find(a => a.name === name) ?? standIn, claims: own, title: {en: title}};
}

/** @type {(service: Service, services: Service[]) => DataRecord[]} One record, or one for each replica. */
export function recordsOf(service, services) {
  const claims = allClaims().filter(claim => mounts(service, claim));
  const names = [...new Set([service.app, ...claims.map(holder)])].filter(Boolean).sort();
  return names.map(name => ({
    ...recordNamed(name, claims, service),
    ...names.length === 1 && {title: {en: service.title}},
    neighbours: services.filter(other => other !== service && other.app === name).map(other => other.title),
  }));
}

/**
 * otherRecords returns the data that no service uses, such as that of a CronJob or of a service that was deleted.
 * @type {(services: Service[]) => DataRecord[]}
 */
export function otherRecords(services) {
  const used = new Set(services.flatMap(service => recordsOf(service, [])).map(record => record.name));
  const names = [...allClaims().map(holder), ...allRecords().map(a => a.name).filter(name => name.startsWith('ns.'))];
  // A namespace that has handed all its claims to its services would look like one of them.
  const handedOver = (/** @type {DataRecord} */ record) => record.state === 'removed' && names.some(name => name.startsWith(`${record.name}.`));
  return [...new Set(names)].filter(name => !used.has(name)).sort().map(name => recordNamed(name, allClaims())).filter(record => !handedOver(record));
}

/** @type {(record: DataRecord) => string[]} The orders that fit the state of a record. */
function verbs({name, state, copy_board: copy, remedies = ''}) {
  if (state === 'working') return [];
  if (state === 'waits') return remedies.split(' ').some(remedy => ['restore', 'restore-copy', 'restore-older', 'equip-and-restore'].includes(remedy)) ? ['restore'] : [];
  return [...state === 'removed' ? [] : ['move', 'copy', 'failover', copy && 'restore'], name.startsWith('ns.') && 'unprotect'].filter(Boolean);
}

/** @type {(claim: Claim, record: DataRecord) => HTMLElement} */
function claimLine({claim, host, bytes, at_least: more, protected: copied, accepted}, record) {
  const lack = accepted ? badge('off', t('volume.accepted')) : badge('warning', t(record.state ? 'volume.uncopied' : 'volume.unprotected'));
  return h('p.quiet', h('bdi', [claim, host, bytes != null && `${more ? '> ' : ''}${size(bytes)}`].filter(Boolean).join(' · ')), ' ', !copied && lack);
}

/**
 * recordView shows a record with its buttons.
 * @param {DataRecord} record
 * @param {{advised?: boolean, protects?: boolean}} around whether the service's line tells what to do already, and has a button to protect it
 */
export function recordView(record, {advised, protects}) {
  const orders = record.state ? verbs(record) : protects ? [] : ['protect'];
  return h('div.record', record.claims.map(claim => claimLine(claim, record)), record.state && [whereabouts(record), advised ? dataNotes(record) : condition(record)],
    h('div.row', !advised && record.state === 'waits' && advisesLost(record) && action('lost', record.board), record.work && cancelAction(record),
      orders.map(verb => appAction(verb, record))));
}
