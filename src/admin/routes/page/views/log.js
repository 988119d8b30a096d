// The last lines of the log, the newest first.

import { get, url } from '../api.js';
import { h } from '../dom.js';
import { timestamp } from '../format.js';
import { pager, pagingOf, refilter, search, toolbar } from '../list.js';
import { isOperator, onLoginChange, state } from '../state.js';
import { forOperators, note, pill, section, toggle } from '../widgets.js';

/** @import { LogLine } from '../types.js' */

const LINES_MAX = 500;

export const log = {
  /** The oldest first. @type {LogLine[]} */
  lines: [],
  next: 0,
  /** Identifies the process that the line numbers belong to. */
  process: '',
  paused: false,
};

onLoginChange(() => Object.assign(log, { lines: [], next: 0, process: '', paused: false }));

async function fetchLines() {
  const process = `${state.overview?.gateway.started} ${state.logins}`;
  // Two requests may be in flight. Each response continues the lines that its own request knew.
  const [known, after] = log.process === process ? [log.lines, log.next] : [[], 0];
  /** @type {{ lines: LogLine[], next: number }} */
  const { lines, next } = await get('log', { after });
  Object.assign(log, { process, next, lines: [...(next < after ? [] : known), ...lines].slice(-LINES_MAX) });
}

/** @type {import('../state.js').Loader} */
export async function loadLog({ params }) {
  if (!isOperator()) return () => forOperators('the log');
  if (!log.paused) await fetchLines();
  const [paging, find, onlyWarnings] = [pagingOf(params, ''), params.get('find') ?? '', params.has('warnings')];
  const matching = log.lines
    .filter((line) => (!onlyWarnings || isWarning(line)) && line.text.toLowerCase().includes(find.toLowerCase()))
    .reverse();
  const title = 'Status, configuration and log, without payloads, passwords or keys';
  return () => section('log', 'Log',
    toolbar(
      search('find-lines', 'Find in the log', params),
      toggle('Warnings', onlyWarnings, () => refilter({ warnings: onlyWarnings ? '' : '1' })),
      toggle('Pause', log.paused, () => { log.paused = !log.paused; }),
      h('a', { class: 'button', href: url('support'), download: '', title }, 'Support bundle')),
    matching.length
      ? h('ul', {}, matching.slice(paging.offset, paging.offset + paging.limit).map(row))
      : note(log.lines.length ? 'No line matches.' : 'The log is empty.'),
    pager(paging, matching.length));
}

/** @param {LogLine} line */
const isWarning = ({ level }) => level === 'warn' || level === 'error';

/** @param {LogLine} line */
const row = (line) => h('li', {},
  h('time', {}, timestamp(line.at)),
  h('div', {}, isWarning(line) && [pill(line.level, line.level === 'error' ? 'bad' : 'warn'), ' '], line.text));
