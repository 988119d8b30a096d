// Users and their passwords. A change that locks clients out first says how many.

import { get, segment, send } from '../api.js';
import { confirm } from '../confirm.js';
import { h } from '../dom.js';
import { counted, number } from '../format.js';
import { PAGE_SIZE, cursorOf, cursorPager, search, toolbar } from '../list.js';
import { link } from '../route.js';
import { isOperator, onLoginChange, state, tell } from '../state.js';
import { actions, button, columns, field, form, gatewayCommand, note, section } from '../widgets.js';
import { aclCheck } from './acl.js';
import { account } from './login.js';

/** @import { ClientList, Rights } from '../types.js' */
/** @typedef {{ name: string, rights: Rights | null }} User */
/** @typedef {{ users: User[], total: number, next: string | null, file: string | null, acl_changed: boolean }} UserList */

/** @typedef {{ name: string, password: string | null, trouble: string | null, isOwn: boolean }} Change */

/** The last change, until it is dismissed. @type {Change | null} */
let changed = null;

/** A new password ends the logins of its user. An operator who has just generated their own must still see it. */
const endedOwnLogin = () => Boolean(changed?.isOwn) && state.ended === 'new_password';

onLoginChange(() => { if (!endedOwnLogin()) changed = null; });
// A generated password outlasts a change of the tab, since it cannot be shown again.
addEventListener('hashchange', () => { if (!changed?.password && !endedOwnLogin()) changed = null; });

/** For the sign-in form. */
export const ownPassword = () => changed && outcome(changed);

/** @param {string} name */
const pathOf = (name) => `users/${segment(name)}`;

/** @type {import('../state.js').Loader} */
export async function loadAccess({ name, params }) {
  if (!isOperator()) return () => columns([aclCheck()], [account()]);
  /** @type {UserList} */
  const list = await get('users', { find: params.get('find'), after: cursorOf(params), limit: PAGE_SIZE });
  const none = section('users', 'Users', note('There are no users. Set ', h('code', {}, 'access.password_file'), ' to add some.'));
  return () => [
    changed && outcome(changed),
    list.acl_changed && h('p', { class: 'warn', role: 'status' }, 'The ACL file differs from the one in force. To apply it, run ',
      gatewayCommand('tidegate reload'), ' on the gateway.'),
    columns(list.file ? [passwordForm(name), users(list, params)] : [none], [aclCheck(), account()]),
  ];
}

/**
 * Counts the clients that log in as a user, and says what a change does to them.
 * @param {string} user
 * @param {string} until When they can connect again.
 */
async function impact(user, until) {
  const count = async (/** @type {boolean} */ connected) =>
    /** @type {ClientList} */ (await get('clients', { user, connected, clients_only: true, limit: 0 })).total;
  const [connected, offline] = await Promise.all([count(true), count(false)]);
  const text = [
    connected ? `This disconnects ${counted(connected, 'client')} now.` : 'No client is connected with this user now.',
    offline && `${counted(offline, 'offline client uses', 'offline clients use')} this user${connected ? ' too' : ''}.`,
    `No client can connect with this user ${until}.`,
    user === state.login.name && 'You are signed out.',
  ].filter(Boolean).join(' ');
  return { clients: connected + offline, text };
}

/** @param {Record<string, string>} values @param {HTMLFormElement} element */
async function setPassword({ name, password }, element) {
  /** @type {UserList} */
  const { users: similar, next } = await get('users', { find: name, limit: 1000 });
  if (next || similar.some((user) => user.name === name)) {
    const { clients, text } = await impact(name, 'until it has the new password');
    const action = clients > 1 ? `Lock out ${counted(clients, 'client')}` : 'Change password';
    const title = `Change the password of the user ${name}?`;
    if (!await confirm({ title, text, action, name: clients > 1 ? name : undefined })) return;
  }
  const { logins } = state;
  const isOwn = name === state.login.name;
  /** @type {{ password: string | null, trouble: string | null }} */
  const result = await send('PUT', pathOf(name), password ? { password } : {});
  changed = { name, ...result, isOwn };
  if (logins !== state.logins && !endedOwnLogin()) changed = null;
  element.reset();
  scrollTo(0, 0);
}

/** Fills the form in, also if the address has this user already. @param {string} name */
function offerPassword(name) {
  const field = document.querySelector('.password [name=name]');
  if (field instanceof HTMLInputElement) field.value = name;
  scrollTo(0, 0);
  /** @type {HTMLElement | null} */ (document.querySelector('.password [name=password]'))?.focus();
}

/** @param {string} name */
async function deleteUser(name) {
  const { text } = await impact(name, 'again');
  if (!await confirm({ title: `Delete the user ${name}?`, text, action: 'Delete user', name })) return;
  /** @type {{ trouble: string | null }} */
  const { trouble } = await send('DELETE', pathOf(name));
  if (changed?.name === name) changed = null;
  if (trouble) throw new Error(trouble);
  tell(`Deleted the user ${name}.`);
}

/** @param {Change} change */
const outcome = ({ name, password, trouble }) => h('section', { class: 'outcome', role: 'status' },
  h('h1', {}, password ? `The new password of ${name}` : `The password of ${name} is set`),
  password && [
    h('p', {}, h('code', {}, password)),
    h('p', {}, 'It is shown only once. The gateway stores a hash of it.'),
  ],
  trouble && h('p', { class: 'bad' }, trouble),
  actions(button('Done', () => { changed = null; })));

/** @param {string} name */
const passwordForm = (name) => section('password', 'Add a user or set a password', form(setPassword,
  h('div', { class: 'fields' },
    field('User', 'name', { required: true, value: name }),
    field('Password', 'password', { type: 'password', autocomplete: 'new-password', placeholder: 'empty: generate one' })),
  actions(h('button', { class: 'primary' }, 'Set password'))));

/** @param {UserList} list @param {URLSearchParams} params */
const users = ({ users: page, total, next }, params) => section('users', `Users (${number(total)})`,
  toolbar(search('find-users', 'User name', params)),
  page.length ? h('ul', {}, page.map(userRow)) : note(total ? 'No user matches.' : 'There are no users yet.'),
  cursorPager(params, next));

/** @param {User} user */
const userRow = ({ name, rights }) => h('li', {},
  h('div', {},
    h('a', { href: `#devices?${new URLSearchParams({ user: name })}`, title: 'Clients with this user' }, name),
    rights && h('small', {}, `Web UI ${rights}`)),
  h('a', { class: 'button', href: link('access', name), onclick: () => offerPassword(name) }, 'Set password'),
  button('Delete…', () => deleteUser(name), { name }));
