// The targets of notifications. A URL goes to the agent once, and never comes back.

import {h} from './dom.js';
import {t} from './words.js';
import {known, link, may} from './cluster.js';
import {badge, button, said, waiting} from './parts.js';
import {order, present} from './actions.js';

export const questions = ['notifications'];
const forms = ['ntfy://HOST/TOPIC', 'telegram://BOT_TOKEN@telegram?chats=CHAT_ID', 'smtp://USER:PASSWORD@HOST:587?to=ADDRESS', 'https://HOST/PATH'];
const name = target => `${target.kind} · ${target.host}`;

function submit(title, request) {
  order(title, request, ({text, tested = []}) => present(title, [h('p', said(text)), tested.map(target => [
    h('p', target.error ? badge('critical', t('notify.failed')) : badge('ok', t('notify.accepted')), ' ', h('bdi', name(target))),
    h('p.quiet', said(target.error))])]));
}

function add() {
  present(t('notify.add'), [
    h('label', 'URL', h('input', {name: 'url', required: true, maxlength: 1500, inputmode: 'url', autocomplete: 'off', autocapitalize: 'off', spellcheck: 'false'})),
    forms.map(form => h('p.quiet', h('code', form))),
    h('label.row', h('input', {type: 'checkbox', name: 'heartbeat'}), t('notify.heartbeat')),
  ], ({url, heartbeat}) => submit(t('notify.add'), {verb: 'notify-add', notify: {url, heartbeat: Boolean(heartbeat)}}));
}

function card(target) {
  const action = (title, begin) => button(title, () => begin(title), {'aria-label': `${title}: ${target.id}`});
  return h('li.card.stack', h('p', h('strong', h('bdi', name(target))), ' ', h('code', target.id)),
    target.error && h('p', badge('critical', t('notify.failed')), ' ', said(target.error)),
    target.pending > 0 && h('p', t('notify.pending', target)),
    may('admin') && h('div.row',
      action(t('notify.test'), title => submit(title, {verb: 'notify-test', to: target.id})),
      action(t('notify.remove'), title => present(title, h('p', h('bdi', name(target))), () => order(title, {verb: 'notify-remove', to: target.id})))));
}

export function view() {
  const list = known.notifications;
  const heading = [h('h1', t('view.notifications')), h('p', t('notify.about'))];
  if (!list) return [heading, link.failures.notifications ? h('p.quiet', t('notify.unavailable')) : waiting()];
  return [heading,
    list.targets.length ? h('ul.grid', list.targets.map(card)) : h('p.quiet', t('notify.none')),
    list.sender && h('p.quiet', t('notify.sender', list)),
    may('admin') && h('p', button(t('notify.add'), add))];
}
