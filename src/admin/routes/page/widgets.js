// Sections, buttons and forms that all views use.

import { messageOf, needsLogin } from './api.js';
import { h } from './dom.js';
import { capitalized } from './format.js';
import { reload, state } from './state.js';

/** @import { Child, Props } from './dom.js' */
/** @import { RemedyStep } from './types.js' */

export const NO_AUTOCORRECT = { autocomplete: 'off', autocapitalize: 'off', spellcheck: 'false' };

/** @param {string} name @param {string} title @param {Child[]} children */
export const section = (name, title, ...children) =>
  h('section', { class: name }, title && h('h2', {}, title), ...children);

/** Two columns, or one on a narrow screen. @param {Child[]} left @param {Child[]} right */
export const columns = (left, right) =>
  h('div', { class: 'columns' }, h('div', { class: 'column' }, ...left), h('div', { class: 'column' }, ...right));

/** @param {Child[]} children */
export const note = (...children) => h('p', { class: 'soft' }, ...children);

/** @param {Child[]} children */
export const actions = (...children) => h('div', { class: 'actions' }, ...children);

/** @param {string} text */
export const alert = (text) => text && h('p', { class: 'alert', role: 'alert' }, capitalized(text));

/** @param {string} text @param {'good' | 'warn' | 'bad' | 'off'} mood */
export const pill = (text, mood) => h('span', { class: `pill ${mood}` }, text);

/** A topic or filter that wraps between its levels. @param {string} text */
export const topicText = (text) =>
  h('span', {}, text.match(/[^/]*\/#?|[^/]+/g)?.map((level) => [level, h('wbr', {})]));

/** Labels with their values. @param {([string, Child] | false | null)[]} rows */
export const properties = (rows) =>
  h('dl', { class: 'properties' }, rows.map((row) => row && h('div', {}, h('dt', {}, row[0]), h('dd', {}, row[1]))));

/** A list that shows its first items, and the others on request. @param {Element[]} items @param {number} shown */
export const foldedList = (items, shown) => h('div', {},
  h('ul', {}, items.slice(0, shown)),
  items.length > shown
    && h('details', {}, h('summary', {}, `${items.length - shown} more`), h('ul', {}, items.slice(shown))));

/** A word for a shell, in which quoted text may have blanks. */
const SHELL_WORD = /(?:'[^']*'|\\.|[^ '\\])+/g;
/** The commands in remedies that take no configuration. */
const WITHOUT_FLAGS = ['passwd', 'init', 'version'];

/** A command line for this gateway, with the flags that select it. @param {string} line */
export function gatewayCommand(line) {
  /** @type {string[][]} */
  const commands = [[]];
  for (const word of line.match(SHELL_WORD) ?? []) {
    if (word === '&&') commands.push([]);
    else commands[commands.length - 1].push(word);
  }
  const flags = state.overview?.gateway.flags;
  for (const words of commands) {
    const [program, verb] = words.filter((word) => word !== 'sudo');
    if (!flags || program !== 'tidegate' || WITHOUT_FLAGS.includes(verb)) continue;
    words.splice(words.includes('--') ? words.indexOf('--') : words.length, 0, flags);
  }
  return h('code', {}, commands.map((words) => words.join(' ')).join(' && '));
}

/** A remedy. Each command is marked for copying, and ends its line. @param {RemedyStep[]} steps */
export const remedySteps = (steps) => steps.map(({ text, command, place }) => h('span', {}, command
  ? [`${text}: `, place === 'gateway' ? gatewayCommand(command) : h('code', {}, command), h('br', {})]
  : `${text} `));

/** Elements whose action is running. Disabling them would take the keyboard focus away. */
const busy = new WeakSet();

/** Runs an action once at a time, shows its error, and reloads the view. @param {Event} event @param {() => unknown} action */
async function run(event, action) {
  const source = /** @type {Element} */ (event.currentTarget);
  if (busy.has(source)) return;
  busy.add(source);
  Object.assign(state, { error: '', result: '' });
  try {
    await action();
  } catch (error) {
    if (!needsLogin(error)) state.error = messageOf(error);
  }
  busy.delete(source);
  reload();
}

/** @param {string} label @param {() => unknown} action @param {Props} [props] */
export const button = (label, action, props) =>
  h('button', { type: 'button', onclick: (/** @type {Event} */ event) => run(event, action), ...props }, label);

/** @param {string} label @param {boolean} isOn @param {() => unknown} action */
export const toggle = (label, isOn, action) => button(label, action, { 'aria-pressed': String(isOn) });

/**
 * @param {(values: Record<string, string>, form: HTMLFormElement) => unknown} action
 * @param {Child[]} children
 */
export function form(action, ...children) {
  const onsubmit = (/** @type {Event} */ event) => {
    event.preventDefault();
    const element = /** @type {HTMLFormElement} */ (event.currentTarget);
    const values = Object.fromEntries([...new FormData(element)].map(([name, value]) => [name, String(value)]));
    return run(event, () => action(values, element));
  };
  return h('form', { onsubmit }, ...children);
}

/** @param {string} label @param {string} name @param {Props} props */
export const field = (label, name, props) => h('label', {}, label, h('input', { name, ...NO_AUTOCORRECT, ...props }));

const MESSAGE_VIEWS = [['messages', 'Live'], ['retained', 'Retained'], ['queues', 'Queues']];

/** The views below the tab Messages. @param {string} current */
export const messageTabs = (current) => h('div', { class: 'tabs', role: 'navigation', 'aria-label': 'Messages' },
  MESSAGE_VIEWS.map(([view, label]) =>
    h('a', { class: 'button', href: `#${view}`, 'aria-current': view === current && 'page' }, label)));

/** @param {string} what */
export const forOperators = (what) => section('', '', note(`Only operators can see ${what}.`));
