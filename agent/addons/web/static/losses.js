// The choice after a service has started from a copy: its present data, or that of its former host.

import {h} from './dom.js';
import {t, apart, date} from './words.js';
import {known, may} from './cluster.js';
import {button, recordTitle} from './parts.js';
import {order, present, unlessOvertaken, whileSame} from './actions.js';
import {goBack} from './install.js';

const mostOpen = 3;

export const lossesOf = matches => known.status.workloads?.losses?.filter(matches) ?? [];

// concernsLoss reports whether a problem says no more than one of some losses.
export const concernsLoss = (p, losses) => (p.code === 'app-moved' || p.case === 'aside') && losses.some(loss => loss.app === p.values.name && loss.host === p.values.node);

// choice tells what each way loses, with its button.
export function choice(loss) {
  const name = recordTitle(loss.app);
  const values = {name: apart(name), host: loss.host, copied: loss.copied && date(loss.copied), moved: loss.moved && date(loss.moved)};
  const keeps = t(loss.copied ? 'loss.keep.since' : 'loss.keep', values);
  const returns = t(loss.moved ? 'loss.back.since' : 'loss.back', values);
  function offer(label, begin) {
    const head = `${label}: ${name}`;
    return button(label, () => begin(head, label), {'aria-label': head});
  }
  function keep(head, label) {
    present(head, [h('p', keeps), h('p', t('loss.keep.kept', values))], () => order(head, {verb: 'accept-loss', to: loss.app}, unlessOvertaken(head)), label);
    whileSame(head, () => lossesOf(other => other.app === loss.app).map(other => other.host));
  }
  const back = head => goBack(head, loss, [h('p', returns), h('p', t('loss.back.kept'))]);
  return h('div.stack', h('p', keeps), h('div.row', may('operator') && offer(t('action.keep'), keep)),
    h('p', returns, !loss.copy && [' ', t('loss.back.later', values)]), h('div.row', loss.copy && may('admin') && offer(t('action.back', values), back)));
}

// choices has one for each service. Of many, each is folded away.
export const choices = losses => h('ul.lines', losses.map(loss => {
  const name = h('strong', h('bdi', recordTitle(loss.app)));
  return h('li', {id: `loss-${loss.host}-${loss.app}`}, losses.length > mostOpen ? h('details', h('summary', name), choice(loss)) : [h('p', name), choice(loss)]);
}));
