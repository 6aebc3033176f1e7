// Texts, numbers and times in the language of the browser.

const known = ['en', 'es', 'ca'];
const locale = navigator.languages.map(l => l.match(/^\w\w\b(-[A-Z]{2}\b)?/)?.[0]).find(l => known.includes(l?.slice(0, 2))) ?? 'en';
export const language = locale.slice(0, 2);

const texts = new Map(Object.entries(await (await fetch(`texts/${language}.json`)).json()));

// text returns a text as it is written, or nothing if there is none.
export const text = key => texts.get(key);

// t returns a text with its {placeholders} filled.
export const t = (key, values) => texts.get(key).replace(/\{(\w+)\}/g, (_, name) => values[name]);

// apart keeps a name from outside, whichever way it is written, from turning the sentence around it.
export const apart = name => `\u2068${name}\u2069`;

// list joins names with the language's "and".
export const list = names => new Intl.ListFormat(locale).format(names);

// some names a few, and counts the rest.
export const some = names => list(names.length > 4 ? [...names.slice(0, 3).map(apart), t('others', {n: names.length - 3})] : names.map(apart));

// word translates a word of the agent. A newer agent may use one that the page does not know.
export const word = (group, name) => texts.get(`${group}.${name}`) ?? name;

const numbers = new Intl.NumberFormat(locale, {maximumFractionDigits: 1});
const relative = new Intl.RelativeTimeFormat(locale);
let dates;

export const number = n => numbers.format(n);

export function size(bytes) {
  const power = Math.min(4, Math.floor(Math.log10(Math.max(1, bytes)) / 3));
  return `${number(bytes / 1000 ** power)} ${['B', 'kB', 'MB', 'GB', 'TB'][power]}`;
}

export function date(time) {
  dates ??= new Intl.DateTimeFormat(locale, {dateStyle: 'medium', timeStyle: 'medium'});
  return dates.format(new Date(time));
}

// moment returns "at 14:02", with the day unless that is today.
export function moment(time) {
  const at = new Date(time);
  const values = {time: at.toLocaleTimeString(locale, {hour: '2-digit', minute: '2-digit'}), day: at.toLocaleDateString(locale, {day: 'numeric', month: 'long'})};
  return t(age(time) < 86400 && at.getDate() === new Date(now()).getDate() ? 'moment.today' : 'moment.day', values);
}

// ahead is how far the browser's clock is ahead of the cluster's, if that is more than a minute.
let ahead = 0;

export function setClock(date) {
  const off = Date.now() - Date.parse(date);
  ahead = Math.abs(off) > 60000 ? off : 0;
}

// now returns the time of the cluster.
export const now = () => Date.now() - ahead;

// age returns the seconds since a time of the cluster.
export const age = time => Math.max(0, (now() - new Date(time).getTime()) / 1000);

/** @type {[Intl.RelativeTimeFormatUnit, number][]} */
const units = [['day', 86400], ['hour', 3600], ['minute', 60]];

// rounded returns a number of seconds in the largest unit that fits.
function rounded(seconds, fits = length => seconds >= length) {
  const [unit, length] = units.find(([, s]) => fits(s)) ?? ['second', 1];
  return {n: Math.floor(seconds / length), unit};
}

export function ago(time) {
  const {n, unit} = rounded(age(time));
  return relative.format(-n, unit);
}

export function duration(seconds, exact = false) {
  const {n, unit} = rounded(Math.max(0, seconds), exact ? length => seconds % length === 0 : undefined);
  return n.toLocaleString(locale, {style: 'unit', unit, unitDisplay: 'long'});
}

export const between = (from, to) => duration((Date.parse(to) - Date.parse(from)) / 1000);
