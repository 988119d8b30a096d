// Retained messages, by topic.

import { ApiError, get, send } from '../api.js';
import { confirm } from '../confirm.js';
import { h } from '../dom.js';
import { counted, payload, timestamp } from '../format.js';
import { PAGE_SIZE, cursorOf, cursorPager, refilter, toolbar } from '../list.js';
import { isOperator, tell } from '../state.js';
import { alert, button, forOperators, form, messageTabs, note, section } from '../widgets.js';
import { topicFilter } from './live.js';

/** @import { RetainedMessage } from '../types.js' */

/** @type {import('../state.js').Loader} */
export async function loadRetained({ params }) {
  if (!isOperator()) return () => [messageTabs('retained'), forOperators('messages')];
  const filter = params.get('filter') ?? '';
  /** @type {{ retained: RetainedMessage[], next: string | null, mistake?: string }} */
  const { retained, next, mistake } = await get('retained', { filter, after: cursorOf(params), limit: PAGE_SIZE })
    .catch((error) => {
      // An invalid filter keeps its field.
      if (error instanceof ApiError && error.code === 'filter') return { retained: [], next: null, mistake: error.message };
      throw error;
    });
  return () => [
    messageTabs('retained'),
    section('retained', '',
      form((values) => refilter({ filter: values.filter.trim() }), toolbar(
        topicFilter(filter),
        h('button', {}, 'Find'),
        /[#+]/.test(filter) && retained.length > 0 && button('Delete all matching…', () => removeMatching(filter)))),
      retained.length
        ? h('ul', {}, retained.map(row))
        : alert(mistake ?? '') || note('No retained message matches.'),
      /^($|[#+])/.test(filter) && note('This filter leaves out topics that begin with $. For those, name the first level, as in ',
        h('code', {}, '$online/#'), ' or ', h('code', {}, '$SYS/#'), '.'),
      cursorPager(params, next)),
  ];
}

/** Below `$SYS/`, only the connection state that a client has left can be deleted. @param {string} topic */
const isDeletable = (topic) => !topic.startsWith('$SYS/') || topic.startsWith('$SYS/broker/connection/');

/** @param {RetainedMessage} message */
const row = (message) => h('li', {},
  h('div', {},
    h('b', {}, message.topic),
    h('pre', {}, payload(message)),
    h('small', {}, message.time_unknown ? 'Time unknown' : timestamp(message.at),
      message.expires != null && `, expires ${timestamp(message.expires)}`)),
  isDeletable(message.topic) && button('Delete…', () => remove(message.topic), { name: message.topic }));

/** @param {string} topic */
async function remove(topic) {
  const text = `Current subscribers of ${topic} receive an empty message.`;
  if (await confirm({ title: 'Delete the retained message?', text, action: 'Delete' })) {
    await send('DELETE', `retained?topic=${encodeURIComponent(topic)}`);
    tell(`Deleted the retained message of ${topic}.`);
  }
}

/** Counts, asks, and deletes page by page. @param {string} filter */
async function removeMatching(filter) {
  /** @type {{ count: number }} */
  const { count } = await get('retained/matching', { filter });
  const all = counted(count, 'retained message');
  const text = `This permanently deletes all that ${filter} matches. Subscribers and bridges get an empty message for each.`;
  if (!await confirm({ title: `Delete ${all}?`, text, action: `Delete ${all}`, name: filter })) return;
  const sums = { deleted: 0, denied: 0 };
  for (const query = new URLSearchParams({ filter }); ;) {
    /** @type {{ deleted: number, denied: number, next: string | null }} */
    const { deleted, denied, next } = await send('DELETE', `retained/matching?${query}`);
    sums.deleted += deleted;
    sums.denied += denied;
    const rest = sums.denied ? ` ${counted(sums.denied, 'remains', 'remain')}: the ACL does not let you write their topics.` : '';
    tell(`Deleted ${counted(sums.deleted, 'retained message')}.${rest}`);
    if (next == null) return refilter({});
    query.set('after', next);
  }
}
