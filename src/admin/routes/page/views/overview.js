// The first view: health, problems, charts, bridges, and the busiest queues and clients.

import { get } from '../api.js';
import { chart } from '../chart.js';
import { h } from '../dom.js';
import { counted, duration, number, packed, rate, shortened, size } from '../format.js';
import { link, setParams } from '../route.js';
import { onLoginChange, state } from '../state.js';
import { actions, columns, note, properties, remedySteps, section, toggle } from '../widgets.js';
import { LINK_PROBLEMS, isHealthy, ledger, linkRow } from './bridge.js';
import { busyQueueTable, preparedTransactions } from './queues.js';

/** @import { History, Overview, Problem, UnpackStatus } from '../types.js' */

const HISTORY_MAX_AGE_MS = 60_000;
/** On a smaller scale, the few messages in flight would look like a backlog. */
const BACKLOG_SCALE_MIN = 100;
/** Today's rate says nothing about later years. */
const FORECAST_MAX_S = 365 * 86_400;
/** The API's names for the messages of `memory` topics, which people see in the queue of their session. */
const MEMORY_QUEUES = '$client/$memory/';
const SEVERITIES = { info: 'Note', warn: 'Warning', bad: 'Alarm' };

/** @type {{ key: string, at: number, history?: History }} */
let cached = { key: '', at: 0 };
onLoginChange(() => { cached = { key: '', at: 0 }; });

/** @type {import('../state.js').Loader} */
export async function loadOverview({ params }) {
  const isMonth = params.has('month');
  const key = `${isMonth} ${state.overview?.gateway.started}`;
  if (cached.key !== key || Date.now() - cached.at > HISTORY_MAX_AGE_MS) {
    /** @type {Overview} */
    const { history } = await get('overview', { history: isMonth ? 30 : null });
    cached = { key, at: Date.now(), history };
  }
  const { history } = cached;
  return (overview) => [
    summary(overview),
    // The charts come first while all is well.
    hasOutage(overview) && bridges(overview),
    problems(overview),
    charts(overview, history, isMonth),
    columns(
      [!hasOutage(overview) && bridges(overview), queues(overview),
        overview.bridges.map((bridge) => ledger(bridge, `Ledger of ${bridge.name} since the start`))],
      [preparedTransactions(overview), commands(overview), overview.unpack && unpacking(overview.unpack), senders(overview)]),
  ];
}

/** @param {Overview} overview */
const hasOutage = ({ links }) => !links.every(isHealthy);

/** Counts, sizes and durations in bold. @param {string} text */
const emphasized = (text) => text
  .split(/(\d[\d,.]*(?: (?:messages?|clients?|years?|months?|days?|h|min|s|[KMGT]?i?B)\b)+(?: \d+ (?:min|s)\b)?)/)
  .map((part, at) => (at % 2 ? h('b', {}, part) : part));

/** @param {string} value @param {string} label @param {string | false} [mood] */
const figure = (value, label, mood) => h('div', {}, h('dt', {}, label), h('dd', { class: mood }, value));

/** @param {Overview} overview */
function summary({ health, flow, clients, disk, links, unpack }) {
  const target = links.length > 1 ? 'central brokers' : shortened(links[0]?.name ?? (unpack ? 'subscribers' : 'clients'), 24);
  const { full_in_s: full, room_bytes: room } = disk;
  return section('summary', '',
    h('div', { class: 'headline' }, h('h1', {}, health.headline), h('p', {}, emphasized(health.text)), remedy(health.problems)),
    h('dl', { class: 'figures' },
      unpack
        ? figure(counted(unpack.topics, 'site'), `${counted(unpack.packs, 'pack')} since the start`)
        : figure(rate(flow.in_per_s), `messages from ${counted(clients.connected, 'client')}`),
      figure(rate(flow.out_per_s), `messages to ${target}`),
      figure(number(flow.dropped), 'dropped by bridges or full queues', flow.dropped > 0 && 'bad'),
      flow.lost !== 0 && figure(flow.lost == null ? 'Unknown' : number(flow.lost), 'lost with a damaged store', 'bad'),
      !full || full > FORECAST_MAX_S
        ? figure(room == null ? '–' : size(room), 'free for messages', (room === 0 || full === 0) && 'bad')
        : figure(duration(full * 1000), 'until the disk is full', full < 86_400 ? 'bad' : full < 604_800 && 'warn')));
}

/** Problems of a connection are shown with their bridge. @param {Problem} problem */
const standsAlone = (problem) => !LINK_PROBLEMS.includes(problem.code);

/** What to do about the problem that the headline reports. @param {Problem[]} all */
function remedy(all) {
  const problem = all.filter(standsAlone).find((one) => one.in_headline);
  if (!problem) return false;
  const offer = offeredButton(problem);
  return [problem.steps.length > 0 && h('p', { class: 'remedy' }, remedySteps(problem.steps)), offer && actions(offer)];
}

/** The problems beside the headline's, and the remedies for losses. @param {Overview} overview */
function problems({ health, losses }) {
  const others = health.problems.filter(standsAlone).filter((one) => !one.in_headline);
  const remedies = losses.filter((loss) => loss.hint).map((loss) =>
    h('li', {}, h('span', { class: 'dot info', role: 'img', 'aria-label': SEVERITIES.info }), h('div', {}, loss.hint)));
  const rows = [...others.map(problemRow), ...remedies];
  return rows.length > 0 && section('problems', 'Problems', h('ul', {}, rows));
}

/** The button of a problem, if this user may use it. @param {Problem} problem */
function offeredButton({ action }) {
  const setsPassword = action?.href.startsWith('#access');
  const offered = !(setsPassword && state.login.rights === 'viewer') && action;
  return offered && h('a', { class: 'button', href: offered.href }, offered.label);
}

/** @param {Problem} problem */
function problemRow(problem) {
  const offer = offeredButton(problem);
  const severity = problem.tense === 'past' ? 'info' : problem.severity;
  return h('li', {},
    h('span', { class: `dot ${severity}`, role: 'img', 'aria-label': SEVERITIES[severity] }),
    h('div', {}, problem.text, h('small', {}, remedySteps(problem.steps))),
    offer);
}

/** @param {Overview} overview @param {History | undefined} history @param {boolean} isMonth */
function charts({ flow, links, now }, history, isMonth) {
  const range = h('div', { class: 'range' },
    h('h2', {}, 'History'),
    toggle('24 hours', !isMonth, () => setParams({ month: '' })),
    toggle('30 days', isMonth, () => setParams({ month: '1' })));
  if (!history?.up.length) return section('history', '', range, note('No data yet.'));
  // The history is up to a minute old.
  const waiting = history.waiting.map((count, at, all) => (at === all.length - 1 ? Math.max(count, flow.waiting) : count));
  const backlog = [{ label: 'Queued', style: 'area', values: waiting, current: flow.waiting }];
  const rates = [
    { label: 'Received', style: 'in', values: history.in_per_s, current: flow.in_per_s },
    { label: links.length ? 'Forwarded' : 'Delivered', style: 'out', values: history.out_per_s, current: flow.out_per_s },
  ];
  return section('history', '', range, h('div', { class: 'charts' },
    chart({ title: links.length ? 'Queued for bridges' : 'Queued', unit: 'messages', topMin: BACKLOG_SCALE_MIN, series: backlog }, history, now),
    chart({ title: 'Message rate', unit: 'per second', topMin: 1, series: rates }, history, now)));
}

/** @param {Overview} overview */
const bridges = (overview) => overview.links.length > 0
  && section('bridges', 'Bridges', h('ul', {}, overview.links.map((one) => linkRow(one, overview, true))));

/** The local queues that hold or pass messages. @param {Overview} overview */
function queues({ queued, queues: rated }) {
  const withRates = queued.largest.map((queue) => {
    const { in_per_s = null, out_per_s = null } = rated.find(({ name }) => name === queue.name) ?? {};
    return { ...queue, in_per_s, out_per_s };
  });
  const passing = rated.filter(({ name, kind, messages, in_per_s: perSecond }) =>
    kind !== 'link' && !messages && perSecond && !name.startsWith(MEMORY_QUEUES) && !withRates.some((one) => one.name === name));
  const busy = [...withRates, ...passing];

  /** @type {[number, string][]} */
  const kinds = [[queued.named.messages, 'in named queues'], [queued.sessions.messages, 'for sessions'],
    [queued.shared.messages, 'for shared subscriptions'], [queued.dead_letters.messages, 'in dead-letter queues']];
  const sums = kinds.filter(([count]) => count > 0).map(([count, words]) => `${number(count)} ${words}`);
  return section('queues', 'Local queues',
    busy.length ? busyQueueTable(busy) : note('Nothing is queued for local clients.'),
    withRates.length > 1 && note(`Queued, counting the copy in each queue: ${sums.join(', ')}.`),
    actions(h('a', { class: 'button', href: '#queues' }, 'All queues')));
}

/** @param {Overview} overview */
const senders = ({ top }) => top.length > 0 && section('senders', 'Top publishers', h('ul', {}, top.map((one) =>
  h('li', {},
    h('div', {},
      h('a', { href: link('device', one.client) }, shortened(one.client, 60)),
      h('div', { class: 'bar', style: `width:${Math.max(1, 100 * one.per_s / top[0].per_s)}%` })),
    h('span', { class: 'soft' }, rate(one.per_s))))));

/** The commands of `[[delivery_report]]`, and their outcomes. @param {Overview} overview */
const commands = ({ delivery_reports: reports }) => reports && section('commands', 'Commands since the start', properties([
  ['Open', number(reports.open)],
  ...Object.entries(reports.outcomes).map(([outcome, count]) => /** @type {[string, string]} */ ([`Reported as ${outcome}`, number(count)])),
  reports.waiting > 0 && ['Reports not published yet', number(reports.waiting)],
  reports.lost > 0 && ['Reports lost for lack of room', number(reports.lost)],
]));

/** @param {UnpackStatus} unpack */
const unpacking = (unpack) => section('unpack', 'Unpacking since the start', properties([
  ['Packs received', number(unpack.packs)],
  ['Messages', number(unpack.messages)],
  ['Size unpacked', size(unpack.message_bytes)],
  ['Size as received', packed(unpack.message_bytes, unpack.pack_bytes)],
  ['Duplicates dropped', number(unpack.duplicates)],
  unpack.dead_letters > 0 && ['Dead letters', counted(unpack.dead_letters, 'pack')],
  unpack.refused > 0 && ['Rejected, queue full', counted(unpack.refused, 'pack')],
  unpack.incomplete_messages > 0 && ['Waiting for pieces', counted(unpack.incomplete_messages, 'message')],
  unpack.incomplete_dropped > 0 && ['Dropped incomplete', counted(unpack.incomplete_dropped, 'message')],
]));
