// The form that checks a topic against the ACL.

import { get } from '../api.js';
import { h } from '../dom.js';
import { sentence, timestamp } from '../format.js';
import { onLoginChange, redraw } from '../state.js';
import { actions, field, form, note, pill, section } from '../widgets.js';

/**
 * @typedef {object} Explanation
 * @property {{ action: keyof typeof ACTIONS, allowed: boolean, text: string }[]} answers
 * @property {string[]} notes
 * @property {boolean} has_rules
 * @property {string | null} login_warning
 */

const ACTIONS = { write: 'Publish', read: 'Receive', subscribe: 'Subscribe' };

/** The last result. @type {(Explanation & { topic: string, user?: string | null, at: number }) | null} */
let result = null;
const forget = () => { result = null; };
addEventListener('hashchange', forget);
onLoginChange(forget);

/** @param {import('../types.js').Client} [device] Without it the form asks for user and client ID. */
export function aclCheck(device) {
  const check = async (/** @type {Record<string, string>} */ values) => {
    /** @type {Explanation} */
    const explanation = await get('acl/explain', { user: device?.user, client: device?.client, ...values });
    result = { ...explanation, topic: values.topic, user: values.user ?? device?.user, at: Date.now() };
  };
  return section('check-acl', 'Check the ACL',
    form(check,
      h('div', { class: 'fields', oninput: () => { forget(); redraw(); } },
        !device && [field('User', 'user', { placeholder: 'anonymous' }), field('Client ID', 'client', { placeholder: 'any' })],
        field('Topic or topic filter', 'topic', { required: true, placeholder: 'plant/pump/1' })),
      actions(h('button', {}, 'Check'))),
    result && [
      h('h3', {}, result.topic),
      note(`For ${result.user ? `the user ${result.user}` : 'an anonymous client'}, by the ACL at ${timestamp(result.at)}.`),
      result.login_warning && h('p', { class: 'warn' }, sentence(result.login_warning)),
      h('ul', { role: 'status' }, result.answers.map(answerRow)),
      result.notes.map((text) => note(text)),
      !result.has_rules && note('There is no ACL (access.acl_file), so every client may use every topic.'),
    ]);
}

/** The first line of the text repeats the verdict. @param {Explanation['answers'][number]} answer */
const answerRow = ({ action, allowed, text }) => h('li', {},
  allowed ? pill('allowed', result?.login_warning ? 'off' : 'good') : pill('denied', 'bad'),
  h('div', {}, ACTIONS[action], text.trim().split('\n').slice(1).map((line) => h('small', {}, line.trim()))));
