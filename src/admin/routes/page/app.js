'use strict';
// Names and texts come from devices. They reach the page as text nodes alone, and styles through `element.style`.
const SVG = 'http://www.w3.org/2000/svg', DRAWN = /^(svg|path|rect|text|defs|linearGradient|stop|title)$/;
// Direction marks and line separators in a name would rearrange the text around it, so they are written out.
const MARKS = /[\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069]/g;
const marked = (kid) => typeof kid === 'string' ? kid.replace(MARKS, (mark) => `\\u{${mark.charCodeAt(0).toString(16)}}`) : kid;
function h(tag, props, ...kids) {
  const node = DRAWN.test(tag) ? document.createElementNS(SVG, tag) : document.createElement(tag);
  for (const [name, value] of Object.entries(props || {})) {
    if (value == null || value === false) continue;
    if (name === 'style') node.style.cssText = value;
    else if (name.startsWith('on')) node[name] = value;
    else node.setAttribute(name, value === true ? '' : value);
  }
  node.append(...kids.flat(3).filter((kid) => kid != null && kid !== false).map(marked));
  return node;
}

// Makes `old` like `fresh` and keeps what did not change: focus, selection and typed text survive.
function morph(old, fresh) {
  if (old.nodeName !== fresh.nodeName || old.id !== fresh.id) return old.replaceWith(fresh);
  if (old.nodeType === 3) { if (old.data !== fresh.data) old.data = fresh.data; return; }
  for (const { name } of [...old.attributes]) if (name !== 'style' && !fresh.hasAttribute(name)) old.removeAttribute(name);
  for (const { name, value } of fresh.attributes) if (name !== 'style' && old.getAttribute(name) !== value) old.setAttribute(name, value);
  if (old.style.cssText !== fresh.style.cssText) old.style.cssText = fresh.style.cssText;
  for (const on of ['onclick', 'oninput', 'onsubmit', 'onkeydown']) old[on] = fresh[on];
  fill(old, [...fresh.childNodes]);
}
function fill(parent, kids) {
  const had = [...parent.childNodes];
  kids.forEach((kid, at) => (at < had.length ? morph(had[at], kid) : parent.append(kid)));
  had.slice(kids.length).forEach((kid) => kid.remove());
}

// Words.
const number = (n, digits) => n == null ? '–' : n.toLocaleString('en', { maximumFractionDigits: digits ?? (n < 10 ? 1 : 0) });
const many = (n, one, more) => `${number(n)} ${n === 1 ? one : more || one + 's'}`;
function size(bytes) {
  const units = ['B', 'KiB', 'MiB', 'GiB', 'TiB'];
  let at = 0;
  for (; bytes >= 1024 && at < 4; at++) bytes /= 1024;
  return `${number(bytes)} ${units[at]}`;
}
function span(s) {
  if (s == null) return '–';
  const whole = Math.floor;
  if (s < 60) return `${Math.ceil(s)} s`;
  if (s < 3600) return `${whole(s / 60)} min`;
  if (s < 86400 && s % 3600 >= 60) return `${whole(s / 3600)} h ${whole(s % 3600 / 60)} min`;
  if (s < 172800) return `${whole(s / 3600)} h`;
  if (s < 5184000) return `${whole(s / 86400)} days`;
  return s < 63072000 ? `${whole(s / 2592000)} months` : `${whole(s / 31536000)} years`;
}
const oldest = (ms) => ms == null ? '' : `, the oldest for ${span(ms / 1000)}`;
const clock = (ms) => new Date(ms).toLocaleTimeString('en-GB', { hour: '2-digit', minute: '2-digit' });
// What is older than today's clock tells needs its day.
const since = (ms, now = Date.now()) => now - ms < 8e7 ? clock(ms) : new Date(ms).toLocaleString('en-GB', { day: 'numeric', month: 'short', hour: '2-digit', minute: '2-digit' });
const cut = (text, most) => text.length > most ? text.slice(0, most - 1) + '…' : text;
const bare = (queue) => queue.replace(/^\$(bridge|client)\//, '');
// The name of a bridge stands for all of its queues. This is the address of the one queue alone.
const alone = (queue) => /^\$bridge\/[^:]*$/.test(queue) ? queue + ':normal' : queue;
const strong = (text) => text.split(/(\d[\d,.]*(?: (?:messages?|devices?|years?|months?|days?|h|min|s|[KMGT]?i?B)\b)+(?: \d+ min)?)/)
  .map((part, at) => at % 2 ? h('b', {}, part) : part);
// What can be typed on the gateway is set apart, ready to be copied.
const advice = (text) => text.split(/(tidegate [a-z][^)]*?)(?=\)|\. [A-Z]|$)/).map((part, at) => at % 2 ? h('code', {}, part) : part);

// Where a button does the same, nobody has to type it.
const brief = (hint) => hint.replace(/[A-Z][^.]*: tidegate [a-z].*?(\. (?=[A-Z])|$)/g, '').trim();

// What is known.
const known = { overview: null, heard: 0, lost: 0, rights: null, ended: false, band: null, find: '', view: null, error: null, trouble: null, asked: null, logins: 0 };
const section = (name, title, ...kids) => h('section', { class: name }, title && h('h2', {}, title), ...kids);
const link = (kind, name) => `#${kind}/${encodeURIComponent(name)}`;

const SILENT = 'The gateway does not answer';
async function ask(method, path, body) {
  // Acts may take longer: a password is checked slowly on purpose, after those of all devices that come back.
  const looks = method === 'GET', stop = new AbortController(), timer = setTimeout(() => stop.abort(), looks ? 4500 : 20000);
  const { logins } = known;
  try {
    const headers = looks ? {} : { 'X-Tidegate': '1', 'Content-Type': 'application/json' };
    const asked = fetch('api/v1/' + path, { method, headers, signal: stop.signal, body: body && JSON.stringify(body) });
    const [answer, found] = await asked.then(async (answer) => [answer, await answer.json()])
      .catch(() => { throw new Error(looks ? SILENT : `${SILENT}. Look whether it was done before you try again.`); });
    // A refusal from before the last login signs nobody out.
    if (looks && answer.status === 401 && logins !== known.logins) return ask(method, path);
    if (!answer.ok) throw Object.assign(new Error(found.error || answer.statusText), { status: answer.status });
    if (!looks && path === 'login') known.logins++;
    return found;
  } finally { clearTimeout(timer); }
}

// The tide: what waits, as water behind the gate of the link.
function tide(o) {
  const past = o.history, links = o.links, room = Math.min(document.documentElement.clientWidth - 32, 1088);
  const W = Math.max(288, room), small = W < 600, head = small ? 36 : 42;
  const shut = links.find((one) => one.state !== 'connected'), gate = links.length ? W - (small ? 106 : 150) : W;
  const level = [...past.waiting, o.flow.waiting], up = [...past.up, shut ? 0 : 1], n = level.length;
  // Where nothing ever waited, little is to be seen.
  const flat = Math.max(...level) < 200 && !up.includes(0), H = flat ? 128 : small ? 176 : 236, ground = H - 24, sea = ground - 10;
  const most = Math.max(200, ...level) * 1.14, x = (at) => n > 1 ? at * gate / (n - 1) : gate, y = (v) => sea - v / most * (sea - head);
  const start = past.from - past.step_s * 1000, when = (at) => Math.min(o.now, past.from + at * past.step_s * 1000);
  const text = (x, y, what, props) => h('text', { x, y, ...props }, what);
  const surface = level.map((v, at) => `${at ? 'L' : 'M'}${x(at).toFixed(1)} ${y(v).toFixed(1)}`).join('') + (n > 1 ? '' : `L0 ${sea}`);
  const bands = [];
  for (let at = 0, from = -1; at <= n; at++) {
    const away = at < n && !up[at];
    if (away && from < 0) from = at;
    if (away || from < 0) continue;
    const last = Math.min(at, n - 1), left = x(Math.max(0, from - 1)), right = x(last);
    const peak = Math.max(...level.slice(from, at)), end = when(at - 1);
    // One that goes on may have begun before all that is shown.
    const begin = from ? when(from - 1) : at === n && shut ? Math.min(start, shut.since) : start;
    const length = Math.max(past.offline_s.slice(from, at).reduce((sum, s) => sum + s, 0), at === n && shut ? (o.now - shut.since) / 1000 : 0);
    const told = `Offline for ${span(length)} between ${since(begin, o.now)} and ${at === n ? 'now' : clock(end)}. At most ${many(peak, 'message')} waited.`;
    const tell = () => { known.band = known.band === told ? null : told; draw(); };
    bands.push(h('rect', { class: 'band', x: left, y: head - 14, width: Math.max(5, right - left), height: ground - head + 14,
      tabindex: 0, role: 'button', 'aria-label': told, onclick: tell, onkeydown: (event) => event.key === 'Enter' && tell() }, h('title', {}, told)));
    from = -1;
  }
  past.known.forEach((is, at) => is || bands.push(h('rect', { class: 'gap', x: x(Math.max(0, at - 1)), y: head - 14, width: x(1), height: ground - head + 14 },
    h('title', {}, 'No record: the gateway did not run, or wrote nothing before it ended.'))));
  const total = (o.now - start) / 1000, steps = [60, 300, 900, 1800, 3600, 10800, 21600, 43200];
  const every = (steps.find((step) => total / step <= gate / 84) || 86400) * 1000, marks = [];
  const zone = new Date(o.now).getTimezoneOffset() * 60000;
  for (let at = Math.ceil((start - zone) / every) * every + zone; at < o.now; at += every) {
    const place = (at - start) / (o.now - start) * gate;
    if (place > 20 && place < gate - 44) marks.push(text(place, H - 7, clock(at), { 'text-anchor': 'middle' }));
  }
  const high = level.indexOf(Math.max(...level)), waves = Math.ceil((W - gate) / 32);
  const door = shut ? [head - 16, ground] : [head - 26, sea - 22];
  return h('svg', { class: 'tide', viewBox: `0 0 ${W} ${H}`, role: 'img', 'aria-label': `Messages waiting over the last ${span(total)}. Now ${number(o.flow.waiting)}.` },
    h('defs', {}, h('linearGradient', { id: 'deep', x1: 0, y1: 0, x2: 0, y2: 1 }, h('stop', { class: 's0', offset: 0 }), h('stop', { class: 's1', offset: 1 }))),
    bands, h('path', { class: 'sea', d: `${surface}L${n > 1 ? gate : 0} ${ground}${n > 1 ? '' : `H${gate}`}L${n > 1 ? 0 : gate} ${ground}Z` }), h('path', { class: 'top', d: surface }),
    marks, text(links.length ? gate : gate - 20, H - 7, 'now', { 'text-anchor': links.length ? 'middle' : 'end' }),
    level[high] >= 200 && high < n - 1 && level[high] > level[n - 1] * 1.05 && !(shut && x(high) > gate - 90) && text(x(high) > gate - 40 ? gate - 15 : Math.max(24, x(high)), y(level[high]) - 8, number(level[high]), { class: 'name', 'text-anchor': x(high) > gate - 40 ? 'end' : 'middle' }),
    links.length > 0 && [
      h('path', { class: 'sea', d: `M${gate} ${sea}q8 -5 16 0${'t16 0'.repeat(waves * 2)}V${ground}H${gate}Z` }),
      h('rect', { class: 'rail', x: gate - 9, y: head - 22, width: 3, height: ground - head + 22 }), h('rect', { class: 'rail', x: gate + 6, y: head - 22, width: 3, height: ground - head + 22 }),
      h('rect', { class: shut ? 'gate shut' : 'gate', x: gate - 6, y: door[0], width: 12, height: door[1] - door[0], rx: 2 }), h('rect', { class: 'cap', x: gate - 12, y: door[0] - 5, width: 24, height: 8, rx: 3 }),
      text(gate + 15, sea - 28, cut((shut || links[0]).name, small ? 10 : 15), { class: 'name' }), text(gate + 15, sea - 12, shut ? 'offline' : 'connected'),
    ],
    shut && o.flow.waiting > 0 && text(gate - 15, Math.max(head + 4, y(level[n - 1]) - 9), number(o.flow.waiting), { class: 'count', 'text-anchor': 'end' }));
}

// The first screen.
function now(o) {
  const f = o.flow, disk = o.disk, gone = o.bridges.reduce((sum, one) => sum + one.ledger.expired, f.dropped + (f.lost || 0)), full = disk.full_in_s;
  const fact = (value, label, mood) => h('div', {}, h('dt', {}, label), h('dd', { class: mood }, value));
  const rate = (n) => n == null ? '–' : `${number(n)} /s`;
  const out = o.links.length ? `to ${o.links.length > 1 ? 'central brokers' : cut(o.links[0].name, 24)}` : 'to devices';
  return [
    h('section', { class: 'hero' },
      h('div', { class: 'say' }, h('h1', {}, o.health.headline), h('p', {}, strong(o.health.text))),
      o.history && tide(o), known.band && h('p', { class: 'note', role: 'status' }, known.band),
      h('dl', { class: 'facts' }, fact(rate(f.in_per_s), `from ${many(f.devices, 'device')}`), fact(rate(f.out_per_s), out),
        f.lost == null ? fact('Unknown', 'lost with a damaged store', 'bad') : fact(gone ? number(gone) : 'None', gone ? 'dropped, expired or lost since the start' : 'dropped or lost', gone && 'bad'),
        full == null ? fact(disk.room_bytes == null ? '–' : size(disk.room_bytes), 'room for messages', disk.room_bytes === 0 && 'bad') : fact(span(full), 'until the disk is full', full < 86400 ? 'bad' : full < 604800 && 'warn'))),
    h('div', { class: 'col' }, problems(o.health.problems), queues(o)),
    h('div', { class: 'col' }, o.links.length > 0 && section('links', 'Links', h('ul', {}, o.links.map((one) => linkRow(one, o)))), o.bridges.map(ledger), unmatched(f.unmatched), senders(o.top)),
  ];
}
// The ledger of a bridge. Terms that are 0 are left out, but for the main ones.
const TERMS = { waiting_at_start: 'Waiting at the start', matched: 'Matched a rule', moved_in: 'Moved in', retained_resent: 'Retained values resent', acknowledged: '→ Acknowledged',
  sent_qos0: '→ Sent with QoS 0', waiting: '→ Waiting', dead_letters: '→ Dead letters', expired: '→ Expired', purged: '→ Purged', moved_out: '→ Moved out' };
const term = (label, count, mood) => h('tr', { class: mood }, h('td', {}, label), h('td', {}, number(count)));
const ledger = ({ name, ledger: terms }) => section('ledger', `Ledger of ${name} since the start`, h('table', {},
  Object.keys(TERMS).filter((key) => terms[key] || /^(matched|acknowledged|waiting)$/.test(key)).map((key) => term(TERMS[key], terms[key])),
  Object.entries(terms.dropped).map(([cause, count]) => count > 0 && term(`→ Dropped: ${cause.replaceAll('_', ' ').replace('qos0', 'QoS 0,')}`, count, 'bad'))));
const unmatched = (count) => count > 0 && section('note', '', h('p', { class: 'soft' }, `${many(count, 'message')} matched no bridge and no subscriber.`));
const WORD = { info: 'Note', warn: 'Warning', bad: 'Alarm' };
// What the headline and the links say already is not said again.
const AWAY = ['link_away', 'link_login'];
const problems = (all, list = all.filter((one) => !AWAY.includes(one.code))) => list.length > 0 && section('needs', 'Needs a look', h('ul', {}, list.map((one) => {
  // Who may only look sets no password.
  const action = (known.rights !== 'viewer' || !/^#access/.test((one.action || {}).href)) && one.action;
  return h('li', {}, h('span', { class: `dot ${one.severity}` }, h('span', { class: 'unseen' }, WORD[one.severity] + ': ')), h('div', {}, one.text, h('small', {}, advice(action ? brief(one.hint) : one.hint))),
    action && h('a', { class: 'btn', href: action.href }, action.label));
})));
function linkRow(one, o) {
  const there = one.state === 'connected', since = span((o.now - one.since) / 1000);
  const next = one.next_try_ms == null ? '' : ` Next try in ${span(one.next_try_ms / 1000)}.`;
  const help = o.health.problems.find((problem) => AWAY.includes(problem.code) && problem.subject === one.name);
  return h('li', {}, h('div', {}, h('b', {}, one.name), there ? h('small', {}, `for ${since}`)
    : [h('small', {}, `away for ${since}: ${one.error || 'no answer yet'}.${next}`), help && h('small', {}, advice(help.hint))]),
    there ? h('span', { class: 'pill' }, 'connected') : known.rights !== 'operator' ? h('span', { class: 'pill warn' }, 'away') : act('Try now', () => ask('POST', `links/${encodeURIComponent(one.name)}/retry`)));
}
const KIND = { link: 'link', dead: 'given up', client: 'device', share: 'shared' };
const queueTable = (list) => h('table', {}, h('tr', {}, ['', 'waiting', 'oldest'].map((name) => h('th', {}, name)), ['in', 'out'].map((name) => h('th', { class: 'hide' }, name))),
  list.map((one) => h('tr', {}, h('td', {}, h('a', { href: link('queue', one.name) }, bare(one.name)), ' ', h('small', { class: 'hide' }, KIND[one.kind])),
    h('td', {}, number(one.messages)), h('td', {}, span(one.oldest_ms == null ? null : one.oldest_ms / 1000)),
    [one.in_per_s, one.out_per_s].map((rate) => h('td', { class: 'hide' }, rate == null ? '–' : `${number(rate)} /s`)))));
const queues = (o) => o.queues.length > 0 && section('queues', 'Queues', queueTable(o.queues),
  o.queues_total > o.queues.length && h('p', { class: 'acts' }, h('a', { class: 'btn', href: '#queues' }, `All ${number(o.queues_total)}`)));
const senders = (top) => top.length > 0 && section('senders', 'Who sends most', h('ul', {}, top.map((one) =>
  h('li', {}, h('div', {}, h('a', { href: link('device', one.client) }, cut(one.client, 60)), h('div', { class: 'bar', style: `width:${Math.max(1, 100 * one.per_s / top[0].per_s)}%` })),
    h('span', { class: 'soft' }, `${number(one.per_s)} /s`)))));

// An act: a button that says what came of it.
function act(label, run, mood) {
  const press = async (event) => {
    const button = event.currentTarget;
    // One that is disabled would lose the focus of the keyboard.
    if (button.works) return;
    button.works = true;
    known.error = null;
    try { await run(); } catch (error) { known.error = error.message; }
    button.works = false;
    load();
  };
  return h('button', { type: 'button', class: mood, onclick: press }, label);
}

// Other views: each asks for what it shows, and again every few seconds.
const TABS = [['now', 'Now'], ['devices', 'Devices'], ['messages', 'Messages'], ['log', 'Log'], ['access', 'Access']];
// It has its place when there is nothing to say, too: what is typed below it stays where it is.
const capital = (text) => text[0].toUpperCase() + text.slice(1);
const alarm = (text) => h('p', { class: 'lost', role: 'alert', hidden: !text }, text ? capital(text) : '');
const NOTHING = () => h('section', { hidden: true });
const wide = (...kids) => [h('div', { class: 'wide' }, alarm(known.error || known.trouble), ...kids)];
const ago = (ms) => ms == null ? '–' : ms < 10000 ? 'now' : `${span(ms / 1000)} ago`;
const part = () => decodeURIComponent(location.hash.split('/').slice(1).join('/'));
const WAITING = () => h('p', { class: 'wait' }, 'Asking the gateway…');

const turnedAway = (list, at) => list.length > 0 && section('away', 'Turned away', h('ul', {}, list.map((one) => {
  const name = one.client || one.user;
  return h('li', {}, h('span', { class: 'dot warn' }), h('div', {}, one.text,
    h('small', {}, one.count > 1 ? `${number(one.count)} times in ${span((one.last - one.first) / 1000)}, ` : '', `last ${ago(at - one.last)}. `, advice(one.hint))),
    one.user && /password|unknown_user/.test(one.cause) && known.rights === 'operator' ? h('a', { class: 'btn', href: link('access', one.user) }, 'Set password')
      : name && location.hash.startsWith('#devices') && h('a', { class: 'btn', href: link('device', name) }, 'Look'));
})));
// The gateway lists so many at most, and finds among all of them.
const LISTED = 1000;
function devices(o) {
  const { clients, refused, now: at } = known.view, find = known.find.toLowerCase();
  const all = clients.filter((one) => !one.link), here = all.filter((one) => one.connected).length;
  const found = all.filter((one) => [one.client, one.user, one.address].some((text) => (text || '').toLowerCase().includes(find)))
    .sort((a, b) => b.per_s - a.per_s || b.waiting - a.waiting || a.client.localeCompare(b.client));
  const recent = refused.filter((one) => at - one.last < 86400000);
  const title = find ? `${number(found.length)} found` : clients.length < LISTED ? `${number(here)} connected, ${number(all.length - here)} away`
    : `${number(o.flow.devices)} connected. These are ${number(all.length)} of all devices: search for the others.`;
  return wide(turnedAway(recent, at), section('list', title,
    all.length === 0 && !find ? h('p', { class: 'soft' }, 'No device has connected yet. Those that try and are turned away are shown here, with the reason.') : [
      h('input', { class: 'find', id: 'find-devices', type: 'search', placeholder: 'Name, user or address', 'aria-label': 'Find a device', oninput: (event) => { known.find = event.target.value; draw(); load(); } }),
      h('table', {}, h('tr', {}, ['', 'sends', 'last heard'].map((name) => h('th', {}, name)), ['waits for it', 'speaks'].map((name) => h('th', { class: 'hide' }, name))),
        found.slice(0, 300).map((one) => h('tr', {}, h('td', {}, h('a', { href: link('device', one.client) }, one.client), ' ', h('small', { class: 'hide' }, one.address)),
          h('td', {}, one.connected ? `${number(one.per_s)} /s` : 'away'), h('td', {}, ago(one.connected ? one.last_ms : one.away_since && at - one.away_since)),
          h('td', { class: 'hide' }, number(one.waiting)), h('td', { class: 'hide soft' }, one.protocol || '–')))),
      found.length === 0 && h('p', { class: 'soft' }, 'No device has that in its name, user or address.'),
      found.length > 300 && h('p', { class: 'soft' }, `And ${number(found.length - 300)} more: search for them.`)]));
}

function device() {
  const name = part(), found = known.view, one = found.client, at = found.now;
  const state = !one ? (found.refused.length + found.topics.length ? 'It has no session here now.' : 'Nothing is known of it: it has no session, and it was not turned away. Does it have the address and the port of this gateway?')
    : one.connected ? `Connected from ${one.address || 'this machine'}${one.user ? ` as ${one.user}` : ''}, over ${one.protocol}. It sends ${many(one.per_s, 'message')} a second, the last one ${one.last_ms < 10000 ? 'just now' : ago(one.last_ms)}.`
      : `Away${one.away_since ? ` for ${span((at - one.away_since) / 1000)}` : ''}. What it has subscribed to is kept for it.`;
  const path = `clients/${encodeURIComponent(name)}`, operator = known.rights === 'operator' && one && !one.link;
  const lines = (title, list, empty) => section('lines', title, list.length ? h('ul', {}, list.map((text) => h('li', {}, text))) : h('p', { class: 'soft' }, empty));
  return wide(section('one', '', h('h1', {}, name), h('p', { class: 'soft' }, state),
    one && h('p', { class: 'soft' }, one.waiting ? `${many(one.waiting, 'message waits', 'messages wait')} for it (${size(one.waiting_bytes)})${oldest(one.oldest_ms)}.` : 'No message waits for it.'),
    operator && h('div', { class: 'acts' }, one.connected ? act('Disconnect', () => ask('POST', path + '/disconnect')) : sure('End its session…', `This deletes ${many(one.waiting, 'message')} for it and its subscriptions, for good.`, name, 'End the session', () => ask('DELETE', `${path}?seen=${one.waiting}`)))),
  turnedAway(found.refused, at), found.topics.length > 0 && section('topics', 'Has published to', h('ul', {}, found.topics.map((sent) => h('li', {}, h('div', {}, sent.topic, h('small', {}, `the last one ${at - sent.last < 10000 ? 'just now' : ago(at - sent.last)}`)), h('span', { class: 'soft' }, many(sent.count, 'message'))))),
    h('p', { class: 'soft small' }, 'Since the start. Of more than 4 messages in a second some are counted.')), one && lines('Subscribes to', found.subscriptions.map((sub) => `${sub.filter} (QoS ${sub.qos})`), 'Nothing.'),
  one && lines('Rules for it', found.rules || [], found.rules ? `No rule applies to it: everything is ${found.allowed_by_default ? 'allowed' : 'denied'}.` : 'Everything: there are no access rules.'), one && !one.link && found.rules && asking(one.user, name));
}

// What cannot be undone needs the name once more, or a second look at it.
function sure(label, what, name, last, run, isNamed) {
  // Whoever works with the keyboard goes on where the answer is typed, or leads back.
  const turn = (sure, to) => { Object.assign(known, { sure, error: null }); draw(); (document.getElementById(to) || document.getElementById('leave')).focus(); };
  if (known.sure !== name) return h('button', { type: 'button', id: `sure-${name}`, onclick: () => turn(name, 'name') }, label);
  const submit = async (event) => {
    event.preventDefault();
    if (!isNamed && event.target.elements.name.value !== name) { known.error = 'That is another name. Nothing was done.'; return draw(); }
    known.sure = known.error = null;
    try { await run(); } catch (error) { known.error = error.message; }
    load();
  };
  return h('form', { onsubmit: submit }, h('p', {}, what), !isNamed && [h('label', { for: 'name' }, 'Type ', h('b', {}, name), ' to confirm'), h('input', { id: 'name', name: 'name', autocomplete: 'off', spellcheck: 'false' })],
    h('div', { class: 'acts' }, h('button', { class: 'red' }, last), h('button', { type: 'button', id: 'leave', onclick: () => turn(null, `sure-${name}`) }, 'Leave it')));
}

const allQueues = () => wide(kinds('queues'), section('list', 'Queues', known.view.queues.length ? queueTable(known.view.queues) : h('p', { class: 'soft' }, 'There is no queue yet. Each device that subscribes has one.'),
  known.view.next && h('p', { class: 'soft' }, 'These are the largest ones.')));

// Moves or deletes in steps what was there at first, or until nothing more goes. What comes meanwhile may come for ever: a message that was put
// back may be refused once more.
async function steps(path, body, what) {
  for (let sum = 0, all = null; ;) {
    const done = await ask('POST', path, body);
    sum += done[what];
    all = all ?? sum + done.left;
    if (!done[what] || sum >= all) return;
    delete body.seen;
  }
}
function queue() {
  const { queue: one, messages, waiting } = known.view, path = `queues/${encodeURIComponent(alone(one.name))}`, own = /queue|dead|link/.test(one.kind);
  const origins = [...new Set((messages || []).map((message) => message.origin).filter(Boolean))];
  const about = one.messages ? `${many(one.messages, 'message')} (${size(one.bytes)})${oldest(one.oldest_ms)}. ` : 'Nothing waits here. ';
  const takers = one.kind === 'dead' ? 'Messages come here that could not be worked on.' : one.consumers ? `${many(one.consumers, 'consumer takes', 'consumers take')} from it.` : 'Nobody takes from it now.';
  const back = act(`Put ${one.messages === 1 ? 'it' : `all ${number(one.messages)}`} back${origins.length === 1 ? ` into ${cut(bare(origins[0]), 30)}` : ''}`, () => steps(path + '/move', { seen: one.messages }, 'moved'), 'main');
  return wide(section('one', '', h('h1', {}, bare(one.name)), h('p', { class: 'soft' }, about, takers),
    one.dropped > 0 && h('p', { class: 'bad' }, `${many(one.dropped, 'message was', 'messages were')} dropped because it was full.`),
    known.rights === 'operator' && own && one.messages > 0 && h('div', { class: 'acts' }, one.kind === 'dead' && origins.length > 0 && back, h('a', { class: 'btn', href: `api/v1/${path}/export`, download: '' }, 'Save as file'),
      sure('Delete all…', `This deletes ${many(one.messages, 'message')} for good.`, one.name, 'Delete all', () => steps(path + '/purge', { name: alone(one.name), seen: one.messages }, 'deleted')))),
  messages && messages.length > 0 && section('messages', waiting > messages.length ? `The first ${messages.length}` : '', h('ul', {}, messages.map((message) =>
    h('li', {}, h('div', {}, h('b', {}, message.topic), h('pre', {}, message.text == null ? `${size(message.bytes)} that are no text` : message.text),
      h('small', {}, `${new Date(message.at).toLocaleString('en-GB')}${message.origin ? `, from ${bare(message.origin)}` : ''}${message.reason ? `: ${REASON[message.reason] || message.reason}${message.count ? `, came back ${many(message.count, 'time')}` : ''}` : ''}${message.detail ? `. ${message.detail}` : ''}`)))))),
  !own && section('note', '', h('p', { class: 'soft' }, 'What waits for a device is its own. ', one.kind === 'client' && h('a', { href: link('device', bare(one.name)) }, 'See the device'))));
}
const REASON = { rejected: 'its consumer refused it', redeliveries: 'it came back too often', expired: 'nobody took it in time', poison: 'the central broker does not take it' };

const VIEWS = { devices, device, messages, retained, queues: allQueues, queue, log, access };
const QUESTIONS = {
  devices: async () => ({ ...await ask('GET', `clients?find=${encodeURIComponent(known.find)}`), ...await ask('GET', 'refused') }),
  device: async () => { const found = await ask('GET', `clients/${encodeURIComponent(part())}`); return { ...found.client, now: found.now }; },
  messages: () => ({}),
  retained: keptNow,
  queues: () => ask('GET', 'queues?limit=1000'),
  log: newLines,
  access: () => known.rights === 'operator' ? ask('GET', `users?find=${encodeURIComponent(known.find)}`) : {},
  queue: async () => {
    const path = `queues/${encodeURIComponent(alone(part()))}`, found = await ask('GET', path);
    if (known.rights === 'operator' && /queue|dead|link/.test(found.queue.kind)) Object.assign(found, await ask('GET', path + '/messages'));
    return found;
  },
};
// Answers can overtake each other. One that is older than what the page shows is thrown away.
let questions = 0, answered = 0;
// An answer fits one address and one kind of rights. Both can change before the page asks again.
const purpose = () => `${known.rights} ${location.hash}`;
async function load() {
  const place = location.hash, question = QUESTIONS[place.slice(1).split('/')[0]];
  if (question && known.asked !== place) Object.assign(known, { view: null, sure: null, trouble: null });
  known.asked = place;
  follow();
  if (question && known.rights) {
    const turn = ++questions, fits = purpose(), isNews = () => purpose() === fits && turn > answered;
    try {
      const view = await question();
      if (isNews()) { answered = turn; Object.assign(known, { view, fits, trouble: null }); }
    } catch (error) {
      // Without a status there was no answer: the frame says so.
      if (error.status === 401) Object.assign(known, { rights: null, ended: true }); else if (error.status && isNews()) known.trouble = error.message;
    }
  }
  draw();
}

// The frame around every view.
function draw() {
  const o = known.overview, main = document.getElementById('main');
  if (known.closed) return fill(main, signIn());
  if (!o) return;
  const [view] = location.hash.slice(1).split('/'), tab = { device: 'devices', queue: 'messages', queues: 'messages', retained: 'messages' }[view] || view || 'now', g = o.gateway;
  const at = TABS.some(([name]) => name === tab) ? tab : 'now', mood = known.lost ? '○ ' : o.health.state === 'ready' ? '' : '● ';
  document.title = mood + g.name;
  document.body.classList.toggle('stale', !!known.lost);
  fill(document.getElementById('head'), [
    h('svg', { viewBox: '0 0 34 34', 'aria-hidden': 'true' }, h('rect', { width: 34, height: 34, rx: 9, fill: '#0b5a70' }),
      h('path', { d: 'M5 22q3-3 6 0t6 0v7H5zM21 26q2-2 4 0t4 0v3h-8z', fill: '#7fd3e0' }), h('path', { d: 'M17 7h4v20h-4z', fill: '#fff' })),
    h('div', {}, h('b', {}, cut(g.name, 60)), g.id !== g.name && h('small', {}, cut(g.id, 60))),
    h('nav', { 'aria-label': 'Pages' }, TABS.map(([name, label]) => h('a', { href: '#' + name, 'aria-current': name === at && 'page' }, label))),
  ]);
  const lost = alarm(known.lost && `No answer from the gateway since ${since(known.heard)}. This page tries again every 5 s.`);
  const show = !VIEWS[view] ? now : !known.rights ? signIn : known.view && known.fits === purpose() ? VIEWS[view] : () => known.error || known.trouble ? wide() : [WAITING()];
  fill(main, [lost, alarm(!VIEWS[view] && known.error), ...show(o)]);
  fill(document.getElementById('foot'), [document.createTextNode(
    `tidegate ${g.version}, up ${span((o.now - g.started) / 1000)}. `
    + (o.disk.written_per_day_bytes == null ? `${size(o.disk.written_day_bytes)} written to the disk so far.` : `${size(o.disk.written_per_day_bytes)} a day written to the disk.`))]);
}

// Looks every 2 s while somebody sees the page, and for the history once a minute.
let timer, minute = 0;
async function look() {
  clearTimeout(timer);
  if (document.hidden) return unfollow();
  const whole = Date.now() - minute > 60000;
  try {
    const found = await ask('GET', 'overview' + (whole ? '' : '?history=0'));
    if (whole) minute = Date.now();
    found.history = found.history || known.overview.history;
    // It is back.
    if (known.lost) known.error = null;
    Object.assign(known, { overview: found, heard: Date.now(), lost: 0, closed: false });
  } catch (error) {
    known.closed = error.status === 401;
    if (known.closed && known.rights) Object.assign(known, { rights: null, ended: true });
    if (!known.overview && !known.closed) fill(document.getElementById('main'), [h('p', { class: 'wait', role: 'alert' }, `${error.message}. This page tries again every 5 s.`)]);
    known.heard = known.heard || Date.now();
    known.lost = !known.closed && Date.now() - known.heard >= 5000;
  }
  await load();
  clearTimeout(timer);
  timer = setTimeout(look, known.lost || !known.overview ? 5000 : 2000);
}
// The address that `tidegate open` prints may be opened where the page is open already.
async function begin() {
  const key = location.hash.startsWith('#key=') && location.hash;
  // The key is used up, and stays in no history.
  if (key) history.replaceState(null, '', location.pathname);
  try {
    if (key) await ask('POST', 'login', { key: key.replace('#key=', '') });
  } catch (error) { known.error = error.message; }
  try { Object.assign(known, await ask('GET', 'login')); } catch { /* The gateway does not answer yet: the first look says so. */ }
  if (known.rights) known.ended = false;
  look();
}
addEventListener('hashchange', () => {
  Object.assign(known, { band: null, error: null, answer: null, find: '' });
  if (location.hash.startsWith('#key=')) return begin();
  load();
  scrollTo(0, 0);
});
addEventListener('resize', draw);
document.addEventListener('visibilitychange', look);
begin();
