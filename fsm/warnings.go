package fsm

// warning is the number of a [parley.Result].Warning. Sessions store the numbers, so they never change. If a
// command causes several problems in rooms, its issuer gets the warning with the greatest number.
type warning uint8

const (
	warningWebhookNotUrgent warning = 1 + iota
	warningUrgentNeedsModerator
	warningMentionAllNeedsModerator
	warningUnreachable
	warningNotStored
	warningOnCallGone
	warningOnCallWithoutDevice
	warningWebhookCannotPage
	warningWebhookRevoked
	warningWebhookAdopted
)

// warningTexts has the text of each warning. Messages store those that begin with "Could not page", so changing
// one of them needs a new version of the state.
var warningTexts = map[warning]string{
	warningWebhookNotUrgent:         "Could not page: this webhook was not made for urgent messages (parley token issue --urgent).",
	warningUrgentNeedsModerator:     "Could not page: only moderators may page in this room, and the creator of this webhook is not one.",
	warningMentionAllNeedsModerator: "Could not page: only moderators may page everybody in this room, and this message names nobody.",
	warningUnreachable:              "Nobody can be reached: no recipient of this alert has a working device (parley notify add).",
	warningNotStored:                "The alerts are recorded, but their message is not stored, because a quota is used up or a disk is nearly full.",
	warningOnCallGone:               "A room has lost its member on call, and has been told. A moderator chooses another with 'parley room set ROOM --on-call NAME'.",
	warningOnCallWithoutDevice:      "A member who is on call has no working device, and cannot be paged. They can add one with 'parley notify add'.",
	warningWebhookCannotPage:        "A webhook that was made to page cannot do so now. 'parley alerts ROOM' says which one, and why.",
	warningWebhookRevoked:           "A webhook that could page was revoked, so its alerts no longer arrive. Its sender needs a new one.",
	warningWebhookAdopted:           "The former creator still knows the URL, and can post with it even after a ban. To prevent that, replace the webhook.",
}

// reachesNobody reports whether the warning is about a post that should page, and notifies no device.
func (w warning) reachesNobody() bool { return w >= warningWebhookNotUrgent && w <= warningUnreachable }
