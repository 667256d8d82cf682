// The entry point, and the only module that acts when it is imported. It starts the views, shows what
// the address names, and hands out what arrives in the watch.
//
// The layers import only downwards: ui/ has the views, model/ what the user's data means, api/ the
// calls to the cluster, and lib/ what needs neither. Only ui/ and this file touch the DOM.

import { renewLogin, restoreLogin, whenLoginSettled } from './api/account.js';
import { checkCluster, cluster, login, majorityRegained, tryCall, whenMajority } from './api/cluster.js';
import { asRefusal } from './api/errors.js';
import { noteDelivered, openOutbox, startOutbox } from './api/outbox.js';
import { watch } from './api/watch.js';
import { throttle } from './lib/async.js';
import { sentence } from './lib/format.js';
import { ALERTS, fromHash } from './lib/names.js';
import { clearStorage, load, onChangedElsewhere, save } from './lib/storage.js';
import {
  isForMe, isMailStale, loadConversations, loadUnlistedMail, noteMessage, ready, refreshConversations,
  reloadConversations, setReady, setVisible,
} from './model/conversations.js';
import { conversationOf } from './model/message.js';
import { deleteOfflineCopy, loadOfflineCopy, saveOfflineCopy } from './model/offline.js';
import { noteTyping, refreshListPresence, refreshPresence, stopTyping } from './model/presence.js';
import { deviceSubscribed, installWorker, loadProfile, removeWorker } from './model/profile.js';
import { forgetRoomsExcept, joinOrCreateRoom, loadRoom, noteRoomEvent, roomNamed } from './model/rooms.js';
import { addEventToTimeline, addToTimeline } from './model/timeline.js';
import { noteUrgentEvent, reloadUrgent } from './model/urgent.js';
import { initAbout, showAbout } from './ui/about.js';
import { initAccount } from './ui/account.js';
import { initAdministration } from './ui/administration.js';
import { initAlarm } from './ui/alarm.js';
import { initAlerts, showAlerts } from './ui/alerts.js';
import { completeSSOLogin, isBackFromProvider } from './ui/sso.js';
import { focusComposer, initComposer, showComposer, showHint } from './ui/composer.js';
import { $ } from './ui/dom.js';
import { initEnter, noteSSOProblem, showEnter } from './ui/enter.js';
import { initFiles } from './ui/files.js';
import { initGuard } from './ui/guard.js';
import { initList, showInList } from './ui/list.js';
import { initLog, showArrival, showLog } from './ui/log.js';
import { initNotices, notify } from './ui/notices.js';
import { followedLink, forgetLink, initRouter, navigated } from './ui/router.js';
import { initSearch } from './ui/search.js';
import { initStatus, isStatusView } from './ui/status.js';

const FIRST_ROOM = '#lobby';
/** While the user is at the tab, it asks this often who is online. */
const PRESENCE_INTERVAL_MS = 30_000;
/** In a larger room, nobody wants to know who joins and leaves. */
const MAX_MEMBERS_FOR_EVENTS = 500;

/** The name of the open conversation. */
let current = '';
let chatStarted = false;

function isSupported() {
  const features = ['groupBy' in Map, 'withResolvers' in Promise, 'any' in AbortSignal, 'showPopover' in document.body];
  return features.every(Boolean) && CSS.supports('color: light-dark(red, red)');
}

async function main() {
  restoreLogin();
  if (!login.authorization) deleteUserData();
  loadOfflineCopy();
  initRouter();
  initNotices();
  initEnter(enterChat);
  initStatus();
  initList();
  initSearch();
  initAccount();
  initAdministration();
  initFiles();
  initComposer();
  initLog();
  initAbout();
  initAlarm();
  initAlerts();
  initGuard();
  // All tabs are the same user. A second sign-up would overwrite the only copy of the first one's password.
  const followLogin = () => (load('login')?.user ?? '') !== login.user && location.reload();
  onChangedElsewhere('login', followLogin);
  addEventListener('pageshow', event => event.persisted && followLogin()); // the Back button has restored an old page
  document.addEventListener('visibilitychange', saveOfflineCopy);

  const wasLoggedIn = Boolean(login.authorization);
  checkCluster();
  if (isBackFromProvider()) noteSSOProblem(await completeSSOLogin());
  navigated.listen(showAddress);
  if (!login.authorization || followedLink().reset) showAddress();
  else if (wasLoggedIn) startChat(false);
  else enterChat();
}

/**
 * Deletes what the last login has left. When a login ends, each tab reloads, which stops all that it has in flight.
 * So the tab that starts last cleans up after all others.
 */
function deleteUserData() {
  if (login.user) deleteOfflineCopy(); // the login has only expired, so drafts and unsent messages stay
  else clearStorage();
  save('generation', null); // the next login may be at a new cluster
  if (!isBackFromProvider()) removeWorker(); // it may be all that serves this address
}

function showAddress() {
  // Somebody who has forgotten the password may still be logged in. The reset ends that login, so no chat may run.
  const loggedIn = Boolean(login.authorization) && !followedLink().reset;
  if (loggedIn !== chatStarted) return location.reload();
  if (loggedIn && followedLink().invite) forgetInvitationIfLoginWorks();
  $('#wait').hidden = true;
  $('#status').hidden = !isStatusView();
  $('#enter').hidden = isStatusView() || loggedIn;
  $('#chat').hidden = isStatusView() || !loggedIn;
  if (isStatusView()) checkCluster();
  else if (loggedIn) showConversation();
  else showEnter();
}

/**
 * A user needs no invitation. But the stored login may have ended, or be of a former cluster at this address. Then
 * the tab is about to reload, and must still have the invitation.
 */
async function forgetInvitationIfLoginWorks() {
  const works = await tryCall('GetProfile', { user: login.user });
  if (works && followedLink().invite) forgetLink();
}

function showConversation() {
  const { name = load('open') ?? FIRST_ROOM, messageId } = fromHash(location.hash);
  current = name;
  save('open', name);
  $('#chat').dataset.pane = location.hash ? 'conversation' : 'list';
  showInList(name);
  showComposer(name);
  showAbout(name);
  showAlerts(name, messageId === ALERTS);
  showLog(name, messageId === ALERTS ? undefined : messageId);
  focusComposer();
}

async function enterChat() {
  if (!location.hash) forgetLink('/' + FIRST_ROOM);
  startChat(true);
}

/** @param {boolean} justEntered the user has just signed up or logged in */
async function startChat(justEntered) {
  let { authorization } = login;
  chatStarted = true;
  majorityRegained.listen(() => ready.then(resync));
  $('#me').textContent = login.user;
  showAddress();
  try {
    const [after] = await Promise.all([loadConversations(), loadProfile(), openOutbox()]);
    const joining = justEntered && joinFirstRoom();
    if (!cluster.alone) await joining;
    await loadMail();
    setReady();
    startOutbox();
    reloadUrgent();
    followActivity();
    await whenLoginSettled(); // a provisional login gets its token first
    ({ authorization } = login);
    installWorker();
    throw await watch(after, { onMessage, onEvent });
  } catch (error) {
    await endChat(asRefusal(error), authorization);
  }
}

async function joinFirstRoom() {
  await whenMajority();
  await joinOrCreateRoom(FIRST_ROOM).catch(() => {}); // some users may not
}

async function loadMail() {
  for (const message of await loadUnlistedMail()) {
    noteMessage(message);
    addToTimeline(message);
  }
}

/**
 * Logs in again if the login has expired, or if the cluster is a new one.
 * @param {import('./api/errors.js').Refusal} refusal
 * @param {string} authorization
 */
async function endChat(refusal, authorization) {
  if (!['UNAUTHENTICATED', 'NO_SUCH_USER', 'BAD_REQUEST'].includes(refusal.class)) {
    return showHint(sentence(refusal.message));
  }
  // A node without a majority may have missed a change, so its word ends no login.
  if (cluster.alone) {
    showHint(sentence(refusal.message));
    await whenMajority();
  } else {
    await renewLogin(authorization);
  }
  location.reload();
}

/** Asks for what the watch does not bring, but only while the user is there. An idle tab makes no request. */
function followActivity() {
  const refreshOnline = throttle(PRESENCE_INTERVAL_MS, () => {
    refreshPresence(current, { active: document.hasFocus() });
    refreshListPresence();
  });
  refreshOnline();
  for (const type of ['focus', 'keydown', 'pointerdown', 'pointermove']) addEventListener(type, refreshOnline);
  addEventListener('focus', () => {
    refreshConversations(); // the user may have read something on another device
    loadProfile(); // notifications may have been turned on for the cluster
  });
  setVisible(!document.hidden);
  document.addEventListener('visibilitychange', () => setVisible(!document.hidden));
}

/** @param {Message} message */
function onMessage(message) {
  noteDelivered(message);
  noteMessage(message);
  stopTyping(conversationOf(message), message.from);
  const seen = showArrival(message);
  if (!seen && isForMe(message) && !deviceSubscribed()) notify(message); // a push notification would be the second one
}

/** @param {WatchEvent} event */
function onEvent(event) {
  switch (event.kind) {
    case 'typing':
      return noteTyping(event.conversation, event.by ?? '');
    case 'profile':
      reloadUrgent(); // muting changes which ones are for the user
      return loadProfile();
    case 'urgent':
      return noteUrgentEvent(event);
    case 'resync':
      return resync();
    default: {
      const isLarge = (roomNamed(event.conversation)?.members.length ?? 0) > MAX_MEMBERS_FOR_EVENTS;
      if (event.kind === 'settings' || !isLarge) addEventToTimeline(event);
      if (['room-deleted', 'settings'].includes(event.kind) || event.user === login.user) reloadUrgent();
      return noteRoomEvent(event);
    }
  }
}

/** Loads again what lost events or stale reads may have made wrong. */
function resync() {
  reloadUrgent();
  forgetRoomsExcept(current);
  return Promise.all([loadRoom(current), loadProfile(), reloadConversations(), isMailStale() && loadMail()]);
}

// Browsers that cannot even parse these modules get the same sentence from style.css.
if (isSupported()) main();
else $('#wait').classList.add('old');
