// What all views share, and the two events by which they ask for an update.

/** @import { Child } from './dom.js' */
/** @import { Route } from './route.js' */
/** @import { Login, Overview } from './types.js' */

/** @typedef {(overview: Overview) => Child} Render */
/**
 * Requests the data of a view, and returns the function that renders it. It runs again every few seconds.
 * @typedef {(route: Route) => Promise<Render>} Loader
 */

export const state = {
  /** @type {Overview | null} */
  overview: null,
  /** @type {Login} */
  login: { name: null, rights: null },
  /** The session has ended without a logout. */
  expired: false,
  /** Even the overview needs a login. */
  locked: false,
  /** When the gateway last responded. */
  respondedAt: 0,
  /** It has not responded for some seconds. */
  unreachable: false,
  /** Why the user's last action has failed. */
  error: '',
};

export const isOperator = () => state.login.rights === 'operator';

export function expireLogin() {
  state.expired ||= state.login.rights !== null;
  state.login.rights = null;
}

export const events = new EventTarget();

/** Renders the current view again. */
export const redraw = () => void events.dispatchEvent(new Event('redraw'));

/** Requests the data of the current view again, and renders it. */
export const reload = () => void events.dispatchEvent(new Event('reload'));
