// Dead letters, grouped by topic and cause.

import { h } from '../dom.js';
import { ago, counted, number, queueLabel } from '../format.js';
import { pager, pagingOf, search, table, toolbar } from '../list.js';
import { link } from '../route.js';
import { note, section, topicText } from '../widgets.js';

/** @import { Group, GroupsEnvelope } from '../types.js' */

/** @type {Record<string, string | undefined>} */
const REASONS = {
  rejected: 'Rejected by a consumer',
  redeliveries: 'Redelivered too often',
  expired: 'Expired',
  poison: 'Not forwarded',
  damage: 'Recovered from a damaged store',
  pack: 'Could not be unpacked',
};

/** @type {Record<string, ((one: Group, other: Group) => number) | undefined>} */
const ORDERS = {
  topic: (one, other) => one.topic.localeCompare(other.topic, undefined, { numeric: true }),
  messages: (one, other) => other.messages - one.messages,
  last: (one, other) => other.last - one.last,
};

/** The bridge or queue that a dead letter comes from. @param {string} queue */
export const originOf = (queue) =>
  (queue.startsWith('$bridge/') ? `bridge ${queueLabel(queue).replace(/:\w+$/, '')}` : `queue ${queueLabel(queue)}`);

/** @param {Pick<Group, 'reason' | 'origin' | 'detail'>} letter */
export const causeOf = ({ reason, origin, detail }) => (reason ? REASONS[reason] ?? reason : 'Put here directly')
  + (origin ? ` (${originOf(origin)})` : '') + (detail ? `: ${detail}` : '');

/** The selector for the messages of the group that the route names, if any. @param {URLSearchParams} params */
export function selectorOf(params) {
  const test = (/** @type {string} */ name, /** @type {string | null} */ value) =>
    `"${name}" ${value ? `= '${value.replaceAll("'", "''")}'` : 'IS NULL'}`;
  const causes = ['reason', 'origin'].map((name) => test(`dead-letter-${name}`, params.get(name)));
  return params.has('topic') ? [test('topic', params.get('topic')), ...causes].join(' AND ') : null;
}

/** @param {GroupsEnvelope} found @param {string} queue @param {URLSearchParams} params @param {number} now */
export function groupList({ groups, counted: read, others, complete }, queue, params, now) {
  const [paging, find] = [pagingOf(params, 'messages'), (params.get('find') ?? '').toLowerCase()];
  const matching = groups.filter((group) => `${group.topic} ${causeOf(group)}`.toLowerCase().includes(find));
  matching.sort(ORDERS[paging.sort]);
  if (paging.reverse) matching.reverse();
  const href = (/** @type {Group} */ { topic, reason, origin }) =>
    `${link('queue', queue)}?${new URLSearchParams({ topic, reason: reason ?? '', origin: origin ?? '' })}`;
  return section('groups', `${counted(matching.length, 'group')} by topic and cause`,
    toolbar(search('find-groups', 'Topic or cause', params)),
    table([
      { title: 'Topic and cause', sort: 'topic', ascending: true, cell: (group) =>
        h('div', {}, h('a', { href: href(group) }, topicText(group.topic)), h('small', {}, causeOf(group))) },
      { title: 'Messages', sort: 'messages', cell: (group) => number(group.messages) },
      { title: 'Newest', sort: 'last', style: 'extra', cell: (group) => ago(now - group.last) },
    ], matching.slice(paging.offset, paging.offset + paging.limit), paging),
    pager(paging, matching.length),
    !complete && note(`Only the first ${counted(read, 'message')} could be counted.`),
    others > 0 && note(`${counted(others, 'more message is', 'more messages are')} in groups that are not listed.`));
}
