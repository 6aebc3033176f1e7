// A problem in the words of the page. The agent's own sentences are its details, or all there is if the page
// does not know its code: during an upgrade the two are of different releases.

import {h} from './dom.js';
import {t, list, some, text, word} from './words.js';
import {known} from './cluster.js';
import {details, groups, recordPath, recordTitle, said, withCode} from './parts.js';
import {action, commands} from './actions.js';
import {choices, concernsLoss, lossesOf} from './losses.js';

// advice shows what to do, with its commands. render is for a text that is not the page's own.
export const advice = (what, render = withCode) => what && [h('p', h('strong', t('advice')), ' ', render(what)), commands(what)];

// explained returns a title, and then the advice. A second line of advice is a last resort, and is folded away.
function explained(title, todo, sentences) {
  const [first, last] = todo.split('\n');
  return [h('p', h('strong', title)), advice(first),
    h('div.folds', last && h('details', h('summary', t('otherwise')), h('p', withCode(last)), commands(last)), details(sentences))];
}

const untranslated = (title, why, todo) => [h('p', h('strong', title)), why && h('p.quiet', said(why)), advice(todo, said)];

// condition shows what is wrong with a board.
export function condition({type, message, advice: todo}, title = word('condition', type)) {
  const remedy = text(`remedy.${type}`);
  return remedy ? explained(title, remedy, [message, todo]) : untranslated(title, message, todo);
}

// filled returns a text of a problem, or nothing if the page lacks it or the problem one of its values.
export function filled(key, values) {
  return text(key)?.match(/\{\w+/g)?.some(name => !values[name.slice(1)]) ? '' : text(key) && t(key, values);
}

// A name from the network must not be able to begin a command, or a line.
const plain = value => value?.replace(/[`\n]/g, ' ');

const or = way => `${t('recovery.or')} ${way[0].toLowerCase()}${way.slice(1)}`;

// forRecord adapts the commands of a text to a record. Those for namespaces and services begin with `volume`.
const forRecord = (advised, name) => name?.startsWith('ns.') ? advised.replaceAll('relevo app ', 'relevo volume ') : advised;

// alternatives puts the agent's remedies into words, or returns nothing unless the page knows all of them. values.name
// is that of a record. A remedy for any service of a host names no second host.
export function alternatives(remedies, {name = '', ...others}) {
  const values = Object.fromEntries(Object.entries({...others, name: name && recordPath(name)}).map(([key, value]) => [key, plain(value)]));
  const ways = remedies?.split(' ').map(remedy => filled(`recovery.${remedy}`, values) || filled(`recovery.${remedy}.any`, values));
  return ways?.every(Boolean) ? forRecord(ways.reduce((all, way) => `${all} ${or(way)}`), name) : '';
}

// waysOf is alternatives for a service. Only the agent can write the patch that returns it to its data.
export const waysOf = (w, remedies = w.remedies) =>
  alternatives(remedies, {node: w.values?.node, other: w.values?.other, name: w.values?.name, namespace: w.namespace, title: w.title,
    command: w.do?.split('`')[1]});

// advisesLost is for a problem or an application that waits. It is the default while no remedy is named.
export const advisesLost = ({remedies = ''}) => !remedies || remedies.split(' ').some(remedy => ['declare-lost', 'equip-and-lost', 'abandon-uncopied', 'restore-backup'].includes(remedy));

// servicesIn returns the services that the leading problem of an incident stands for, as far as the status lists them.
function servicesIn({code, incident}) {
  const counts = {'workloads-down': w => ['down', 'impaired'].includes(w.state), 'workloads-moved': w => w.lacks_writes}[code];
  return counts ? known.status.workloads?.affected?.filter(w => w.incident === incident && counts(w)) ?? [] : [];
}

const mostSteps = 3;

// outage advises on the services of a host: first what helps them all, and then the steps that only some need.
function outage(title, p, services) {
  const common = p.remedies?.split(' ') ?? [];
  const first = alternatives(p.remedies, {node: p.values.node});
  function ownStep(w) {
    const all = w.remedies?.split(' ') ?? [];
    const step = waysOf(w, all.filter(remedy => !common.includes(remedy)).join(' '));
    return step && all.some(remedy => common.includes(remedy)) ? or(step) : step;
  }
  const steps = groups(services.filter(ownStep), ownStep);
  const rest = (steps.length > mostSteps || !first && !steps.length) && t('advice.workloads-down');
  return [h('p', h('strong', title)), advice(first),
    steps.slice(0, mostSteps).map(same => [h('p', h('strong', some(same.map(w => w.title)), ':'), ' ', withCode(ownStep(same[0]))), commands(ownStep(same[0]))]),
    h('p', rest && withCode(rest)), details([p.do])];
}

function describe(p) {
  const {code = '', case: narrower, values = {}, remedies, host, what, why, do: todo} = p;
  if (code === 'condition' && text(`remedy.${values.name}`)) {
    return condition({type: values.name, message: what, advice: todo}, `${values.node}: ${word('condition', values.name)}`);
  }
  const all = {here: plain(host) ?? known.status.node, node: values.node && list(plain(values.node).split(', ')), other: plain(values.other), name: plain(values.name)};
  const services = servicesIn(p);
  const losses = code === 'workloads-moved' ? lossesOf(loss => loss.host === values.node) : [];
  const names = losses.length ? losses.map(loss => recordTitle(loss.app)) : services.map(w => w.title);
  if (names.length) all.name = some(names.map(plain));
  const record = /^(app-|pods-|volume-(exposed|replaced))/.test(code) && all.name || undefined;
  const named = spell => record ? {...all, name: spell(record)} : all;
  const key = narrower && text(`advice.${code}.${narrower}`) ? `${code}.${narrower}` : code;
  const title = filled(`problem.${key}`, named(recordTitle)) ?? filled(`problem.${code.split('.')[0]}`, named(recordTitle));
  if (code === 'workloads-down' && title && !narrower) { // The list of services may be missing.
    return services.some(w => w.cause) ? outage(title, p, services) : untranslated(title, why, todo);
  }
  if (losses.length) return [h('p', h('strong', title)), h('p', t('loss.choose')), choices(losses), h('div.row', losses.length > 1 && action('accept-loss'))];
  const next = remedies ? alternatives(remedies, all)
    : filled(`advice.case.${narrower}`, named(recordPath)) ?? filled(`advice.${key}`, named(recordPath)); // some cases share their advice between codes
  return title && next ? explained(title, forRecord(next, record), [what, why, todo, ...p.twins ?? []]) : untranslated(said(what), why, todo);
}

// problem shows a problem, and names the services that have the same.
export function problem(p) {
  const [title, ...rest] = describe(p);
  return [title, p.likewise && h('p', t('problems.likewise', {names: some(p.likewise)})), rest];
}

// merged makes one of the problems that the page would put into the same words, such as two findings on a host. Their
// sentences become its details.
function merged(problems) {
  const wording = p => text(`advice.${p.code}`) ? JSON.stringify([p.code, p.case, p.values, p.remedies, p.host]) : p;
  const alike = p => ['obstacle', 'board-setup'].includes(p.code) ? `${p.code} ${p.values?.node}` : wording(p); // Their texts do not name the check.
  return groups(problems, alike).map(([first, ...twins]) => twins.length ? {...first, twins: twins.flatMap(p => [p.what, p.why, p.do])} : first);
}

// folded keeps the first of a problem that many services have, and leaves out those that a choice stands for.
function folded(all) {
  const losses = lossesOf(loss => all.some(p => p.code === 'workloads-moved' && p.values.node === loss.host));
  const problems = merged(all.filter(p => !concernsLoss(p, losses)));
  const kindOf = p => /^(app-|volume-|pods-suspended)/.test(p.code) && p.values?.name ? [p.code, p.case, p.values.node, p.incident].join() : p;
  return groups(problems, kindOf).flatMap(same => same.length < 4 ? same : {...same[0], likewise: same.slice(1).map(p => recordTitle(p.values.name))});
}

// The codes that say that a host is down, the most telling first.
const causes = ['master-silent', 'no-quorum', 'board-lost', 'board-silent', 'disk-failed'];
// The advice for these only repeats that of their cause.
const repeats = ['board-lost', 'board-silent', 'voters-away', 'no-failover.switch-on', 'no-failover.voters', 'no-failover.disk'];

// hostsOf returns the hosts that a problem is about. Some problems name none, and follow from a lost standby.
function hostsOf({code, values}) {
  const down = () => known.members?.members.filter(m => m.candidate && m.status === 'failed').map(m => m.node);
  return (code === 'writes-unprotected' && !known.status.standbys.length ? down() : values?.node?.split(', ')) ?? [];
}

const leads = p => ['workloads-down', 'workloads-moved'].includes(p.code);

// byCause puts the problems about a host that is down into one group. It begins with the services, or else with that host.
export function byCause(all) {
  const problems = folded(all);
  const down = causes.flatMap(code => problems.filter(p => p.code?.split('.')[0] === code));
  function causeOf(p) {
    const hosts = hostsOf(p);
    const toldElsewhere = repeats.includes(p.code) && hosts.every(host => down.some(c => hostsOf(c).includes(host)));
    const followsHost = c => hosts.length > 0 && hosts[toldElsewhere ? 'some' : 'every'](host => hostsOf(c).includes(host));
    const cause = !p.incident && (p.case === 'behind' && problems.find(c => c.case === p.case) || down.find(followsHost)) || p;
    const incident = problems.filter(other => cause.incident && other.incident === cause.incident);
    return incident.find(leads) ?? incident[0] ?? cause;
  }
  return groups(problems, causeOf).map(group => [...new Set([causeOf(group[0]), ...group])]);
}

// effect folds a problem away, unless it is critical and needs a step of its own: one that no problem above it has.
function effect(p, i, above) {
  const [title, ...rest] = problem(p);
  if (p.severity === 'critical' && !repeats.includes(p.code) && !above.slice(0, i).some(other => p.case && other.case === p.case)) return h('li', title, rest);
  return h('li', h('details', h('summary', [...title.firstChild.childNodes]), h('div', rest)));
}

export function problemCard(group) {
  const [cause, ...effects] = group;
  const tone = group.some(p => p.severity === 'critical') ? 'critical' : 'warning';
  const codes = {'data-codes': group.map(p => p.code).join(' ')};
  if (leads(cause)) {
    // Once its services are back, the host itself is what needs a person first.
    const host = cause.code === 'workloads-moved' && effects.find(p => causes.includes(p.code));
    const others = effects.filter(p => !leads(p) && p !== host);
    return h(`li.card.edge.${cause.code === 'workloads-moved' ? 'warning' : tone}`, codes, h('div.stack', [host, ...group.filter(leads)].map(p => p && h('div', problem(p)))),
      others.length > 0 && h('details.effects', h('summary', t('problems.related'), ` ${others.length}`), h('ul', others.map(effect))));
  }
  const waits = effects.find(p => p.code === 'app-waits.lost' && advisesLost(p));
  return h(`li.card.edge.${tone}`, codes, problem(cause),
    effects.length > 0 && h('div.effects', h('p.quiet', t('problems.related')), h('ul', group.map(effect).slice(1)), h('div.row', waits && action('lost', waits.values.node))));
}
