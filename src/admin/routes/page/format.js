// Numbers, sizes, durations and dates as text. Dates are in the browser's time zone.

const UNITS = ['B', 'KiB', 'MiB', 'GiB', 'TiB'];
const DATA_UNITS = ['B', 'kB', 'MB', 'GB', 'TB'];
export const DAY_MS = 86_400_000;

/** @param {number | null} value */
export function number(value) {
  if (value == null) return '–';
  return value.toLocaleString('en', { maximumFractionDigits: value < 1 ? 2 : value < 10 ? 1 : 0 });
}

/** @param {number} count @param {string} one @param {string} [several] */
export const counted = (count, one, several = `${one}s`) => `${number(count)} ${count === 1 ? one : several}`;

/** @param {number | null} perSecond */
export const rate = (perSecond) => (perSecond == null ? '–' : `${number(perSecond)}/s`);

/** @param {number} bytes */
export function size(bytes) {
  let unit = 0;
  for (; bytes >= 1024 && unit < UNITS.length - 1; unit++) bytes /= 1024;
  return `${number(bytes)} ${UNITS[unit]}`;
}

/** In the decimal units that carriers use. Rounded down, as the commands do. @param {number} bytes */
export function dataSize(bytes) {
  let unit = 0;
  while (bytes >= 1000 ** (unit + 1) && unit < DATA_UNITS.length - 1) unit++;
  const tenths = Math.floor(bytes * 10 / 1000 ** unit);
  return `${tenths < 1000 ? tenths / 10 : Math.floor(tenths / 10)} ${DATA_UNITS[unit]}`;
}

/** A line does not break between the two. @param {number} count @param {string} unit */
const amount = (count, unit) => `${number(count)}\u00a0${unit}`;

/** In at most two units, with a space between them. Rounded down, as the commands do. @param {number | null} ms */
export function duration(ms) {
  if (ms == null) return '–';
  const seconds = Math.floor(Math.max(0, ms) / 1000);
  const [minutes, hours, days] = [60, 3600, 86_400].map((unit) => Math.floor(seconds / unit));
  if (seconds < 60) return amount(seconds, 's');
  if (minutes < 60) return amount(minutes, 'min') + (minutes < 10 && seconds % 60 ? ` ${amount(seconds % 60, 's')}` : '');
  if (hours < 48) return amount(hours, 'h') + (hours < 24 && minutes % 60 ? ` ${amount(minutes % 60, 'min')}` : '');
  if (days < 60) return amount(days, 'days');
  return days < 730 ? amount(Math.floor(days / 30), 'months') : amount(Math.floor(days / 365), 'years');
}

/** In its largest unit only, for a narrow column. @param {number | null} ms */
export const roughDuration = (ms) => duration(ms).split(' ')[0];

/** @param {number | null} ms */
export const ago = (ms) => (ms == null ? '–' : ms < 10_000 ? 'just now' : `${roughDuration(ms)} ago`);

/** @param {Intl.DateTimeFormatOptions} options @returns {(at: number) => string} */
const dates = (options) => new Intl.DateTimeFormat('en-GB', options).format;
export const clock = dates({ hour: '2-digit', minute: '2-digit' });
export const day = dates({ day: 'numeric', month: 'short' });
export const date = dates({ dateStyle: 'medium' });
const time = dates({ timeStyle: 'medium' });

/** A time to the second, with its day unless that is today. @param {number} at */
export const timestamp = (at) => (date(at) === date(Date.now()) ? time(at) : `${day(at)}, ${time(at)}`);

/** @param {string} text @param {number} most */
export const shortened = (text, most) => (text.length > most ? `${text.slice(0, most - 1)}…` : text);

/** A host name, topic or key at the start stays as it is. @param {string} text */
export const capitalized = (text) => text.replace(/^[a-z](?=[a-z]*(?:[,:]? |$))/, (letter) => letter.toUpperCase());

/** With a capital letter and a full stop. @param {string} text */
export const sentence = (text) => capitalized(text).replace(/[^.?]$/, '$&.');

/** A queue's name without the prefix that tells its kind. @param {string} name */
export const queueLabel = (name) => name.replace(/^\$(bridge|client|share)\//, '');

/** What a commit does. @param {import('./types.js').Transaction} transaction */
export const transactionText = ({ publishes, settles }) =>
  `Publishes ${counted(publishes, 'message')}, acknowledges or rejects ${number(settles)}`;

/** The gateway sends only the beginning of a payload. @param {{ bytes: number, text?: string | null, hex?: string }} message */
export function payload({ bytes, text, hex }) {
  if (text == null) return `${size(bytes)} of binary data${hex ? `: ${shortened(hex, 80)}` : ''}`;
  const shown = new TextEncoder().encode(text).length;
  return shown < bytes ? `${text}…\n(cut: the first ${number(shown)} of ${number(bytes)} bytes)` : text || '(empty)';
}

/** The sizes of messages before and after packing. @param {number} before @param {number} after */
export const packed = (before, after) => `${size(after)}${before ? ` (${Math.round(100 * after / before)}%)` : ''}`;
