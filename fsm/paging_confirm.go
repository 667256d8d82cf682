package fsm

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"slices"

	"github.com/parley-chat/parley/api/parley"
)

// stopUrgent ends an urgent message because of a confirmation or a cancellation. An invited user joins the
// room by confirming.
func (st *state) stopUrgent(u *urgentMessage, send *sendCmd) {
	outcome := parley.Outcome{State: parley.UrgentCanceled, By: send.senderName()}
	if send.attributes().Kind() == parley.KindConfirm {
		outcome.State, outcome.Via = parley.UrgentConfirmed, send.attributes().Get(parley.AttrVia)
	}
	st.joinIfInvited(send.as, u.To)
	st.endUrgent(u.ID, outcome)
}

// joinIfInvited lets a user who has logged in join a conversation, if that is a room which has invited the user.
func (st *state) joinIfInvited(as actor, conversation string) {
	r := st.rooms[conversation]
	if r == nil || r.members[as.name].role != parley.RoomInvited {
		return
	}
	st.followUp(func(pos uint64) {
		if st.rooms[conversation] == r && r.members[as.name].role == parley.RoomInvited {
			join := setRoleCmd{parley.SetRole{Room: conversation, By: as.name, Role: parley.RoomMember}}
			join.apply(st, origin{as, pos})
		}
	})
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
	if u != nil && send.as.kind == asUser && u.Sender == send.sender() {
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
//	HMAC-SHA256, cut to 16 bytes | confirmClaim | case-folded name of the user
//
// The HMAC covers the rest, and has the key that signs tickets. See ADR 109.
const confirmMACSize = 16

// confirmClaim says what a Confirm button confirms, and on which device it is.
type confirmClaim struct {
	ID     parley.MessageID // of an urgent message, or of a table of alerts
	View   AlertView        // zero for an urgent message
	Device uint64           // deviceState.Added
}

func (st *state) signConfirmLink(claim []byte) []byte {
	mac := hmac.New(sha256.New, []byte("confirm\x00"+st.ticketKey)) // the prefix keeps it from signing a ticket
	mac.Write(claim)
	return mac.Sum(nil)[:confirmMACSize]
}

// ConfirmKeyID returns a short text that changes with the key that signs Confirm buttons. It is not a secret.
func (f *FSM) ConfirmKeyID() string {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return base64.RawURLEncoding.EncodeToString(f.st.signConfirmLink(nil)[:6])
}

// mayConfirmByLink reports whether a user may have Confirm buttons. Without a password, anybody could
// have added the device. Queries call it too, so it must not use st.login.
func (st *state) mayConfirmByLink(user string) bool {
	devices := st.profiles.of[user].deviceItems()
	return st.ticketKey != "" && len(devices) > 0 && !devices[0].device.Unprotected && !st.disabled[user]
}

// ConfirmSecret returns the secret with which a device of a user can confirm the urgent message with an ID, or
// a view of the table of alerts with that ID; see [parley.ConfirmByLink]. The user's name is case-folded, and key is
// that of the device's profile item. It returns "" if there is no such device, or the user has no password.
func (f *FSM) ConfirmSecret(user, key string, id parley.MessageID, view AlertView) string {
	f.mu.RLock()
	defer f.mu.RUnlock()
	d := f.st.profiles.of[user].item(key).device
	if d == nil || !f.st.mayConfirmByLink(user) {
		return ""
	}
	claim, _ := binary.Append(nil, binary.BigEndian, confirmClaim{id, view, d.Added}) // cannot fail: its size is fixed
	claim = append(claim, user...)
	return base64.RawURLEncoding.EncodeToString(append(f.st.signConfirmLink(claim), claim...))
}

// openConfirmLink returns the user and the claim of a secret. ok is false if it is forged, or if its device or
// its user's login has ended.
func (st *state) openConfirmLink(secret parley.Secret) (user string, claim confirmClaim, ok bool) {
	b, err := base64.RawURLEncoding.DecodeString(string(secret))
	if err != nil || len(b) < confirmMACSize {
		return "", claim, false
	}
	mac, signed := b[:confirmMACSize], b[confirmMACSize:]
	n, err := binary.Decode(signed, binary.BigEndian, &claim)
	if err != nil || !hmac.Equal(mac, st.signConfirmLink(signed)) {
		return "", claim, false
	}
	user = string(signed[n:])
	isItsDevice := func(it profileItem) bool { return it.device.Added == claim.Device }
	return user, claim, st.mayConfirmByLink(user) && slices.ContainsFunc(st.profiles.of[user].deviceItems(), isItsDevice)
}

// CheckConfirmLink returns the refusal that a secret would get now because it is forged or has ended with its
// device, or CodeOK.
func (f *FSM) CheckConfirmLink(secret parley.Secret) parley.Result {
	f.mu.RLock()
	defer f.mu.RUnlock()
	if _, _, ok := f.st.openConfirmLink(secret); !ok {
		return refusedBadConfirmLink.result()
	}
	return parley.Result{}
}

// confirmByLinkCmd confirms an urgent message or alerts in the name of the user whose device has got the secret.
type confirmByLinkCmd struct{ parley.ConfirmByLink }

func (c *confirmByLinkCmd) check(actor) reply {
	if len(c.Secret) > base64.RawURLEncoding.EncodedLen(confirmMACSize+binary.Size(confirmClaim{})+maxName) {
		return refusedBadConfirmLink
	}
	return reply{}
}

func (c *confirmByLinkCmd) apply(st *state, from origin) reply {
	user, claim, ok := st.openConfirmLink(c.Secret)
	if !ok {
		return refusedBadConfirmLink
	}
	// From here on it is the user's own confirmation, with all its checks, such as for a ban.
	l := st.login(user)
	from.as = actor{kind: asUser, name: user, incarnation: l.incarnation, credential: l.passwordChanged}
	if t := st.alerts.tables[claim.ID]; t != nil {
		return st.confirmAlerts(from, t.Room, selection{Scope: selectStream, ID: t.ID, View: claim.View}, parley.ServiceNtfy)
	}
	u := st.openUrgentMessage(claim.ID)
	if u == nil {
		return refusedUrgentMessageEnded
	}
	conversation := u.To
	if !isRoom(conversation) {
		conversation = u.Sender
	}
	attrs := parley.MakeAttributes(map[string]string{
		parley.AttrKind: parley.KindConfirm,
		parley.AttrRe:   u.ID.String(),
		parley.AttrVia:  parley.ServiceNtfy,
	})
	return st.composeSend(from, conversation, attrs, stopBodies[parley.KindConfirm]).store(st)
}
