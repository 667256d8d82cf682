package fsm

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"

	"github.com/parley-chat/parley/api/parley"
)

// stopUrgent ends an urgent message because of a confirmation or a cancellation. An invited user joins the
// room by confirming.
func (st *state) stopUrgent(u *urgentMessage, send *sendCmd) {
	outcome := parley.Outcome{State: parley.UrgentCanceled, By: send.senderName()}
	if send.attributes().Kind() == parley.KindConfirm {
		outcome.State, outcome.Via = parley.UrgentConfirmed, send.attributes().Get(parley.AttrVia)
	}
	if r := st.rooms[u.To]; r != nil && r.members[send.sender()].role == parley.RoomInvited {
		as, user := send.as, send.sender()
		st.followUp(func(pos uint64) {
			if st.rooms[u.To] == r && r.members[user].role == parley.RoomInvited {
				join := setRoleCmd{parley.SetRole{Room: u.To, By: user, Role: parley.RoomMember}}
				join.apply(st, origin{as, pos})
			}
		})
	}
	st.endUrgent(u.ID, outcome)
}

// stopsUrgent reports whether messages of a kind end an urgent message.
func stopsUrgent(kind string) bool { return kind == parley.KindConfirm || kind == parley.KindCancel }

// urgentStoppedBy returns the open urgent message that a confirmation or a cancellation refers to. It
// returns nil for other messages, and if the conversation has no such open message.
func (st *state) urgentStoppedBy(send *sendCmd) *urgentMessage {
	if !stopsUrgent(send.attributes().Kind()) {
		return nil
	}
	id, _ := parley.ParseMessageID(send.attributes().Get(parley.AttrRe))
	if u := st.openUrgentMessage(id); u != nil && u.isIn(send.to, send.sender()) {
		return u
	}
	return nil
}

// admitStop checks a confirmation or a cancellation. Both need a login, because others rely on the name.
// It turns a confirmation by the sender of the urgent message into a cancellation.
//
// A message can still be confirmed after it has ended, so several people can confirm the same one.
func (st *state) admitStop(send *sendCmd, r *room) reply {
	u := st.urgentStoppedBy(send)
	if u != nil && send.as.kind == asUser && u.isFrom(send) {
		send.text = send.senderName() + string(send.attributes()) + stopBodies[parley.KindCancel]
		send.setAttributes(map[string]string{parley.AttrKind: parley.KindCancel})
		return reply{}
	}
	if send.as.kind != asUser || st.hasSendOnlyToken(send) {
		return refusedConfirmNeedsLogin
	}
	cancels := send.attributes().Kind() == parley.KindCancel
	if u == nil {
		switch _, pos, target := st.findTarget(send); {
		case pos == 0 || !target.Attributes.Urgent():
			return refusedNoSuchUrgentMessage
		case cancels || st.isAuthor(send, target):
			return refusedUrgentMessageEnded
		}
	}
	if cancels && (r == nil || r.members[send.sender()].role < parley.RoomModerator) {
		return refusedNotAuthorToCancel
	}
	return reply{}
}

// The secret behind a Confirm button is stored nowhere. It is base64 of
//
//	HMAC-SHA256, cut to 16 bytes | message ID, 8 bytes | deviceState.added, 8 bytes | case-folded name of the user
//
// The HMAC covers the rest, and has the key that signs tickets. See ADR 109.
const (
	confirmMACSize = 16
	confirmNumbers = 16 // bytes
)

func (st *state) signConfirmLink(claim []byte) []byte {
	mac := hmac.New(sha256.New, []byte("confirm\x00"+st.ticketKey)) // the prefix keeps it from signing a ticket
	mac.Write(claim)
	return mac.Sum(nil)[:confirmMACSize]
}

// mayConfirmByLink reports whether a user may have Confirm buttons. Without a password, anybody could
// have added the device. Queries call it too, so it must not use st.login.
func (st *state) mayConfirmByLink(user string) bool {
	devices := st.profiles.of[user].deviceItems()
	return st.ticketKey != "" && len(devices) > 0 && !devices[0].device.Unprotected && !st.disabled[user]
}

// ConfirmSecret returns the secret with which a device of a user can confirm an urgent message; see
// [parley.ConfirmByLink]. The user's name is case-folded, and key is that of the device's profile
// item. It returns "" if there is no such device, or the user has no password.
func (f *FSM) ConfirmSecret(user, key string, id parley.MessageID) string {
	f.mu.RLock()
	defer f.mu.RUnlock()
	d := f.st.profiles.of[user].item(key).device
	if d == nil || !f.st.mayConfirmByLink(user) {
		return ""
	}
	claim := binary.BigEndian.AppendUint64(nil, uint64(id))
	claim = binary.BigEndian.AppendUint64(claim, d.Added)
	claim = append(claim, user...)
	return base64.RawURLEncoding.EncodeToString(append(f.st.signConfirmLink(claim), claim...))
}

// openConfirmLink returns the user and the message that a secret is for. ok is false if it is forged, or
// if its device or its user's login has ended.
func (st *state) openConfirmLink(secret parley.Secret) (user string, id parley.MessageID, ok bool) {
	b, err := base64.RawURLEncoding.DecodeString(string(secret))
	if err != nil || len(b) <= confirmMACSize+confirmNumbers {
		return "", 0, false
	}
	mac, claim := b[:confirmMACSize], b[confirmMACSize:]
	id, added := parley.MessageID(binary.BigEndian.Uint64(claim)), binary.BigEndian.Uint64(claim[8:])
	user = string(claim[confirmNumbers:])
	if !hmac.Equal(mac, st.signConfirmLink(claim)) || !st.mayConfirmByLink(user) {
		return "", 0, false
	}
	for _, it := range st.profiles.of[user].deviceItems() {
		if it.device.Added == added {
			return user, id, true
		}
	}
	return "", 0, false
}

// confirmByLinkCmd confirms an urgent message in the name of the user whose device has got the secret.
type confirmByLinkCmd struct{ parley.ConfirmByLink }

func (c *confirmByLinkCmd) check(actor) reply {
	if len(c.Secret) > base64.RawURLEncoding.EncodedLen(confirmMACSize+confirmNumbers+maxName) {
		return refusedBadConfirmLink
	}
	return reply{}
}

func (c *confirmByLinkCmd) apply(st *state, from origin) reply {
	user, id, ok := st.openConfirmLink(c.Secret)
	if !ok {
		return refusedBadConfirmLink
	}
	u := st.openUrgentMessage(id)
	if u == nil {
		return refusedUrgentMessageEnded
	}
	send := &sendCmd{to: u.To}
	if !isRoom(send.to) {
		send.to = u.Sender
	}
	sender := st.displayName(user, user)
	send.text, send.senderLen = sender+stopBodies[parley.KindConfirm], len(sender)
	send.setAttributes(map[string]string{
		parley.AttrKind: parley.KindConfirm,
		parley.AttrRe:   id.String(),
		parley.AttrVia:  parley.ServiceNtfy,
	})
	// From here on it is the user's own confirmation, with all its checks, such as for a ban.
	l := st.login(user)
	from.as = actor{kind: asUser, name: user, incarnation: l.incarnation, credential: l.passwordChanged}
	return send.apply(st, from)
}
