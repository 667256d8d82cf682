// The entry point of the web client: who the user is, what the address shows, and where new messages go.

import { drawNodes, openAbout } from './about.js';
import { notificationSettings, deviceSubscribed, forgetAll, install } from './away.js';
import { basic, call, callOnce, check, cluster, command, login, Refusal, watch } from './cluster.js';
import { address, asName, author, count, create, isForYou, isRoom, join, known, loadProfile, loadRooms, named, partner, place, select, setLoaded } from './rooms.js';
import { arrived, draw, openConversation } from './conversation.js';
import { $, bare, button, capital, field, load, make, save, submits } from './text.js';
import { hint, logged, openOutbox, writeTo } from './write.js';

const chat = $('#chat'), enter = $('#enter'), form = $('form', enter);

/* Entering */

const { name, password } = form.elements;
let invitation = ''; // the code in a link such as /#invite=CODE
let closed = false;  // a new name is not enough

async function showEntrance() {
  $('h1 span', form).textContent = `at ${location.host}`;
  name.value ||= login.user;
  if (login.user) $('#wrong').textContent = 'Your login has expired. Log in again.';
  name.focus();
  closed = !invitation && Boolean((await call('GetPolicy')).invitationRequired);
  askPassword(closed);
}

function askPassword(needed) {
  $('.secret').hidden = !needed;
  password.required = needed;
  if (!needed) password.value = '';
}

name.oninput = () => askPassword(closed);

form.onsubmit = async event => {
  event.preventDefault();
  $('.go', form).disabled = true;
  try {
    const why = await (password.value ? logIn : signUp)(asName(name.value), password.value);
    $('#wrong').textContent = why ?? '';
    if (!why) {
      if (invitation || !location.hash) history.replaceState(null, '', '/#lobby');
      await start(true);
    }
  } catch (refusal) {
    $('#wrong').textContent = `${capital(refusal.message)}.${refusal.reason === 'INVITATION_NEEDED' ? ' Ask for a new link.' : ''}`;
  }
  $('.go', form).disabled = false;
};

// signUp makes a user with a random password, so that nobody else can take the name. It returns
// why that is not possible.
async function signUp(user) {
  const secret = Array.from(crypto.getRandomValues(new Uint8Array(16)), byte => byte.toString(16).padStart(2, '0')).join('');
  try {
    await command('CreateUser', { name: user, password: secret, invitationCode: invitation }, { header: '' });
  } catch (refusal) {
    if (refusal.reason !== 'NAME_TAKEN') throw refusal;
    return useName(user);
  }
  await logIn(user, secret);
  remember({ password: secret }); // until the user has chosen one
}

const noPassword = 'No password yet? On your first device, press your name below the list, and choose one.';

// useName logs in as a user that exists, if it has no password.
async function useName(user) {
  const authorization = basic(user, '');
  try {
    remember({ user: await named(user, user, { header: authorization }), authorization });
  } catch {
    askPassword(true);
    password.focus();
    return `The name ${user} was made on another device. Type its password, or choose another name. ${noPassword}`;
  }
}

async function logIn(user, secret) {
  const header = basic(user, secret);
  try {
    const { token, tokenId } = await call('IssueToken', { user, label: 'browser' }, { header });
    remember({ user: await named(user, user, { header }), tokenId, authorization: `Bearer ${token}` });
  } catch (refusal) {
    if (refusal.reason === 'TOO_MANY_TOKENS') {
      // Browsers that nobody has logged out have used them up. The oldest login makes room.
      const { tokens = [] } = await call('ListTokens', { user }, { header });
      const oldest = tokens.find(({ label }) => label === 'browser');
      if (!oldest) throw refusal;
      await call('RevokeToken', { user, tokenId: oldest.tokenId }, { header });
      return logIn(user, secret);
    }
    if (refusal.class !== 'UNAUTHENTICATED') throw refusal;
    return `This is not the password of ${user}. ${noPassword} An administrator can set a new one, too.${closed ? ' New users need an invitation link.' : ''}`;
  }
}

function remember(identity) {
  Object.assign(login, identity);
  save('login', login);
}

/* The password and the devices */

const account = $('#account');
account.onbeforetoggle = () => account.offsetWidth || drawAccount();

function drawAccount(news) {
  const chosen = login.tokenId && !login.password;
  const secret = (words, name, autocomplete) => field(words, { name, autocomplete, type: 'password', minLength: 8, required: true, autofocus: !chosen });
  const ask = make('form', { className: 'ask', onsubmit: submits(fields => saving = setPassword(fields)) },
    make('input', { autocomplete: 'username', value: login.user, hidden: true }),
    chosen && secret('Old password', 'currentPassword', 'current-password'),
    secret(chosen ? 'New password' : 'To use this name on another device, choose a password.', 'newPassword', 'new-password'),
    make('button', { className: 'go' }, 'Save password'));
  account.replaceChildren(news ? make('p', { className: 'ask', role: 'status' }, news) : '', ...notificationSettings(drawAccount),
    ...chosen ? [make('details', {}, make('summary', {}, 'Change password'), ask), button('Log out other devices', logOutOthers)] : [ask],
    button(login.password ? 'Log out and give up this name' : 'Log out', logOut));
}

let saving; // a first password ends a login by name, so forget waits for the next login

async function setPassword({ currentPassword = login.password ?? '', newPassword }) {
  const { user } = login;
  let news = 'The password is saved. Use it with your name on other devices.';
  try {
    await call('SetPassword', { user, currentPassword, newPassword }, { header: basic(user, currentPassword) });
    if (!login.tokenId) await logIn(user, newPassword);
  } catch (refusal) {
    if (refusal.class !== 'UNAUTHENTICATED') throw refusal;
    if (!login.password) throw new Refusal({ message: 'the old password is wrong' });
    news = 'Your name has already got a password, elsewhere or in another tab. It stays.';
  }
  remember({ password: undefined });
  hint('');
  drawAccount(news);
}

async function logOutOthers() {
  const { user } = login, { tokens = [] } = await call('ListTokens', { user });
  const others = tokens.filter(({ label, tokenId }) => label === 'browser' && tokenId !== login.tokenId);
  for (const { tokenId } of others) await call('RevokeToken', { user, tokenId }).catch(refusal => refusal.reason === 'NO_SUCH_TOKEN' || Promise.reject(refusal));
  drawAccount('All other browsers are logged out. To log out IRC clients and terminals, change your password.');
}

async function logOut() {
  saving = new Promise(() => {}); // the watch ends now, and must not log in again
  save('login', null);
  // Without a majority, the token stays valid, but nobody has it any more.
  if (login.tokenId) await callOnce('RevokeToken', { user: login.user, tokenId: login.tokenId }).catch(() => {});
  indexedDB.deleteDatabase('parley');
  await forgetAll();
  location.replace('/');
}

/* The chat */

async function start(entered = false) {
  const { authorization } = login, ended = refusal => forget(refusal, authorization);
  $('#me').textContent = login.user;
  route();
  try {
    const [, last] = await Promise.all([loadProfile(), loadRooms(), openOutbox(draw)]);
    if (entered) await join('#lobby').catch(() => create('#lobby')).catch(() => {}); // some may not
    for (const message of (await loadMail()).filter(message => !known(partner(message)))) {
      arrived(message);
      count(message, false);
    }
    setLoaded();
    install();
    watch(last, receive, ended);
  } catch (refusal) {
    ended(refusal);
  }
}

// loadMail returns all unread messages to the user.
async function loadMail() {
  const mail = [];
  for (let more = true; more;) {
    const page = await call('Inbox', { user: login.user, after: mail.at(-1)?.id });
    mail.push(...page.messages ?? []);
    more = page.more;
  }
  return mail;
}

// forget goes back to the entrance if the login has expired, or if the cluster is a new one.
async function forget(refusal, authorization) {
  if (!['UNAUTHENTICATED', 'NO_SUCH_USER', 'BAD_REQUEST'].includes(refusal.class)) return hint(`${capital(refusal.message)}.`);
  await saving?.catch(() => {});
  // Another tab may have logged in again. Only this browser knows a password that the client has made.
  const current = load('login')?.authorization === authorization;
  if (current && !(login.password && !await logIn(login.user, login.password).catch(refusal => refusal))) {
    save('login', { user: login.user });
    await forgetAll(/^parley\.had$/);
  }
  location.reload();
}

function receive(message) {
  logged(message);
  const seen = arrived(message);
  count(message, seen);
  if (!seen && isForYou(message) && !deviceSubscribed()) notify(message); // a device with push notifications must not notify twice
}

/* Where the user is: /#room, /#@person, /#room/message or /status. On a phone, / is the list. */

function route() {
  const status = location.pathname === '/status';
  $('#wait').hidden = true;
  $('#status').hidden = !status;
  if (status) check();
  invitation = location.hash.startsWith('#invite=') ? location.hash.slice(8) : '';
  if (invitation && login.authorization) history.replaceState(null, '', '/'); // the user has followed it before
  enter.hidden = status || Boolean(login.authorization);
  chat.hidden = status || !login.authorization;
  if (!enter.hidden) showEntrance();
  if (chat.hidden) return;
  const { name = load('open') ?? '#lobby', id } = place(location.hash);
  chat.dataset.pane = location.hash ? 'conversation' : 'list';
  save('open', name);
  select(name);
  writeTo(name);
  openAbout(name);
  openConversation(name, id);
  focusField();
}
addEventListener('popstate', route);

const focusField = () => matchMedia('(pointer: coarse)').matches || $('#text').focus();
addEventListener('hashchange', () => $(':target') && focusField()); // a room such as #status has the name of an element, which takes the focus

// Internal links are handled without a request, because the node that served the client may be down.
addEventListener('click', event => {
  const link = event.target.closest('a[href^="/"]');
  if (!link || event.ctrlKey || event.metaKey || event.shiftKey) return;
  event.preventDefault();
  history.pushState(null, '', link.href);
  route();
});

addEventListener('keydown', event => {
  if (event.key !== 'k' || !(event.ctrlKey || event.metaKey)) return;
  event.preventDefault();
  $('#find').focus();
});

$('.skip').onclick = event => {
  event.preventDefault(); // the address names a room
  $('#text').focus();
};

// What the cluster refuses is said until the user goes on.
const refused = $('#refused');
addEventListener('unhandledrejection', ({ reason }) => {
  if (!(reason instanceof Refusal)) return;
  refused.showPopover();
  refused.textContent = `${capital(reason.message)}.`;
});
for (const event of ['pointerdown', 'keydown']) addEventListener(event, () => refused.hidePopover());

/* Notifications */

let offered = false;

function notify(message) {
  const { id, to } = message, from = author(message) || 'Somebody', body = bare(message);
  try {
    const title = isRoom(to ?? '') && to !== message.from ? `${from} in ${to}` : from;
    new Notification(title, { body, tag: id }).onclick = () => { // one for all tabs
      focus();
      location.hash = address(partner(message));
    };
  } catch {
    return; // browsers have it only with TLS, and Chrome on Android has it not
  }
  if (Notification.permission === 'default' && !offered) offerNotifications(from);
}

// offerNotifications asks when the user has just missed something.
function offerNotifications(from) {
  offered = true;
  hint(`${from} wrote to you. `, button('Notify me next time', () => { Notification.requestPermission(); hint(''); }));
}

cluster.changed = () => {
  drawNodes();
  draw();
};
Object.assign(login, load('login'));
addEventListener('storage', ({ key, newValue }) => key === 'parley.login' && !newValue && location.reload()); // another tab logs out
if (login.authorization) start();
else route();
check();
