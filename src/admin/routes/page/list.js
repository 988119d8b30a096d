// Tables with filters, sort order and paging. Their settings are parameters of the route.

import { h } from './dom.js';
import { number } from './format.js';
import { setParams } from './route.js';
import { reload } from './state.js';
import { NO_AUTOCORRECT, button } from './widgets.js';

/** @import { Child } from './dom.js' */

export const PAGE_SIZE = 25;

/**
 * @template T
 * @typedef {object} Column
 * @property {string} title
 * @property {(entry: T) => Child} cell
 * @property {string} [sort] The API's name for the order by this column.
 * @property {boolean} [ascending] That order has the lowest value first.
 * @property {string} [style] `text`: left-aligned. `extra`: hidden on a narrow screen.
 */

/** @typedef {{ sort: string, reverse: boolean, offset: number, limit: number }} Paging */

/** @param {URLSearchParams} params @param {string} sort The default order. @returns {Paging} */
export function pagingOf(params, sort) {
  const page = Math.max(1, parseInt(params.get('page') ?? '', 10) || 1);
  const offset = (page - 1) * PAGE_SIZE;
  return { sort: params.get('sort') ?? sort, reverse: params.has('reverse'), offset, limit: PAGE_SIZE };
}

/** Changes filters or order, and goes to the first page. @param {Record<string, string>} changes */
export const refilter = (changes) => setParams({ ...changes, page: '', after: '' });

/**
 * @template T
 * @param {Column<T>[]} columns
 * @param {T[]} entries
 * @param {Paging} [paging] Without it the columns cannot be sorted.
 */
export function table(columns, entries, paging) {
  const row = (/** @type {T} */ entry) =>
    h('tr', {}, columns.map((column) => h('td', { class: column.style }, column.cell(entry))));
  return h('table', {},
    h('thead', {}, h('tr', {}, columns.map((column) => header(column, paging)))),
    h('tbody', {}, entries.map(row)));
}

/** @template T @param {Column<T>} column @param {Paging} [paging] */
function header({ title, sort, ascending = false, style }, paging) {
  if (!sort || !paging) return h('th', { class: style }, title);
  const isActive = paging.sort === sort;
  const direction = isActive && (ascending === paging.reverse ? 'descending' : 'ascending');
  const choose = () => refilter({ sort, reverse: isActive && !paging.reverse ? '1' : '' });
  return h('th', { class: style, 'aria-sort': direction }, button(title, choose));
}

/** @param {(value: string) => void} apply */
const onInput = (apply) => (/** @type {Event} */ event) => {
  apply(/** @type {HTMLInputElement} */ (event.target).value);
  reload();
};

/** Sets the parameter `find`. @param {string} id @param {string} label @param {URLSearchParams} params */
export const search = (id, label, params) => h('input', {
  id, type: 'search', placeholder: label, 'aria-label': label, value: params.get('find'), ...NO_AUTOCORRECT,
  oninput: onInput((find) => refilter({ find })),
});

/**
 * @param {string} name The parameter.
 * @param {string} label
 * @param {string[][]} options Values with their labels.
 * @param {URLSearchParams} params
 */
export const select = (name, label, options, params) =>
  h('select', { name, 'aria-label': label, oninput: onInput((value) => refilter({ [name]: value })) },
    options.map(([value, text]) => h('option', { value, selected: value === params.get(name) }, text)));

/** @param {Child[]} children */
export const toolbar = (...children) => h('div', { class: 'toolbar' }, ...children);

/** @param {string} label @param {boolean} isPossible @param {Record<string, string | string[]>} changes */
function turn(label, isPossible, changes) {
  const go = () => {
    if (!isPossible) return;
    setParams(changes);
    // The keyboard's focus stays on this button, which must stay in view.
    if (!document.activeElement?.matches('.pager :focus-visible')) scrollTo(0, 0);
  };
  return button(label, go, { 'aria-disabled': String(!isPossible) });
}

/** For a list with a known length. @param {Paging} paging @param {number} total */
export function pager({ offset }, total) {
  const [page, last] = [offset / PAGE_SIZE + 1, Math.max(1, Math.ceil(total / PAGE_SIZE))];
  const to = (/** @type {number} */ wanted) => ({ page: String(Math.min(wanted, last)) });
  const range = offset < total ? `${number(offset + 1)}–${number(Math.min(total, offset + PAGE_SIZE))}` : 'None';
  return (last > 1 || page > 1) && h('div', { class: 'pager' },
    h('span', { role: 'status' }, `${range} of ${number(total)}`),
    turn('First', page > 1, to(1)),
    turn('Previous', page > 1, to(page - 1)),
    turn('Next', page < last, to(page + 1)),
    turn('Last', page < last, to(last)));
}

/** The cursor of the current page. @param {URLSearchParams} params */
export const cursorOf = (params) => params.getAll('after').at(-1);

/**
 * For a list that the API pages by cursor. The route keeps the cursors of all earlier pages.
 * @param {URLSearchParams} params
 * @param {string | number | null} next
 */
export function cursorPager(params, next) {
  const cursors = params.getAll('after');
  return (next != null || cursors.length > 0) && h('div', { class: 'pager' },
    h('span', { role: 'status' }, `Page ${cursors.length + 1}`),
    turn('First', cursors.length > 0, { after: [] }),
    turn('Previous', cursors.length > 0, { after: cursors.slice(0, -1) }),
    turn('Next', next != null, { after: [...cursors, String(next)] }));
}
