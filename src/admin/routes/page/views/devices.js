// The list of clients, and those that were rejected lately.

import { get } from '../api.js';
import { h } from '../dom.js';
import { DAY_MS, ago, counted, duration, number, rate, roughDuration } from '../format.js';
import { pager, pagingOf, refilter, search, select, table, toolbar } from '../list.js';
import { link } from '../route.js';
import { isOperator } from '../state.js';
import { foldedList, note, pill, remedySteps, section, toggle } from '../widgets.js';

/** @import { Client, ClientList, Holder, Overdue, OverdueDevice, Refused } from '../types.js' */

const STATES = [['', 'Any state'], ['true', 'Connected'], ['false', 'Offline']];
const QOS_LEVELS = [['', 'Any QoS'], ...['0', '1', '2'].map((qos) => [qos, `Sends QoS ${qos}`])];

/** @type {import('../state.js').Loader} */
export async function loadDevices({ params }) {
  const paging = pagingOf(params, 'name');
  const filters = Object.fromEntries(['find', 'connected', 'qos', 'user'].map((name) => [name, params.get(name)]));
  const isFiltered = Object.values(filters).some(Boolean);
  /** @type {[ClientList, { refused: Refused[] }]} */
  const [{ now, clients, total, overdue }, { refused }] = await Promise.all([
    get('clients', { ...filters, ...paging, clients_only: true, recent: true }),
    get('refused'),
  ]);
  const title = (/** @type {number} */ connected) =>
    (isFiltered ? `${number(total)} found` : `${counted(total, 'client')}, ${number(Math.min(total, connected))} connected`);
  return (overview) => [
    rejections(refused.filter((one) => one.ended == null && now - one.last < DAY_MS), now, true),
    overdueDevices(overdue),
    section('list', title(overview.clients.connected),
      toolbar(
        search('find-devices', 'Client ID, user or address', params),
        select('connected', 'State', STATES, params),
        select('qos', 'QoS', QOS_LEVELS, params),
        filters.user && toggle(`User ${filters.user} ×`, true, () => refilter({ user: '' }))),
      total > 0
        ? table(deviceColumns(now), clients, paging)
        : note(isFiltered ? 'No client matches.' : 'No client is connected, and none has a session.'),
      pager(paging, total)),
  ];
}

/** The expected devices that have not published in time. @param {Overdue | undefined} overdue */
export function overdueDevices(overdue) {
  if (!overdue) return false;
  const row = (/** @type {OverdueDevice} */ one) => h('li', {},
    h('span', { class: 'dot warn' }),
    h('div', {},
      h('a', { href: link('device', one.name) }, one.name),
      `${one.shares_name && one.filter ? ` (${one.filter})` : ''} has been overdue for ${duration(one.overdue_ms)}.`,
      h('small', {}, `It must publish${one.filter ? ` on ${one.filter}` : ''} at least every ${duration(one.within_ms)}.`)));
  const unlisted = overdue.count - overdue.devices.length;
  return section('overdue', 'Overdue',
    foldedList(overdue.devices.map(row), 10),
    unlisted > 0 && note(`${counted(unlisted, 'more device is', 'more devices are')} not listed.`));
}

/** @param {Client} client */
export const protocolOf = ({ protocol, protocol_version: version }) => [protocol, version].filter(Boolean).join(' ');

/** A client's ID, and beside it the `client-id` header of a STOMP client. @param {Client | Holder} client */
export const clientLink = ({ client, stomp_client_id: header }) =>
  h('a', { href: link('device', client) }, client, header && ` (${header})`);

/** Neither side ended the connection on purpose. @param {string | null | undefined} reason */
export const isLoss = (reason) => reason === 'connection_lost' || reason === 'keep_alive';

/** @param {string | null | undefined} reason Why the last connection ended. */
export const offlinePill = (reason) => (isLoss(reason) ? pill('lost', 'warn') : pill('offline', 'off'));

/** @param {number} now @returns {import('../list.js').Column<Client>[]} */
const deviceColumns = (now) => [
  { title: 'Client ID', sort: 'name', ascending: true, cell: (one) => [
    clientLink(one), ' ', !one.connected && offlinePill(one.disconnect_reason)] },
  { title: 'User', style: 'text wrap extra', cell: (one) => one.user ?? '–' },
  { title: 'Address', style: 'text extra', cell: (one) => one.address ?? '–' },
  { title: 'Protocol', style: 'text extra', cell: (one) => `${protocolOf(one) || '–'}${one.tls ? ', TLS' : ''}` },
  { title: 'QoS', style: 'extra', cell: (one) => one.publish_qos.join(', ') || '–' },
  { title: 'Rate', sort: 'per_s', cell: (one) => rate(one.connected ? one.per_s : null) },
  { title: 'Queued', sort: 'messages', cell: (one) => number(one.backlog ? one.backlog.own + one.backlog.durable : 0) },
  { title: 'Idle', sort: 'last', ascending: true, cell: (one) =>
    roughDuration(one.last_ms ?? (one.away_since == null ? null : now - one.away_since)) },
];

/**
 * @param {Refused[]} all
 * @param {number} now
 * @param {boolean} isLinked Each entry leads to its client.
 * @param {string} [title]
 */
export function rejections(all, now, isLinked, title = 'Rejected') {
  const row = (/** @type {Refused} */ one) => {
    const name = one.client || one.user;
    const times = one.count > 1 ? `${number(one.count)} times in ${duration(Math.max(1000, one.last - one.first))}, last ` : 'Once, ';
    if (one.ended != null) {
      return h('li', {},
        h('span', { class: 'dot off' }),
        h('div', {}, one.text, h('small', {}, `${times}${ago(now - one.last)}. Resolved ${ago(now - one.ended)}.`)));
    }
    return h('li', {},
      h('span', { class: 'dot warn' }),
      h('div', {}, one.text, h('small', {}, `${times}${ago(now - one.last)}. `, remedySteps(one.steps))),
      one.user && /password|unknown_user/.test(one.cause) && isOperator()
        ? h('a', { class: 'button', href: link('access', one.user) }, 'Set password')
        : isLinked && name && h('a', { class: 'button', href: link('device', name) }, 'Details'));
  };
  return all.length > 0 && section('problems', title, foldedList(all.map(row), 3));
}
