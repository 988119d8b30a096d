// Signing in with a password or a key of `tidegate open`, and signing out.

import { send } from '../api.js';
import { h } from '../dom.js';
import { changeLogin, isOperator, state } from '../state.js';
import { actions, button, field, form, section } from '../widgets.js';

/** @import { Login } from '../types.js' */

/** @type {Record<string, string | undefined>} */
const ENDINGS = {
  logout: 'You have signed out.',
  restart: 'You were signed out: the gateway has restarted.',
  expired: 'You were signed out: a login lasts for 12 hours.',
  new_password: 'You were signed out: your user has a new password.',
  user_deleted: 'You were signed out: your user was deleted.',
  no_role: 'You were signed out: your user may no longer use the web UI.',
  evicted: 'You were signed out: too many logins were open.',
};
const UNKNOWN_ENDING = 'You were signed out: your login is no longer valid. One lasts for at most 12 hours.';

/** All tabs share the cookie, and a hidden one does not ask the gateway. */
const tabs = new BroadcastChannel(location.pathname);
tabs.addEventListener('message', ({ data }) => changeLogin(data));

/** @param {Login} login */
function changeInAllTabs(login) {
  tabs.postMessage(login);
  changeLogin(login);
}

/** @param {Record<string, string>} credentials */
export const logIn = async (credentials) => changeInAllTabs(await send('POST', 'login', credentials));

async function logOut() {
  await send('POST', 'logout');
  changeInAllTabs({ name: null, rights: null, ended: 'logout' });
}

export function signIn() {
  const { passwords } = state.login;
  const head = [
    h('h1', {}, 'Sign in'),
    state.ended && h('p', { class: 'warn', role: 'status' }, ENDINGS[state.ended] ?? UNKNOWN_ENDING),
  ];
  const withKey = [
    h('p', {}, 'On the gateway, run ', h('code', {}, 'sudo tidegate open'), '.'),
    h('p', {}, 'Open the address that it prints, or enter its key here.'),
    form(({ key }) => logIn({ key: key.trim().replace(/^.*key=/, '') }),
      field('Key', 'key', { required: true }),
      actions(h('button', { class: !passwords && 'primary' }, 'Sign in with the key'))),
  ];
  if (!passwords) return section('narrow', '', head, withKey);
  return [
    section('narrow', '', head, form(logIn,
      field('User', 'user', { required: true, autocomplete: 'username' }),
      field('Password', 'password', { type: 'password', required: true, autocomplete: 'current-password' }),
      actions(h('button', { class: 'primary' }, 'Sign in')))),
    section('narrow', 'Without a password', withKey),
  ];
}

export function account() {
  const { name } = state.login;
  const role = isOperator() ? 'an operator' : 'a viewer, who sees no payloads and changes nothing';
  return section('account', 'Your session',
    h('p', {}, name?.startsWith('an operator')
      ? ['Signed in as an operator, with a key from ', h('code', {}, 'tidegate open'), '.']
      : ['Signed in as ', h('b', {}, name), `, ${role}.`]),
    actions(button('Sign out', logOut)));
}
