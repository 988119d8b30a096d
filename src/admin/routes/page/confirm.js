// The dialog that asks before an action disconnects devices or deletes messages.

import { h } from './dom.js';
import { events } from './state.js';
import { NO_AUTOCORRECT, actions } from './widgets.js';

/**
 * @typedef {object} Question
 * @property {string} title
 * @property {string} text The consequences, with their numbers.
 * @property {string} action The label of the button that confirms.
 * @property {string} [name] What the user must type to confirm.
 */

/**
 * @param {Question} question
 * @returns {Promise<boolean>} Whether the user has confirmed.
 */
export function confirm({ title, text, action, name }) {
  const dialog = /** @type {HTMLDialogElement} */ (h('dialog', { 'aria-labelledby': 'question' }));
  const cancel = () => dialog.close();
  dialog.append(h('form', { method: 'dialog' },
    h('h1', { id: 'question' }, title),
    h('p', {}, text),
    name && nameField(name),
    actions(
      h('button', { class: 'danger', value: 'yes' }, action),
      h('button', { type: 'button', onclick: cancel, autofocus: !name }, 'Cancel'))));
  document.body.append(dialog);
  addEventListener('hashchange', cancel);
  events.addEventListener('login', cancel);
  dialog.showModal();
  return new Promise((resolve) => dialog.addEventListener('close', () => {
    removeEventListener('hashchange', cancel);
    events.removeEventListener('login', cancel);
    dialog.remove();
    resolve(dialog.returnValue === 'yes');
  }));
}

/** @param {string} name */
function nameField(name) {
  const input = /** @type {HTMLInputElement} */ (h('input', { id: 'name', ...NO_AUTOCORRECT }));
  // Nobody can count blanks, and a field takes no line break.
  const words = (/** @type {string} */ text) => text.trim().replace(/\s+/g, ' ');
  const validate = () => input.setCustomValidity(words(input.value) === words(name) ? '' : 'The name does not match.');
  input.addEventListener('input', validate);
  validate();
  return h('label', {}, 'Type ', h('b', {}, name), ' to confirm', input);
}
