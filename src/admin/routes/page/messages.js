'use strict';
// Messages: those that pass, those that are retained, and one to try. Its parts are made of what app.js and access.js have.

const KINDS = [['messages', 'Passing now'], ['retained', 'Retained'], ['queues', 'Waiting']];
const kinds = (at) => h('div', { class: 'kinds', role: 'navigation', 'aria-label': 'Messages' }, KINDS.map(([name, label]) => h('a', { class: 'btn', href: '#' + name, 'aria-current': name === at && 'page' }, label)));
const forOperators = (at) => wide(kinds(at), section('note', '', h('p', { class: 'soft' }, 'What messages say is for operators.')));
const says = (one) => one.text == null ? `${size(one.bytes)} that are no text: ${cut(one.hex || '', 80)}` : one.text ? cut(one.text, 600) : 'It is empty.';
const topics = (what, filter) => h('input', { class: 'find', id: `filter-${what}`, name: 'filter', type: 'search', value: filter, autocomplete: 'off', autocapitalize: 'off', spellcheck: 'false', placeholder: 'All topics', 'aria-label': 'Topic, or a filter with + and #' });

// Messages as they pass, the newest first: only while somebody sees them.
const passing = { filter: '', list: [], skipped: 0, still: false, told: null, stop: null, sends: false, sent: null };
async function follow() {
  const wanted = !document.hidden && location.hash === '#messages' && known.rights === 'operator' && !passing.still;
  if (!wanted) return unfollow();
  if (passing.stop) return;
  const stop = passing.stop = new AbortController();
  try {
    const answer = await fetch('api/v1/watch?filter=' + encodeURIComponent(passing.filter || '#'), { signal: stop.signal });
    if (!answer.ok) Object.assign(passing, { still: true, told: (await answer.json()).error });
    else await read(answer.body.getReader());
  } catch { /* Without an answer the page says so, and tries again. */ }
  if (passing.stop === stop) passing.stop = null;
  draw();
}
function unfollow() {
  if (passing.stop) passing.stop.abort();
  passing.stop = null;
}
async function read(answer) {
  const text = new TextDecoder();
  for (let rest = ''; ;) {
    const { value, done } = await answer.read();
    if (done) return;
    const events = (rest + text.decode(value, { stream: true })).split('\n\n');
    rest = events.pop();
    events.forEach(see);
    draw();
  }
}
function see(event) {
  const [kind, data] = event.split('\ndata: ');
  if (kind === 'event: message') passing.list = [JSON.parse(data), ...passing.list].slice(0, 100);
  if (kind === 'event: skipped') passing.skipped += JSON.parse(data).skipped;
  if (kind === 'event: end') Object.assign(passing, { still: true, told: 'It has paused after 10 minutes.' });
}
function watchOnly({ filter }) {
  unfollow();
  Object.assign(passing, { filter: filter.trim(), list: [], skipped: 0, still: false, told: null });
}

function messages() {
  if (known.rights !== 'operator') return forOperators('messages');
  const { list, skipped, still, told, filter } = passing, days = new Set(list.map((one) => new Date(one.at).toDateString())).size;
  const row = (one) => h('li', {}, h('time', {}, moment(one.at, days > 1)), h('div', {}, h('b', {}, one.topic), h('pre', {}, says(one)),
    h('small', {}, one.client == null ? 'the will of a device that was lost' : ['from ', cut(one.client, 60)], one.bytes > 600 && `, ${size(one.bytes)}`, one.retain && ', to be retained')));
  return wide(kinds('messages'), passing.sends ? sending() : NOTHING(), section('log', '', form(watchOnly, h('div', { class: 'tools' }, topics('passing', filter), h('button', {}, 'Watch'),
    h('button', { type: 'button', 'aria-pressed': String(still), onclick: () => { Object.assign(passing, { still: !still, told: null }); load(); } }, 'Pause'),
    h('button', { type: 'button', 'aria-pressed': String(passing.sends), onclick: () => { Object.assign(passing, { sends: !passing.sends, sent: null }); draw(); } }, 'Send one'))),
  told && h('p', { class: 'warn', role: 'status' }, capital(told)), skipped > 0 && h('p', { class: 'soft' }, `${many(skipped, 'message is', 'messages are')} not shown: they come too fast to be read.`),
  list.length ? h('ul', {}, list.map(row)) : !told && h('p', { class: 'soft' }, still ? 'Paused.' : `Nothing has passed yet${filter ? ' on these topics' : ''}. Messages appear here as they are published.`)));
}

// One to try: it goes the way of any other.
function sending() {
  const send = async ({ topic, text, retain }) => {
    passing.sent = null;
    const { subscribed } = await ask('POST', 'publish', { topic, text, retain: !!retain });
    passing.sent = subscribed ? 'It was published.' : 'It was published. Nobody has subscribed to this topic.';
  };
  return section('send', 'Send a message', form(send, h('div', { class: 'fields' }, field('Topic', 'topic', { required: true, placeholder: 'plant/pump/3/set' }), field('Text', 'text', { placeholder: 'on' })),
    h('label', { class: 'check' }, h('input', { type: 'checkbox', name: 'retain' }), 'Retain it for those who subscribe later'), h('p', { class: 'acts' }, h('button', { class: 'main' }, 'Send'))),
  passing.sent && h('p', { class: 'acts', role: 'status' }, passing.sent));
}

// What is kept for those who subscribe later.
const keptNow = () => known.rights === 'operator' ? ask('GET', `retained?filter=${encodeURIComponent(known.find || '#')}`) : {};
function retained() {
  if (known.rights !== 'operator') return forOperators('retained');
  const { retained: list, next } = known.view, days = true;
  const row = (one) => h('li', {}, h('div', {}, h('b', {}, one.topic), h('pre', {}, says(one)), h('small', {}, `since ${moment(one.at, days)}${one.expires ? `, until ${moment(one.expires, days)}` : ''}`)),
    sure('Delete…', ['Delete what is retained for ', h('b', {}, one.topic), '? Whoever subscribes to it now gets an empty message.'], one.topic, 'Delete it', () => ask('DELETE', `retained?topic=${encodeURIComponent(one.topic)}`), true));
  return wide(kinds('retained'), section('kept', '', form(({ filter }) => { known.find = filter.trim(); }, h('div', { class: 'tools' }, topics('retained', known.find), h('button', {}, 'Find'))),
    list.length ? h('ul', {}, list.map(row)) : h('p', { class: 'soft' }, known.find ? 'Nothing is retained for these topics.' : 'Nothing is retained. A device can ask for it when it publishes, so that whoever subscribes later gets its last value.'),
    next && h('p', { class: 'soft' }, 'There are more: look for some of them with a filter.')));
}
