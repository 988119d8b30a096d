// Live messages, and a form to publish one. The stream is open only while this view is visible.

import { ApiError, needsLogin, send, stream } from '../api.js';
import { h } from '../dom.js';
import { capitalized, counted, payload, shortened, size, timestamp } from '../format.js';
import { toolbar } from '../list.js';
import { currentRoute, setParams } from '../route.js';
import { isOperator, onLoginChange, redraw } from '../state.js';
import { NO_AUTOCORRECT, actions, field, forOperators, form, messageTabs, note, section, toggle } from '../widgets.js';

/** @import { WatchedMessage } from '../types.js' */

const MESSAGES_MAX = 100;

export const live = {
  filter: '',
  /** The client ID or user name of `messages`; empty: all. */
  client: '',
  /** The newest first. @type {WatchedMessage[]} */
  messages: [],
  skipped: 0,
  paused: false,
  /** Why the stream has ended. */
  warning: '',
  /** Closes the stream that is open. @type {AbortController | null} */
  stream: null,
};

const publisher = { isOpen: false, result: '' };

onLoginChange(() => {
  restart({});
  publisher.result = '';
});

/** Opens or closes the stream, as the view, the tab and the role require. */
export function updateStream() {
  const { view, params } = currentRoute();
  const client = params.get('client') ?? '';
  if (view === 'messages' && client !== live.client) restart({ client });
  if (document.hidden || view !== 'messages' || !isOperator() || live.paused) closeStream();
  else if (!live.stream) openStream();
}

/** Forgets what was shown. @param {{ filter?: string, client?: string }} changes */
function restart(changes) {
  closeStream();
  Object.assign(live, { ...changes, messages: [], skipped: 0, paused: false, warning: '' });
}

function closeStream() {
  live.stream?.abort();
  live.stream = null;
}

async function openStream() {
  const mine = live.stream = new AbortController();
  try {
    const reader = await stream('watch', { filter: live.filter || '#', client: live.client }, mine.signal);
    if (reader) await readEvents(reader);
  } catch (error) {
    // The frame reports an unreachable gateway, and the next poll opens a new stream.
    const isRejected = error instanceof ApiError && error.status > 0 && !needsLogin(error);
    if (isRejected && live.stream === mine) Object.assign(live, { paused: true, warning: error.message });
  }
  if (live.stream === mine) live.stream = null;
  redraw();
}

/** Reads server-sent events. @param {ReadableStreamDefaultReader<Uint8Array>} reader */
async function readEvents(reader) {
  const decoder = new TextDecoder();
  for (let rest = ''; ;) {
    const { value, done } = await reader.read();
    if (done) return;
    const events = (rest + decoder.decode(value, { stream: true })).split('\n\n');
    rest = events.pop() ?? '';
    for (const [kind, data] of events.map((event) => event.split('\ndata: '))) {
      if (kind === 'event: message') live.messages = [JSON.parse(data), ...live.messages].slice(0, MESSAGES_MAX);
      if (kind === 'event: skipped') live.skipped += JSON.parse(data).skipped;
      if (kind === 'event: end') Object.assign(live, { paused: true, warning: 'Paused after 10 minutes.' });
    }
    redraw();
  }
}

/** @type {import('../state.js').Loader} */
export const loadLive = async () => () => [
  messageTabs('messages'),
  isOperator() ? [controls(), publisher.isOpen && publishForm(), messages()] : forOperators('messages'),
];

/** @param {string} value */
export const topicFilter = (value) => h('input', {
  name: 'filter', type: 'search', value, placeholder: 'Topic filter, such as plant/#', 'aria-label': 'Topic filter',
  ...NO_AUTOCORRECT,
});

function controls() {
  const watch = (/** @type {Record<string, string>} */ { filter, client }) => {
    setParams({ client: client.trim() });
    restart({ filter: filter.trim() });
  };
  return section('watch', '',
    form(watch, toolbar(
      topicFilter(live.filter),
      h('input', {
        name: 'client', type: 'search', value: live.client, placeholder: 'Client ID or user',
        'aria-label': 'Client ID or user', ...NO_AUTOCORRECT,
      }),
      h('button', {}, 'Watch'),
      toggle('Pause', live.paused, () => Object.assign(live, { paused: !live.paused, warning: '' })),
      toggle('Publish…', publisher.isOpen, () => Object.assign(publisher, { isOpen: !publisher.isOpen, result: '' })))));
}

function messages() {
  const empty = live.paused ? 'Paused.' : 'No messages yet. They appear here as they are published.';
  return section('log', '',
    live.warning && h('p', { class: 'warn', role: 'status' }, capitalized(live.warning)),
    live.skipped > 0 && note(`${counted(live.skipped, 'message is', 'messages are')} not shown: the rate is too high.`),
    live.messages.length ? h('ul', {}, live.messages.map(messageRow)) : !live.warning && note(empty));
}

/** @param {WatchedMessage} message */
const messageRow = (message) => h('li', {},
  h('time', {}, timestamp(message.at)),
  h('div', {},
    h('b', {}, message.topic),
    h('pre', {}, payload(message)),
    h('small', {},
      message.client == null ? 'Will' : `From ${shortened(message.client, 60)}`,
      `, QoS ${message.qos}, ${size(message.bytes)}`, message.retain && ', retained')));

function publishForm() {
  const publish = async (/** @type {Record<string, string>} */ { topic, text, retain }) => {
    publisher.result = '';
    /** @type {{ subscribed: boolean }} */
    const { subscribed } = await send('POST', 'publish', { topic, text, retain: !!retain });
    publisher.result = [
      'Published.', retain && !text && 'An empty payload deletes the retained message.', !subscribed && 'The topic has no subscribers.',
    ].filter(Boolean).join(' ');
  };
  return section('publish', 'Publish a message',
    form(publish,
      h('div', { class: 'fields' },
        field('Topic', 'topic', { required: true, placeholder: 'plant/pump/3/set' }),
        field('Payload', 'text', { placeholder: 'on' })),
      h('label', { class: 'check' }, h('input', { type: 'checkbox', name: 'retain' }), 'Retain'),
      actions(h('button', { class: 'primary' }, 'Publish'))),
    publisher.result && h('p', { role: 'status' }, publisher.result));
}
