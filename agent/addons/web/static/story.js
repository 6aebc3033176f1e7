// A change of master in a few sentences.

import {t, number, moment} from './words.js';
import {withCode} from './parts.js';

// unplanned reports whether the master changed because one failed. A failover that an operator has asked for has by.
export const unplanned = c => Boolean(c.previous) && c.previous !== c.holder && (c.automatic || Boolean(c.failed_at || c.by));

// story says no more than the voters have noted. Without served_at the new master may not have come up. lostSince
// means that a later change may have lost writes.
export function story(c, lostSince = false) {
  const values = {...c, when: moment(c.failed_at ?? c.at), seconds: number(Math.round((Date.parse(c.served_at) - Date.parse(c.failed_at)) / 1000))};
  const keys = !c.previous || c.previous === c.holder ? ['story.master'] : [
    !unplanned(c) ? 'story.switchover' : c.released ? 'story.unfit' : c.failed_at ? 'story.failed' : 'story.missed',
    !c.served_at ? 'story.chosen' : unplanned(c) && (c.failed_at ? 'story.after' : 'story.took'),
    c.served_at && (c.lossless ? !lostSince && 'story.lossless' : 'story.loss')];
  return withCode(keys.filter(Boolean).map(key => t(key, values)).join(' '));
}

// podsStory tells what became of the pods of a lost host.
export function podsStory(loss) {
  const values = {node: loss.node, when: moment(loss.at), seconds: number(Math.round((Date.parse(loss.back_at) - Date.parse(loss.at)) / 1000))};
  const keys = [loss.disk_failed ? 'story.pods.disk' : 'story.pods', loss.back_at ? 'story.pods.back' : loss.replaced && 'story.pods.pending',
    loss.fenced_at ? 'story.pods.fenced' : loss.kept && 'story.pods.kept'];
  return withCode(keys.filter(Boolean).map(key => t(key, values)).join(' '));
}
