// One client: connection, history, session, will, subscriptions, topics and ACL.

import { get, segment, send } from '../api.js';
import { confirm } from '../confirm.js';
import { h } from '../dom.js';
import { ago, capitalized, counted, duration, number, queueLabel, rate, size, timestamp, transactionText } from '../format.js';
import { table } from '../list.js';
import { link } from '../route.js';
import { isOperator, tell } from '../state.js';
import { actions, button, columns, foldedList, note, pill, properties, section, topicText } from '../widgets.js';
import { aclCheck } from './acl.js';
import { clientLink, isLoss, offlinePill, overdueDevices, protocolOf, rejections } from './devices.js';

/** @import { Client, ClientDetails, Connection, Overdue, Subscription } from '../types.js' */

/** @param {string} name */
const pathOf = (name) => `clients/${segment(name)}`;

/** @type {import('../state.js').Loader} */
export async function loadDevice({ name }) {
  /** @type {{ now: number, client: ClientDetails, overdue?: Overdue }} */
  const { now, client: details, overdue } = await get(pathOf(name));
  const { client } = details;
  const last = details.connections.at(0);
  const isKnown = Boolean(client || last);
  return () => [
    section('head', '',
      h('h1', {}, client?.client ?? name, client?.stomp_client_id && ` (${client.stomp_client_id})`, ' ',
        client?.connected ? pill('connected', 'good') : isKnown && offlinePill(last?.reason)),
      last?.disconnected != null
        ? note(`Offline for ${duration(now - last.disconnected)}: ${last.text}.`,
          isLoss(last.reason) && ' Check its power and network.')
        : !client && note(withoutSession(details)),
      client && !client.link && isOperator() && actions(
        client.connected && h('a', { class: 'button', href: `#messages?${new URLSearchParams({ client: client.client })}` }, 'Watch'),
        client.connected
          ? button('Disconnect…', () => disconnect(client, details))
          : button('Delete session…', () => deleteSession(client, details)))),
    rejections(details.refused.filter((one) => one.ended == null), now, false),
    overdueDevices(overdue),
    userClients(name, details),
    client
      ? columns(
        [connection(client, now), connections(details, now), session(client, details, now), subscriptions(details)],
        [transactions(details), traffic(client), topics(details, now), acl(details),
          !client.link && details.rules && aclCheck(client)])
      : last
        ? columns([connections(details, now)], [lastLogin(details, last), topics(details, now), acl(details)])
        : topics(details, now),
    rejections(details.refused.filter((one) => one.ended != null), now, false, 'Earlier rejections'),
  ];
}

/** @param {ClientDetails} details */
function withoutSession({ user_clients_total: total, refused, topics: sent }) {
  if (total > 0) return `This is a user with ${counted(total, 'client')}.`;
  return refused.length + sent.length > 0
    ? 'It has no session.'
    : 'It has not connected lately and was not rejected. Check the address and the port that it connects to.';
}

/** @param {string} user */
const devicesOf = (user) => `#devices?${new URLSearchParams({ user })}`;

/** @param {string | null} user */
const userLink = (user) => (user ? h('a', { href: devicesOf(user), title: 'All clients with this user' }, user) : 'Anonymous');

/** @param {string} name @param {ClientDetails} details */
const userClients = (name, { user_clients: some, user_clients_total: total }) => total > 0
  && section('user', 'Clients with this user',
    h('ul', {}, some.map((one) => h('li', {},
      h('div', {}, clientLink(one)),
      one.connected ? pill('connected', 'good') : offlinePill(one.disconnect_reason)))),
    total > some.length && actions(h('a', { class: 'button', href: devicesOf(name) }, `All ${number(total)}`)));

/** @param {ClientDetails} details @param {Connection} last */
const lastLogin = ({ user }, { address }) => section('connection', 'Last login', properties([
  ['User', userLink(user)],
  ['Address', address ?? 'This machine'],
  ['Session', 'Ended'],
]));

/** @param {ClientDetails} details @param {number} now */
function connections({ connections: all }, now) {
  const row = (/** @type {Connection} */ { connected, disconnected, address, reason, text }) => h('li', {},
    h('span', { class: `dot ${disconnected == null ? 'good' : isLoss(reason) ? 'warn' : 'off'}` }),
    h('div', {},
      `${timestamp(connected)}, for ${duration((disconnected ?? now) - connected)}`,
      h('small', {}, `From ${address ?? 'this machine'}. ${capitalized(text ?? 'still connected')}.`)));
  return all.length > 0 && section('connections', 'Last connections', h('ul', {}, all.map(row)));
}

/** @param {Client} client @param {ClientDetails} details */
async function disconnect({ client: name, kept, backlog, under_way: inFlight }, { will, transactions: open }) {
  const lost = counted(backlog?.ends_with_session ?? 0, 'queued message');
  const session = kept ? 'Its session is kept.' : `Its session ends, with ${lost}.`;
  const published = will ? ` Its will is published to ${will.topic}${will.delay_s ? ' after the will delay' : ''}.` : '';
  const work = (inFlight ? ` It has not acknowledged ${counted(inFlight, 'message')} in flight.` : '')
    + (open.length ? ` ${counted(open.length, 'open transaction is', 'open transactions are')} aborted.` : '');
  const text = `This disconnects 1 client. It can connect again at once. ${session}${work}${published}`;
  if (await confirm({ title: `Disconnect ${name}?`, text, action: 'Disconnect' })) {
    await send('POST', `${pathOf(name)}/disconnect`);
    tell(`Disconnected ${name}.`);
  }
}

/** @param {Client} client @param {ClientDetails} details */
async function deleteSession({ client: name, backlog }, { subscriptions: all }) {
  const lost = backlog?.ends_with_session ?? 0;
  const text = `This permanently deletes ${counted(lost, 'queued message')} and ${counted(all.length, 'subscription')}. `
    + 'Messages that arrive for it until you confirm are deleted too.';
  if (!await confirm({ title: `Delete the session of ${name}?`, text, action: 'Delete session', name })) return;
  /** @type {{ ended: number }} */
  const { ended } = await send('DELETE', pathOf(name));
  // Its own view would now look like that of a client that has never connected.
  history.replaceState(null, '', '#devices');
  tell(`Deleted the session of ${name} and ${counted(ended, 'message')}.`);
}

/** @param {number} at @param {number} now */
const since = (at, now) => `${timestamp(at)} (${duration(now - at)})`;

/** @param {Client} client @param {number} now */
function connection(client, now) {
  const { user, keep_alive_ms: keepAlive, connected_since: connected, away_since: offline } = client;
  return section('connection', 'Connection', properties([
    connected != null && ['Connected since', since(connected, now)],
    offline != null && ['Offline since', since(offline, now)],
    ['User', userLink(user)],
    client.connected && ['Address', client.address ?? 'This machine'],
    connected != null && ['Protocol', protocolOf(client)],
    connected != null && ['Listener', client.listener],
    connected != null && ['TLS', client.tls ? 'Yes' : 'No'],
    keepAlive != null
      && [client.protocol === 'STOMP' ? 'Heart-beat' : 'Keep-alive', keepAlive ? `${keepAlive / 1000} s` : 'Off'],
    client.connected && ['Last packet', ago(client.last_ms)],
  ]));
}

/** @param {Client} client @param {number} now */
function sessionType({ kept, kept_s: expiry, away_since: offline }, now) {
  if (!kept) return 'Ends with the connection';
  if (expiry == null) return 'Persistent, never expires';
  return offline == null
    ? `Persistent, expires ${duration(expiry * 1000)} after a disconnect`
    : `Persistent, expires in ${duration(offline + expiry * 1000 - now)}`;
}

/** @param {Client} client @param {ClientDetails} details @param {number} now */
function session(client, { will }, now) {
  const { backlog } = client;
  const queue = client.link ? client.client : `$client/${client.client}`;
  const oldest = client.oldest_ms == null ? '' : `, the oldest for ${duration(client.oldest_ms)}`;
  const options = will && [
    `QoS ${will.qos}`, size(will.bytes), will.retain && 'retained', will.delay_s && `delay ${duration(will.delay_s * 1000)}`,
  ].filter(Boolean).join(', ');
  return section('session', 'Session', properties([
    ['Type', sessionType(client, now)],
    ['Queued', backlog?.own
      ? [h('a', { href: link('queue', queue) }, counted(backlog.own, 'message')), ` (${size(backlog.own_bytes)})${oldest}`]
      : '0'],
    backlog && backlog.shared > 0 && ['Queued in its shared subscriptions', counted(backlog.shared, 'message')],
    backlog && backlog.durable > 0 && ['Queued in its durable subscriptions', counted(backlog.durable, 'message')],
    ['In flight', number(client.connected ? client.under_way : 0)],
    ['Will', will ? [topicText(will.topic), h('small', {}, options)] : 'None'],
  ]));
}

/** @param {ClientDetails} details */
const subscriptions = ({ subscriptions: all }) =>
  section('subscriptions', 'Subscriptions', all.length ? foldedList(all.map(subscriptionRow), 10) : note('None.'));

/** @param {Subscription} subscription */
function subscriptionRow({ filter, qos, queue }) {
  if (!queue) return h('li', {}, h('div', {}, topicText(filter)), h('span', { class: 'soft' }, `QoS ${qos}`));
  const [name, source] = queue.kind === 'queue' ? [queue.name, 'Named queue']
    : [filter, queue.kind === 'client' ? `Durable subscription ${queueLabel(queue.name)}` : `Shared subscription, QoS ${qos}`];
  return h('li', {},
    h('div', {}, h('a', { href: link('queue', queue.name) }, topicText(name)), h('small', {}, source)),
    h('span', { class: 'soft' }, `${number(queue.in_flight)} in flight`));
}

/** @param {ClientDetails} details */
const transactions = ({ transactions: all }) => all.length > 0 && section('transactions', counted(all.length, 'open transaction'),
  foldedList(all.map((one) => h('li', {}, transactionText(one))), 10));

/** @param {Client} client */
const traffic = (client) => section('traffic', 'Traffic',
  properties([
    ['Publishes with', client.publish_qos.map((qos) => `QoS ${qos}`).join(', ') || 'No messages yet'],
    client.connected && ['Publishing now', `${rate(client.per_s)} (${size(client.bytes_per_s)}/s)`],
    client.connected && ['Receiving now', rate(client.gets_per_s)],
  ]),
  client.publish_qos.includes(0)
    && h('small', {}, 'An offline bridge drops QoS 0 messages, unless its rule has ', h('code', {}, 'keep_qos0'), '.'));

/** @param {ClientDetails} details @param {number} now */
const topics = ({ topics: all }, now) => all.length > 0 && section('topics', 'Recent topics',
  table([
    { title: 'Topic', cell: (one) => topicText(one.topic) },
    { title: 'QoS', cell: (one) => String(one.qos) },
    { title: 'Count', cell: (one) => number(one.count) },
    { title: 'Last', cell: (one) => ago(now - one.last) },
  ], all),
  h('small', {}, 'Above 4 messages a second, only a sample is counted.'));

/** @param {ClientDetails} details */
function acl({ rules, allowed_by_default: isAllowed }) {
  if (!rules) return section('acl', 'ACL', note('There is no ACL, so it may use every topic.'));
  return section('acl', 'ACL',
    foldedList(rules.map((rule) => h('li', {}, rule)), 10),
    note(`${rules.length ? 'Everything else' : 'No rule applies to it, so everything'} is ${isAllowed ? 'allowed' : 'denied'}.`));
}
