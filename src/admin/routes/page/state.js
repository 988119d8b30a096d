// What all views share, and the events by which they ask for an update.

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
  /** It lacks `passwords` until the gateway has been asked. @type {Login} */
  login: { name: null, rights: null },
  /** Counts the changes of `login`. A response from before a change belongs to somebody else. */
  logins: 0,
  /** Why the last login has ended; empty if none has, or there is a new one. */
  ended: '',
  /** When the gateway last responded. */
  respondedAt: 0,
  /** It has not responded for some seconds. */
  unreachable: false,
  /** Why the user's last action has failed. */
  error: '',
  /** What the user's last action has done. */
  result: '',
  /** How far a purge or a move has come. @type {{ text: string, stop: () => void } | null} */
  progress: null,
};

export const isOperator = () => state.login.rights === 'operator';

export const events = new EventTarget();

/** Renders the current view again. */
export const redraw = () => void events.dispatchEvent(new Event('redraw'));

/** Says what an action has done. @param {string} result */
export function tell(result) {
  state.result = result;
  redraw();
}

/** Requests the data of the current view again, and renders it. */
export const reload = () => void events.dispatchEvent(new Event('reload'));

/** Registers what a module does to forget all that it has loaded. @param {() => void} forget */
export const onLoginChange = (forget) => events.addEventListener('login', forget);

/** Goes on with another login, or with none. Nothing stays of what the former one has loaded. @param {Login} login */
export function changeLogin(login) {
  state.login = { ...state.login, ...login };
  state.logins++;
  state.ended = login.rights ? '' : login.ended ?? 'unknown';
  // Only a response of the gateway changes a login, so the sign-in form never stands beside "No response".
  Object.assign(state, { respondedAt: Date.now(), unreachable: false });
  Object.assign(state, { overview: null, error: '', result: '', progress: null });
  events.dispatchEvent(new Event('login'));
}
