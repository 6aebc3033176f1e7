// Small things that several views show.

import {h, speak} from './dom.js';
import {t, language} from './words.js';
import {known, noMaster, serves} from './cluster.js';

// withCode shows a text that has commands between backticks.
export const withCode = text => text.split('`').map((part, i) => i % 2 ? h('code', part) : part);

// said shows a sentence of the agent, which speaks English.
export const said = text => text && h('bdi', {lang: 'en'}, withCode(text));

// whyUnknown shows why a question has no answer.
export const whyUnknown = why => why !== noMaster ? said(why) : serves() ? '' : t('unknown.master'); // The status may be newer.

// details folds sentences of the agent away.
export const details = sentences => sentences.some(Boolean) && h('details', h('summary', t('details')), [...new Set(sentences)].map(text => h('p.quiet', said(text))));

export const notes = (tone, texts = []) => texts.map(text => h(`p.note.${tone}`, said(text)));

// translated shows a text that comes in several languages, of which English is always one.
export const translated = words => words && h('bdi', {lang: !words[language] && 'en'}, words[language] || words.en);

// initial is a square in the colour of a name, with a picture or else its first letter.
export function initial(name, picture) {
  const hue = [...name].reduce((sum, c) => sum + c.codePointAt(0), 0) % 6;
  return h(`span.initial.hue${hue}`, {'aria-hidden': true}, picture || [...name][0]?.toUpperCase());
}

// groups returns the items that have the same key together, in the order of their first.
export function groups(items, keyOf) {
  const found = new Map();
  for (const item of items) {
    const key = keyOf(item);
    if (!found.has(key)) found.set(key, []);
    found.get(key).push(item);
  }
  return [...found.values()];
}

// opens reports whether an address from the cluster may become a link.
export const opens = url => /^https?:\/\//i.test(url);

// recordPath spells the name of a record for a command: ns.home.wiki is home/wiki.
export const recordPath = name => name.startsWith('ns.') ? name.slice(3).replace('.', '/') : name;

let titles = []; // They stay while there is no master to tell them.

// recordTitle returns what the agent calls a record, which is given by its name or its path.
export function recordTitle(name) {
  const summary = known.status?.workloads;
  if (summary && !summary.unknown) titles = summary.titles ?? [];
  return titles.find(other => recordPath(other.name) === recordPath(name))?.title ?? recordPath(name);
}

// opening returns the attributes of a link that leaves the page.
export const opening = href => ({href, target: '_blank', rel: 'noopener noreferrer'});

export const badge = (tone, text) => h(`span.badge.${tone}`, text);

export const button = (text, onclick, attributes) => h('button', {type: 'button', onclick, ...attributes}, text);

export const waiting = () => h('p.quiet', t('waiting'));

// copyable shows a text with a button that copies it.
export function copyable(text) {
  async function copy({target}) {
    getSelection().selectAllChildren(target.previousSibling); // for a browser that refuses the clipboard
    if (await navigator.clipboard?.writeText(text).then(() => true, () => false)) speak(target.textContent = t('copied'));
  }
  return h('div.copy', h('code', text), button(t('copy'), copy, {'aria-label': `${t('copy')}: ${text}`}));
}
