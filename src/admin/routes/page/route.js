// The address of a view: `#VIEW/NAME?PARAMETERS`. Filters, order and page are parameters, so links and the back
// button keep them.

/** @typedef {{ view: string, name: string, params: URLSearchParams }} Route */

/** @returns {Route} */
export function currentRoute() {
  const [path, ...query] = location.hash.slice(1).split('?');
  const [view, ...name] = path.split('/');
  return { view, name: decoded(name.join('/')), params: new URLSearchParams(query.join('?')) };
}

/** @param {string} text */
function decoded(text) {
  try {
    return decodeURIComponent(text);
  } catch {
    return text;
  }
}

/** @param {string} view @param {string} name */
export const link = (view, name) => `#${view}/${encodeURIComponent(name)}`;

/**
 * Changes parameters of the current view without a new history entry. An empty value removes a parameter.
 * @param {Record<string, string | string[]>} changes
 */
export function setParams(changes) {
  const { params } = currentRoute();
  for (const [name, values] of Object.entries(changes)) {
    params.delete(name);
    for (const value of [values].flat()) if (value) params.append(name, value);
  }
  const query = params.toString();
  history.replaceState(null, '', `${location.hash.split('?')[0] || '#overview'}${query && '?'}${query}`);
}
