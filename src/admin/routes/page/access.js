'use strict';
// Who gets in and who may do what: the way in, users, rules, the log. Its parts are made of what app.js has.

// A form that keeps what is typed, and says what came of it.
function form(run, ...kids) {
  const submit = async (event) => {
    event.preventDefault();
    const fields = event.target, typed = Object.fromEntries(new FormData(fields));
    known.error = null;
    try { await run(typed, fields); } catch (error) { known.error = error.message; }
    load();
  };
  return h('form', { onsubmit: submit }, kids);
}
const field = (label, name, props, hint) => h('label', {}, label, hint && h('small', {}, hint), h('input', { name, autocomplete: 'off', autocapitalize: 'off', spellcheck: 'false', ...props }));

// The way in.
function signIn() {
  const enter = async (typed) => { Object.assign(known, await ask('POST', 'login', typed), { ended: false }); await look(); };
  const ended = known.ended && h('p', { class: 'warn', role: 'status' }, 'You were signed out: the gateway was started anew, or 12 hours are over.');
  const withKey = [h('p', {}, 'On the gateway, type'), h('p', {}, h('code', {}, 'sudo tidegate open')),
    h('p', {}, 'and open the address that it prints, or enter its key here.'),
    form(({ key }) => enter({ key: key.trim().replace(/^.*key=/, '') }), field('Key', 'key', { required: true }), h('p', { class: 'acts' }, h('button', { class: known.passwords ? '' : 'main' }, 'Sign in with the key')))];
  if (!known.passwords) return wide(h('section', { class: 'narrow' }, h('h1', {}, 'Show that the gateway is yours'), ended, h('p', {}, 'Names of devices and messages are for its operators. There is no password to remember.'), withKey));
  return wide(h('section', { class: 'narrow' }, h('h1', {}, 'Sign in'), ended,
    form(enter, field('User', 'user', { required: true, autocomplete: 'username' }), field('Password', 'password', { type: 'password', required: true, autocomplete: 'current-password' }),
      h('p', { class: 'acts' }, h('button', { class: 'main' }, 'Sign in')))),
  h('section', { class: 'narrow' }, h('h2', {}, 'Without a password'), withKey));
}
async function leave() {
  await ask('POST', 'logout');
  Object.assign(known, { rights: null, name: null, view: null });
}

// What may somebody do with a topic?
const asking = (user, client) => section('ask', client ? 'May it use a topic?' : 'Who may use a topic?',
  form(async (typed) => { known.answer = { ...await ask('GET', 'acl/explain?' + new URLSearchParams(typed)), typed }; },
    h('div', { class: 'fields', id: `about-${user}/${client}` }, client ? [h('input', { type: 'hidden', name: 'user', value: user || '' }), h('input', { type: 'hidden', name: 'client', value: client })]
      : [field('User', 'user', { placeholder: 'without a name' }), field('Device', 'client', { placeholder: 'any' })], field('Topic, or a filter with + and #', 'topic', { required: true, placeholder: 'plant/pump/1' })),
    h('p', { class: 'acts' }, h('button', {}, 'Ask'))),
  known.answer && [h('h3', {}, known.answer.typed.topic), h('ul', { role: 'status' }, known.answer.answers.map((one) => {
    const [, ...why] = one.text.trim().split('\n').map((line) => line.trim());
    return h('li', {}, h('span', { class: one.allowed ? 'pill' : 'pill bad' }, one.allowed ? 'may' : 'may not'), h('div', {}, DOES[one.action], why.map((line) => h('small', {}, line))));
  })), known.answer.notes.map((note) => h('p', { class: 'soft' }, note)), !known.answer.has_rules && h('p', { class: 'soft' }, 'There is no file of rules (access.acl_file), so everybody who may connect may do everything.')]);
const DOES = { write: 'Publish to it', read: 'Get its messages', subscribe: 'Subscribe to it' };

// Users.
const RIGHTS = { operator: 'operator', viewer: 'viewer' };
async function setPassword({ name, password }, fields) {
  const done = await ask('PUT', `users/${encodeURIComponent(name)}`, password ? { password } : {});
  known.told = { name, password: done.password, trouble: done.trouble };
  if (fields) fields.reset();
}
function told() {
  const { name, password, trouble } = known.told;
  return h('section', { class: 'told', role: 'status' }, h('h1', {}, password ? 'The new password is' : 'The password is changed'), password && h('p', {}, h('code', { class: 'big' }, password)),
    h('p', {}, password ? ['Enter it in the device, with the user name ', h('b', {}, name), '. It is shown here once, and stored as a hash.'] : [h('b', {}, name), ' logs in with it from now on. Who was connected with the old one has to connect again.']),
    trouble && h('p', { class: 'bad' }, trouble), h('p', { class: 'acts' }, h('button', { type: 'button', onclick: () => { known.told = null; draw(); } }, 'Done')));
}
function access() {
  const { users, total, next, file } = known.view, wanted = part();
  const row = (user) => h('li', {}, h('div', {}, h('b', {}, user.name), user.rights && h('small', {}, `${RIGHTS[user.rights]} of this page`)),
    h('a', { class: 'btn', href: link('access', user.name) }, 'New password'),
    sure('Delete…', 'This cuts off whoever uses this name. They cannot log in again.', user.name, 'Delete the user', () => ask('DELETE', `users/${encodeURIComponent(user.name)}`)));
  const list = !file ? section('users', 'Users', h('p', { class: 'soft' }, 'Whoever reaches this gateway may connect: there are no users. ', 'Name a file in ', h('code', {}, 'access.password_file'), ' to have some.'))
    : section('users', `Users (${number(total)})`, total > 8 && h('input', { class: 'find', id: 'find-users', type: 'search', placeholder: 'Name', 'aria-label': 'Find a user', oninput: (event) => { known.find = event.target.value; load(); } }),
      users.length ? h('ul', {}, users.map(row)) : h('p', { class: 'soft' }, total ? 'No user has that in its name.' : 'There are none yet, so nobody can log in with a password.'), next && h('p', { class: 'soft' }, 'There are more: search for them.'));
  const add = file && section('add', 'Set a password, or add a user', form(setPassword, h('div', { class: 'fields' }, field('User', 'name', { required: true, value: wanted }), field('Password', 'password', { type: 'password', autocomplete: 'new-password', placeholder: 'empty: a new one is made' })),
    h('p', { class: 'acts' }, h('button', { class: 'main' }, 'Set the password'))));
  return wide(known.told ? told() : NOTHING(), h('div', { class: 'half' }, h('div', { class: 'col' }, known.rights === 'operator' && [add, list]), h('div', { class: 'col' }, asking('', ''), session())));
}
const session = () => section('you', 'You', h('p', {}, /^an operator/.test(known.name) ? 'Signed in with a key of tidegate open.' : ['Signed in as ', h('b', {}, known.name), known.rights === 'viewer' ? ': you see everything but what messages say.' : ': you see everything, and act.']), h('p', { class: 'acts' }, act('Sign out', leave)));

// The log, the newest line first.
const LEVEL = { error: 'bad', warn: 'warn' };
function log() {
  if (known.rights !== 'operator') return wide(section('log', 'Log', h('p', { class: 'soft' }, 'What the gateway has logged is for operators.')));
  const find = known.find.toLowerCase(), all = known.lines || [];
  const found = all.filter((line) => (!known.grave || line.level !== 'info') && line.text.toLowerCase().includes(find)), days = new Set(all.map((line) => new Date(line.at).toDateString())).size;
  return wide(section('log', 'Log', h('div', { class: 'tools' }, h('input', { class: 'find', id: 'find-lines', type: 'search', placeholder: 'Find in the log', 'aria-label': 'Find in the log', oninput: (event) => { known.find = event.target.value; draw(); } }),
    h('button', { type: 'button', 'aria-pressed': String(!!known.grave), onclick: () => { known.grave = !known.grave; draw(); } }, 'Warnings'), h('button', { type: 'button', 'aria-pressed': String(!!known.still), onclick: () => { known.still = !known.still; load(); } }, 'Pause'), h('a', { class: 'btn', href: 'api/v1/support', download: '', title: 'One file for whoever is to help. No payload, password or key is in it.' }, 'Support file')),
  found.length ? h('ul', {}, found.slice(-300).reverse().map((line) => h('li', {}, h('time', {}, moment(line.at, days > 1)), h('div', {}, LEVEL[line.level] && h('span', { class: `pill ${LEVEL[line.level]}` }, line.level), line.text))))
    : h('p', { class: 'soft' }, all.length ? 'No line has that.' : 'Nothing was logged yet.')));
}
const moment = (at, withDay) => new Date(at).toLocaleString('en-GB', { ...withDay && { day: 'numeric', month: 'short' }, hour: '2-digit', minute: '2-digit', second: '2-digit' });
async function newLines() {
  if (known.rights !== 'operator' || known.still && known.lines) return {};
  // After a restart numbers begin anew. The login that follows it may come before the next overview.
  const born = `${known.overview.gateway.started} ${known.logins}`;
  // Two questions may be under way. Each answer continues the lines that its own question knew.
  const [had, after] = known.born === born ? [known.lines, known.next] : [[], 0];
  const found = await ask('GET', `log?after=${after}`);
  Object.assign(known, { born, lines: [...(found.next < after ? [] : had), ...found.lines].slice(-500), next: found.next });
  return found;
}
