// Builds elements, and updates the document in place.
// Names and payloads come from devices, so they enter the document only as text nodes.

/** @typedef {Node | string | false | null | undefined} Leaf */
/** @typedef {Leaf | readonly (Leaf | readonly (Leaf | readonly Leaf[])[])[]} Child */
/** @typedef {Record<string, string | number | boolean | null | undefined | ((event: never) => unknown)>} Props */

const SVG = 'http://www.w3.org/2000/svg';
const SVG_TAGS = ['svg', 'path', 'rect'];
const HANDLERS = ['onclick', 'oninput', 'onsubmit', 'onkeydown', 'onpointermove', 'onpointerleave', 'onblur'];
// Direction marks and line separators would rearrange the text around them, so they are written out.
const MARKS = /[\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069]/g;

/**
 * An absent child becomes an empty text node, so its siblings keep their positions when it appears.
 * @param {Child[]} children
 */
function nodes(children) {
  const escape = (/** @type {string} */ mark) => `\\u{${mark.charCodeAt(0).toString(16)}}`;
  const leaves = /** @type {Leaf[]} */ (children.flat(3));
  return leaves.map((leaf) => (leaf instanceof Node ? leaf : new Text((leaf || '').replace(MARKS, escape))));
}

/**
 * Creates an element. Properties that are `false`, `null` or `undefined` are left out.
 * @param {string} tag
 * @param {Props} props
 * @param {Child[]} children
 */
export function h(tag, props, ...children) {
  const node = SVG_TAGS.includes(tag) ? document.createElementNS(SVG, tag) : document.createElement(tag);
  for (const [name, value] of Object.entries(props)) {
    if (value == null || value === false) continue;
    if (typeof value === 'function') Reflect.set(node, name, value);
    // The content security policy forbids the attribute, but not the property.
    else if (name === 'style') node.style.cssText = String(value);
    else node.setAttribute(name, value === true ? '' : String(value));
  }
  node.append(...nodes(children));
  return node;
}

/**
 * Gives `parent` these children. Nodes that stay keep their focus, selection and typed text.
 * @param {Element} parent
 * @param {Child[]} children
 */
export function fill(parent, ...children) {
  const key = keyOf(document.activeElement);
  patchChildren(parent, nodes(children));
  if (!key || keyOf(document.activeElement) === key) return;
  // Rows are patched by position, so a new row has shifted the focused link or button.
  const moved = [...parent.querySelectorAll('a, button')].find((one) => keyOf(one) === key);
  if (moved instanceof HTMLElement) moved.focus({ preventScroll: true });
}

/** What tells a link or a button from those of other rows. @param {Element | null} node */
const keyOf = (node) => node?.getAttribute('href') ?? node?.getAttribute('name');

/** @param {Element} parent @param {Node[]} wanted */
function patchChildren(parent, wanted) {
  const present = [...parent.childNodes];
  wanted.forEach((node, at) => (at < present.length ? patch(present[at], node) : parent.append(node)));
  present.slice(wanted.length).forEach((node) => node.remove());
}

/** @param {ChildNode} old @param {Node} fresh */
function patch(old, fresh) {
  if (old instanceof Text && fresh instanceof Text) {
    if (old.data !== fresh.data) old.data = fresh.data;
  } else if (isElement(old) && isElement(fresh) && old.nodeName === fresh.nodeName && old.id === fresh.id) {
    patchAttributes(old, fresh);
    patchChildren(old, [...fresh.childNodes]);
  } else {
    old.replaceWith(fresh);
  }
}

/** @param {Node} node */
const isElement = (node) => node instanceof HTMLElement || node instanceof SVGElement;

/** @param {HTMLElement | SVGElement} old @param {HTMLElement | SVGElement} fresh */
function patchAttributes(old, fresh) {
  for (const { name } of [...old.attributes]) {
    // The user decides whether a `details` element is open.
    if (name !== 'style' && name !== 'open' && !fresh.hasAttribute(name)) old.removeAttribute(name);
  }
  for (const { name, value } of fresh.attributes) {
    if (name !== 'style' && old.getAttribute(name) !== value) old.setAttribute(name, value);
  }
  if (old.style.cssText !== fresh.style.cssText) old.style.cssText = fresh.style.cssText;
  for (const handler of HANDLERS) Reflect.set(old, handler, Reflect.get(fresh, handler));
}
