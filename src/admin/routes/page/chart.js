// A chart over time, with title, unit, scale and legend. The pointer or the arrow keys select a step.
// The lines are an SVG that stretches; the labels are HTML, so they keep their size at any width.

import { h } from './dom.js';
import { DAY_MS, clock, day, duration, number } from './format.js';
import { redraw } from './state.js';

/** @import { History } from './types.js' */

/**
 * @typedef {object} Series
 * @property {string} label
 * @property {string} style `area`, `in` or `out`.
 * @property {number[]} values One for each step of the history.
 * @property {number | null} current
 */

/** @typedef {{ start: number, end: number, step: number, x: (time: number) => number }} TimeAxis */

const TICK_MINUTES = [1, 2, 5, 15, 30, 60, 120, 360, 720, 1440, 2880, 10_080];
const TICKS_MAX = 5;
const WHOLE_STEP_SHARE = 0.9;

/** The selected step, in all charts; -1: none. */
let selected = -1;

/** @param {number} step */
function select(step) {
  if (step === selected) return;
  selected = step;
  // A redraw that removes the chart blurs it, and must end before the next one begins.
  queueMicrotask(redraw);
}

/**
 * @param {{ title: string, unit: string, topMin: number, series: Series[] }} content The scale reaches at least `topMin`.
 * @param {History} history
 * @param {number} now
 */
export function chart({ title, unit, topMin, series }, history, now) {
  const axis = timeAxis(history, now);
  const top = scaleTop(Math.max(topMin, ...series.flatMap((one) => one.values)));
  const label = `${title} in ${unit} over the last ${duration(axis.end - axis.start)}`;
  const method = series[0].style === 'area' ? 'peak' : 'average';
  const level = (/** @type {number} */ share) =>
    h('span', { class: 'level', style: `bottom:${share * 100}%` }, h('span', {}, compact(top * share)));
  return h('figure', { class: 'chart' },
    h('figcaption', {}, h('b', {}, title), ` ${unit}, ${duration(axis.step)} ${method}`),
    h('div', { class: 'plot', role: 'img', 'aria-label': label, tabindex: 0, ...selection(axis, history.up.length) },
      [0, 0.5, 1].map(level),
      h('svg', { viewBox: '0 0 100 100', preserveAspectRatio: 'none' },
        outageBands(history, axis),
        band('unknown', axis, history.known.map((known) => !known)),
        series.map((one) => line(one, axis, top, history.known)),
        band('selected', axis, history.up.map((_, at) => at === selected))),
      ticks(axis)),
    legend(series, history, axis));
}

/** @param {History} history @param {number} now @returns {TimeAxis} */
function timeAxis(history, now) {
  const step = history.step_s * 1000;
  const start = history.from - step;
  const end = Math.max(start + 1, Math.min(now, start + history.up.length * step));
  return { start, end, step, x: (time) => Math.min(100, 100 * (time - start) / (end - start)) };
}

/** The next round number whose half is round too. @param {number} highest */
function scaleTop(highest) {
  const power = 10 ** Math.floor(Math.log10(Math.max(highest, 1)));
  return power * ([2, 4, 6, 8, 10].find((factor) => factor * power >= highest) ?? 10);
}

const compact = new Intl.NumberFormat('en', { notation: 'compact' }).format;

/** The left and right edge of a step. @param {TimeAxis} axis @param {number} at */
const edges = ({ start, step, x }, at) => [at, at + 1].map((edge) => x(start + edge * step).toFixed(2));

/** @param {string} style @param {TimeAxis} axis @param {boolean[]} isCovered */
function band(style, axis, isCovered) {
  const box = (/** @type {string[]} */ [left, right]) => `M${left} 0H${right}V100H${left}Z`;
  return h('path', { class: style, d: isCovered.map((covered, at) => (covered ? box(edges(axis, at)) : '')).join('') });
}

/**
 * A step is paler if the bridge was offline for only a part of it. The last step is incomplete, so its part is unknown.
 * @param {History} history
 * @param {TimeAxis} axis
 */
function outageBands({ up, offline_s: offline, step_s: step }, axis) {
  const isWhole = (/** @type {number} */ at) => at === up.length - 1 || offline[at] >= WHOLE_STEP_SHARE * step;
  return [
    band('offline', axis, up.map((isUp, at) => !isUp && isWhole(at))),
    band('offline partly', axis, up.map((isUp, at) => !isUp && !isWhole(at))),
  ];
}

/** @param {Series} series @param {TimeAxis} axis @param {number} top @param {number[]} known */
function line({ style, values }, axis, top, known) {
  // A backlog stays on the disk while the gateway is off. A rate is unknown then.
  const isDrawn = (/** @type {number} */ at) => at >= 0 && (style === 'area' || known[at] > 0);
  const steps = values.map((value, at) => {
    const [left, right] = edges(axis, at);
    return isDrawn(at) ? `${isDrawn(at - 1) ? 'L' : 'M'}${left} ${(100 - 100 * value / top).toFixed(2)}H${right}` : '';
  }).join('');
  return [style === 'area' && h('path', { class: 'fill', d: `${steps}V100H0Z` }), h('path', { class: style, d: steps })];
}

/** Labels at round local times. @param {TimeAxis} axis */
function ticks({ start, end, x }) {
  const every = 60_000 * (TICK_MINUTES.find((minutes) => (end - start) / (minutes * 60_000) <= TICKS_MAX) ?? 20_160);
  const zone = new Date(end).getTimezoneOffset() * 60_000;
  const labels = [];
  for (let at = Math.ceil((start - zone) / every) * every + zone; at < end; at += every) {
    const text = every < DAY_MS ? clock(at) : day(at);
    if (x(at) < 85) labels.push(h('span', { class: 'tick', style: `left:${x(at)}%` }, text));
  }
  return [...labels, h('span', { class: 'tick last' }, 'now')];
}

/** The handlers that select a step. @param {TimeAxis} axis @param {number} steps */
function selection({ start, end, step }, steps) {
  const within = (/** @type {number} */ at) => select(Math.max(0, Math.min(steps - 1, at)));
  const point = (/** @type {MouseEvent} */ event) => {
    const { left, width } = /** @type {Element} */ (event.currentTarget).getBoundingClientRect();
    within(Math.floor((event.clientX - left) / width * (end - start) / step));
  };
  const onkeydown = (/** @type {KeyboardEvent} */ { key }) => {
    if (key === 'ArrowLeft') within((selected < 0 ? steps : selected) - 1);
    if (key === 'ArrowRight' && selected >= 0) within(selected + 1);
  };
  return { onpointermove: point, onclick: point, onkeydown, onpointerleave: () => select(-1), onblur: () => select(-1) };
}

/** The values now, or those of the selected step. @param {Series[]} series @param {History} history @param {TimeAxis} axis */
function legend(series, history, { start, step }) {
  const key = (/** @type {string} */ style, /** @type {string} */ text) => h('span', { class: `key ${style}` }, text);
  const isStep = selected in history.up;
  const from = start + selected * step;
  const offline = isStep ? history.offline_s[selected] : history.offline_s.reduce((sum, seconds) => sum + seconds, 0);
  return h('p', { class: 'legend' },
    h('b', {}, isStep ? `${day(from)}, ${clock(from)}` : 'Now'),
    series.map((one) => key(one.style, `${one.label} ${number(isStep ? one.values[selected] : one.current)}`)),
    offline > 0 && key('offline', `Bridge offline ${duration(offline * 1000)}${isStep ? '' : ' total'}`),
    (isStep ? !history.known[selected] : history.known.includes(0)) && key('unknown', 'No data'));
}
