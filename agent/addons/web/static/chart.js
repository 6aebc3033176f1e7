// A series that ends now, with its axes. The labels are HTML, so that they keep their size when the plot is stretched.

import {h} from './dom.js';
import {t, number} from './words.js';

const height = 100;

// roundUp returns the next round number whose half is round, too.
function roundUp(value) {
  const power = 10 ** Math.floor(Math.log10(value));
  return power * [1, 2, 4, 6, 8, 10].find(n => n * power >= value);
}

const before = seconds => seconds < 7200 ? `−${number(seconds / 60)} min` : `−${number(seconds / 3600)} h`;

// chart draws a step for each value, and a gap for an unknown one. The scale reaches at least from 0 to top.
export function chart(series, stepSeconds, {top, format, binary}) {
  const values = series?.filter(v => v != null) ?? [];
  if (!values.length) return null;
  const highest = Math.max(...values);
  const scale = highest > top ? roundUp(highest) : top;
  const d = series.map((v, x) => {
    const y = Math.min(height - 1, Math.round(height - height * v / scale)); // zero must not look like a gap
    return v == null ? '' : `${series[x - 1] == null ? `M${x} ${height}` : ''}V${y}h1${series[x + 1] == null ? `V${height}` : ''}`;
  }).join('');
  const span = series.length * stepSeconds;
  const axis = (name, labels) => h(`div.${name}`, labels.map(label => h('span', label)));
  return h('div.plot', {role: 'img', 'aria-label': t('chart', {value: format(highest)})},
    axis('y', (binary ? [scale, 0] : [scale, scale / 2, 0]).map(format)),
    h('svg.chart', {viewBox: `0 0 ${series.length} ${height}`, preserveAspectRatio: 'none'}, h('path', {d})),
    axis('x', [before(span), before(span / 2), t('chart.now')]));
}
