// Signing in with a password or a key of `tidegate open`, and signing out.

import { send } from '../api.js';
import { h } from '../dom.js';
import { isOperator, state } from '../state.js';
import { actions, button, field, form, section } from '../widgets.js';

/** @param {Record<string, string>} credentials */
async function logIn(credentials) {
  /** @type {import('../types.js').Login} */
  const login = await send('POST', 'login', credentials);
  Object.assign(state, { login: { ...state.login, ...login }, expired: false });
}

async function logOut() {
  await send('POST', 'logout');
  Object.assign(state.login, { name: null, rights: null });
}

export function signIn() {
  const { passwords } = state.login;
  const head = [
    h('h1', {}, 'Sign in'),
    state.expired
      && h('p', { class: 'warn', role: 'status' }, 'You were signed out: the gateway restarted, or the session expired.'),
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
