// Small things that several views show.

import {h, speak} from './dom.js';
import {t} from './words.js';

// said shows a sentence of the agent. It speaks English, and puts commands between backticks.
export const said = text => text && h('bdi', {lang: 'en'}, text.split('`').map((part, i) => i % 2 ? h('code', part) : part));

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
