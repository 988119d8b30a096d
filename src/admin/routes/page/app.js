// The entry point: chooses the view for the address, and polls the gateway while the tab is visible.

import { ApiError, checkLogin, get, messageOf, needsLogin } from './api.js';
import { h } from './dom.js';
import { drawFrame } from './frame.js';
import { currentRoute } from './route.js';
import { events, onLoginChange, state } from './state.js';
import { loadAccess, ownPassword } from './views/access.js';
import { loadBridge } from './views/bridge.js';
import { loadDevice } from './views/device.js';
import { loadDevices } from './views/devices.js';
import { loadLive, updateStream } from './views/live.js';
import { loadLog } from './views/log.js';
import { logIn, signIn } from './views/login.js';
import { loadOverview } from './views/overview.js';
import { loadQueue } from './views/queue.js';
import { loadQueues } from './views/queues.js';
import { loadRetained } from './views/retained.js';
import { alert } from './widgets.js';

/** @import { Loader, Render } from './state.js' */

const POLL_MS = 2000;
const RETRY_MS = 5000;

/** The tab and the loader of each view. @type {Map<string, [string, Loader]>} */
const VIEWS = new Map([
  ['bridge', ['Overview', loadBridge]],
  ['devices', ['Clients', loadDevices]],
  ['device', ['Clients', loadDevice]],
  ['messages', ['Messages', loadLive]],
  ['retained', ['Messages', loadRetained]],
  ['queues', ['Messages', loadQueues]],
  ['queue', ['Messages', loadQueue]],
  ['log', ['Log', loadLog]],
  ['access', ['Access', loadAccess]],
]);

const currentView = () => VIEWS.get(currentRoute().view) ?? /** @type {const} */ (['Overview', loadOverview]);

const mustSignIn = () => !state.login.rights;

/** Data fits one view and one login. Both can change while a request is in flight. */
const purpose = () => `${state.logins} ${location.hash.split('?')[0]}`;

/** The last data that was loaded. @type {{ purpose: string, request: number, render?: Render, error?: string }} */
let shown = { purpose: '', request: 0 };
let requests = 0;

export function draw() {
  const [tab] = currentView();
  const { render, error } = shown.purpose === purpose() ? shown : {};
  const loading = !error && h('p', { class: 'loading' }, 'Loading…');
  if (mustSignIn()) return drawFrame(tab, state.login.passwords === undefined ? loading : [ownPassword(), signIn()]);
  // The identifier keeps the inputs of one view from being reused by the next.
  const content = render && state.overview && h('div', { class: 'view', id: purpose() }, render(state.overview));
  drawFrame(tab, [alert(error ?? ''), content || loading]);
}

/** Loads the current view. A response that a later one has overtaken is discarded. */
export async function load() {
  updateStream();
  if (mustSignIn() || !state.overview) return draw();
  const mine = { purpose: purpose(), request: ++requests };
  const isNewest = () => mine.purpose === purpose() && mine.request > shown.request;
  try {
    const render = await currentView()[1](currentRoute());
    if (isNewest()) shown = { ...mine, render };
  } catch (error) {
    // What no longer exists must not keep its buttons.
    const isGone = error instanceof ApiError && error.status === 404;
    const render = shown.purpose === mine.purpose && !isGone ? shown.render : undefined;
    if (!(error instanceof ApiError)) reportError(error);
    // No response at all is reported by the frame.
    else if (error.status > 0 && !needsLogin(error) && isNewest()) shown = { ...mine, render, error: error.message };
  }
  draw();
}

/** Loads the login, the overview and the current view. */
async function refresh() {
  try {
    await checkLogin();
    if (!mustSignIn()) state.overview = await get('overview', { history: 0 });
    if (state.unreachable) state.error = '';
    Object.assign(state, { respondedAt: Date.now(), unreachable: false });
  } catch (error) {
    if (needsLogin(error)) state.respondedAt = Date.now();
    state.respondedAt ||= Date.now();
    state.unreachable = Date.now() - state.respondedAt >= RETRY_MS;
  }
  await load();
}

let timer = 0;

export async function poll() {
  clearTimeout(timer);
  if (document.hidden) return updateStream();
  await refresh();
  clearTimeout(timer);
  timer = setTimeout(poll, state.unreachable ? RETRY_MS : POLL_MS);
}

/** Logs in with the key of `tidegate open`, if the address has one, and starts polling. */
async function start() {
  const key = location.hash.match(/^#key=(.*)/)?.[1];
  if (key) {
    // The key must not stay in the browser's history.
    history.replaceState(null, '', location.pathname);
    await logIn({ key }).catch((error) => { state.error = messageOf(error); });
  }
  poll();
}

addEventListener('hashchange', () => {
  Object.assign(state, { error: '', result: '' });
  if (location.hash.startsWith('#key=')) return start();
  shown = { purpose: '', request: requests };
  draw();
  scrollTo(0, 0);
  return load();
});
document.addEventListener('visibilitychange', poll);
events.addEventListener('redraw', draw);
events.addEventListener('reload', () => (state.overview ? load() : refresh()));
onLoginChange(() => {
  shown = { purpose: '', request: requests };
  draw();
  refresh();
});
start();
