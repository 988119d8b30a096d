// The list of queues. Empty ones are hidden until the user asks for them.

import { get } from '../api.js';
import { h } from '../dom.js';
import { counted, duration, number, queueLabel, rate, size, transactionText } from '../format.js';
import { pager, pagingOf, refilter, search, table, toolbar } from '../list.js';
import { link } from '../route.js';
import { gatewayCommand, messageTabs, note, section, toggle } from '../widgets.js';

/** @import { Overview, QueueList, QueueView } from '../types.js' */
/** @typedef {import('../list.js').Column<QueueView>} Column */

const KINDS = { queue: 'named queue', dead: 'dead letters', link: 'bridge', client: 'session', share: 'shared subscription' };

/** Nothing where the name says it. @param {QueueView} queue */
export const kindOf = ({ name, kind }) => (name === 'dead-letters' ? '' : KINDS[kind]);

/** The number of connected consumers, or the state of the only one that the queue can have. @param {QueueView} queue */
export function consumersOf({ kind, activity }) {
  if (!activity) return '–';
  const { connected, offline, is_forwarded: isForwarded } = activity;
  if (isForwarded) return connected ? `${number(connected)}, bridge` : 'bridge';
  if (!connected && offline) return 'offline';
  if (kind === 'link' || kind === 'client') return connected ? 'connected' : 'removed';
  return number(connected);
}

/** @type {Column[]} */
export const COLUMNS = [
  { title: 'Queue', sort: 'name', ascending: true, cell: (queue) => [
    h('a', { href: link('queue', queue.name) }, queueLabel(queue.name)), ' ', h('small', {}, kindOf(queue))] },
  { title: 'Queued', sort: 'messages', cell: (queue) => number(queue.messages) },
  { title: 'Oldest', sort: 'oldest', cell: (queue) => duration(queue.oldest_ms) },
];

/** Only the largest queues have rates. @param {QueueView[]} queues */
export const busyQueueTable = (queues) => table([
  ...COLUMNS,
  { title: 'In', style: 'extra', cell: (queue) => rate(queue.in_per_s) },
  { title: 'Out', style: 'extra', cell: (queue) => rate(queue.out_per_s) },
], queues);

/** @param {Overview} overview */
export const preparedTransactions = ({ prepared: { total, oldest }, now }) => total > 0
  && section('prepared', counted(total, 'prepared transaction'),
    h('ul', {}, oldest.map((one) => h('li', {},
      h('div', {}, h('b', {}, one.xid), h('small', {}, transactionText(one))),
      h('span', { class: 'soft' }, `for ${duration(now - one.since)}`)))),
    note(total > oldest.length && `${number(total - oldest.length)} more are not listed. `,
      'To list and decide them on the gateway: ', gatewayCommand('tidegate txn list')));

/** @type {import('../state.js').Loader} */
export async function loadQueues({ params }) {
  const [paging, find, withEmpty] = [pagingOf(params, 'messages'), params.get('find'), params.has('empty')];
  /** @type {QueueList} */
  const { queues, total, empty } = await get('queues', { ...paging, find, merged: true, empty: withEmpty ? null : false });
  const none = empty ? 'These queues are all empty.' : find ? 'No queue matches.' : 'There are no queues yet.';
  return (overview) => [
    messageTabs('queues'),
    preparedTransactions(overview),
    section('list', `${counted(total, 'queue')}${withEmpty ? '' : ' with messages'}`,
      toolbar(
        search('find-queues', 'Queue name', params),
        toggle(`Show ${number(empty)} empty`, withEmpty, () => refilter({ empty: withEmpty ? '' : '1' }))),
      total === 0 ? note(none) : table([
        ...COLUMNS,
        { title: 'Size', sort: 'bytes', style: 'extra', cell: (queue) => size(queue.bytes) },
        { title: 'In flight', style: 'extra', cell: (queue) => number(queue.activity?.in_flight ?? null) },
        { title: 'Consumers', style: 'extra', cell: consumersOf },
        { title: 'Dropped', style: 'extra', cell: (queue) => number(queue.dropped) },
      ], queues, paging),
      pager(paging, total)),
  ];
}
