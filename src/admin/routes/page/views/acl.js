// The form that checks a topic against the ACL.

import { get } from '../api.js';
import { h } from '../dom.js';
import { onLoginChange } from '../state.js';
import { actions, field, form, note, pill, section } from '../widgets.js';

/**
 * @typedef {object} Explanation
 * @property {{ action: keyof typeof ACTIONS, allowed: boolean, text: string }[]} answers
 * @property {string[]} notes
 * @property {boolean} has_rules
 * @property {boolean} unknown_user
 */

const ACTIONS = { write: 'Publish', read: 'Receive', subscribe: 'Subscribe' };

/** The last result. @type {(Explanation & { topic: string }) | null} */
let result = null;
const forget = () => { result = null; };
addEventListener('hashchange', forget);
onLoginChange(forget);

/** @param {import('../types.js').Client} [device] Without it the form asks for user and client ID. */
export function aclCheck(device) {
  const check = async (/** @type {Record<string, string>} */ values) => {
    /** @type {Explanation} */
    const explanation = await get('acl/explain', { user: device?.user, client: device?.client, ...values });
    result = { ...explanation, topic: values.topic };
  };
  return section('check-acl', 'Check the ACL',
    form(check,
      h('div', { class: 'fields' },
        !device && [field('User', 'user', { placeholder: 'anonymous' }), field('Client ID', 'client', { placeholder: 'any' })],
        field('Topic or topic filter', 'topic', { required: true, placeholder: 'plant/pump/1' })),
      actions(h('button', {}, 'Check'))),
    result && [
      h('h3', {}, result.topic),
      result.unknown_user && h('p', { class: 'warn' }, 'This user does not exist in the password file, so no password lets it in. ',
        'The answer holds only for a login with a certificate or a token.'),
      h('ul', { role: 'status' }, result.answers.map(answerRow)),
      result.notes.map((text) => note(text)),
      !result.has_rules && note('There is no ACL (access.acl_file), so every client may use every topic.'),
    ]);
}

/** The first line of the text repeats the verdict. @param {Explanation['answers'][number]} answer */
const answerRow = ({ action, allowed, text }) => h('li', {},
  allowed ? pill('allowed', result?.unknown_user ? 'off' : 'good') : pill('denied', 'bad'),
  h('div', {}, ACTIONS[action], text.trim().split('\n').slice(1).map((line) => h('small', {}, line.trim()))));
