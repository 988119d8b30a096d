// Header, navigation, error banners and footer around every view.

import { fill, h } from './dom.js';
import { duration, shortened, size, timestamp } from './format.js';
import { state } from './state.js';
import { alert, button } from './widgets.js';

/** @import { Child } from './dom.js' */
/** @import { Overview } from './types.js' */

/** The label and the view of each tab. */
const TABS = [['Overview', 'overview'], ['Clients', 'devices'], ['Messages', 'messages'], ['Log', 'log'], ['Access', 'access']];
const TIME_ZONE = new Intl.DateTimeFormat().resolvedOptions().timeZone;

/** @param {string} id */
const element = (id) => /** @type {HTMLElement} */ (document.getElementById(id));

/** @param {string} tab @param {Child} content */
export function drawFrame(tab, content) {
  const { overview, unreachable, respondedAt, error, result, progress } = state;
  const silence = unreachable ? `No response from the gateway since ${timestamp(respondedAt)}. Retrying every 5 s.` : '';
  document.body.classList.toggle('stale', unreachable);
  fill(element('main'), alert(silence), notices(progress, result, error), content);
  const mark = unreachable ? '○ ' : overview?.health.state === 'ready' ? '' : '● ';
  document.title = overview ? mark + overview.gateway.name : 'tidegate';
  fill(element('head'), overview && header(overview, tab));
  fill(element('foot'), overview && footer(overview));
}

/** An action may have done a part before it failed. @param {typeof state.progress} progress @param {string} result @param {string} error */
const notices = (progress, result, error) => (progress || result || error)
  && h('div', { class: 'notices' },
    progress && h('p', { class: 'progress' }, progress.text, ' ', button('Stop', progress.stop)),
    result && h('p', { class: 'result', role: 'status' }, result),
    alert(error));

/** @param {Overview} overview @param {string} current */
function header({ gateway }, current) {
  const tab = (/** @type {string[]} */ [label, view]) =>
    h('a', { href: `#${view}`, 'aria-current': label === current && 'page' }, label);
  return [
    h('svg', { viewBox: '0 0 34 34', 'aria-hidden': 'true' },
      h('rect', { width: 34, height: 34, rx: 9, fill: '#0b5a70' }),
      h('path', { d: 'M5 22q3-3 6 0t6 0v7H5zM21 26q2-2 4 0t4 0v3h-8z', fill: '#7fd3e0' }),
      h('path', { d: 'M17 7h4v20h-4z', fill: '#fff' })),
    h('div', {},
      h('b', {}, shortened(gateway.name, 60)),
      gateway.id !== gateway.name && h('small', {}, shortened(gateway.id, 60))),
    h('nav', { 'aria-label': 'Pages' }, TABS.map(tab)),
  ];
}

/** @param {Overview} overview */
function footer({ gateway, disk, now }) {
  const mark = now - gateway.started < 86_400_000 ? `, extrapolated from ${duration(now - gateway.started)}` : '';
  const written = disk.written_per_day_bytes == null
    ? `${size(disk.written_day_bytes)} so far`
    : `${size(disk.written_per_day_bytes)} per day${mark}`;
  return `tidegate ${gateway.version}, up ${duration(now - gateway.started)}. Disk writes: ${written}. `
    + `Times are in ${TIME_ZONE}.`;
}
