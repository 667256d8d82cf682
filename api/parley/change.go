package parley

import "time"

// RoomChange holds new values for some fields of [RoomSettings]. A nil field leaves its setting as it
// is, and a pointer to the zero value clears it. This change puts ann on call and removes the topic:
//
//	RoomChange{OnCall: new("ann"), Topic: new("")}
type RoomChange struct {
	Topic                *string `cbor:",omitzero"`
	InviteOnly           *bool   `cbor:",omitzero"`
	Hidden               *bool   `cbor:",omitzero"`
	Moderated            *bool   `cbor:",omitzero"`
	RetentionMessages    *uint32 `cbor:",omitzero"`
	RetentionDays        *uint32 `cbor:",omitzero"`
	ModeratorsMentionAll *bool   `cbor:",omitzero"`
	ModeratorsUrgent     *bool   `cbor:",omitzero"`
	ModeratorsTopic      *bool   `cbor:",omitzero"`
	MembersManage        *bool   `cbor:",omitzero"`
	OnCall               *string `cbor:",omitzero"`
	EscalateAfter        *uint32 `cbor:",omitzero"`
	NoEscalation         *bool   `cbor:",omitzero"`
}

// Apply returns s with the fields that c gives replaced.
func (c RoomChange) Apply(s RoomSettings) RoomSettings {
	setIfGiven(&s.Topic, c.Topic)
	setIfGiven(&s.InviteOnly, c.InviteOnly)
	setIfGiven(&s.Hidden, c.Hidden)
	setIfGiven(&s.Moderated, c.Moderated)
	setIfGiven(&s.RetentionMessages, c.RetentionMessages)
	setIfGiven(&s.RetentionDays, c.RetentionDays)
	setIfGiven(&s.ModeratorsMentionAll, c.ModeratorsMentionAll)
	setIfGiven(&s.ModeratorsUrgent, c.ModeratorsUrgent)
	setIfGiven(&s.ModeratorsTopic, c.ModeratorsTopic)
	setIfGiven(&s.MembersManage, c.MembersManage)
	setIfGiven(&s.OnCall, c.OnCall)
	setIfGiven(&s.EscalateAfter, c.EscalateAfter)
	setIfGiven(&s.NoEscalation, c.NoEscalation)
	return s
}

// AsChange returns the change that gives every field, and so replaces all settings with s.
func (s RoomSettings) AsChange() RoomChange {
	return RoomChange{
		Topic:                &s.Topic,
		InviteOnly:           &s.InviteOnly,
		Hidden:               &s.Hidden,
		Moderated:            &s.Moderated,
		RetentionMessages:    &s.RetentionMessages,
		RetentionDays:        &s.RetentionDays,
		ModeratorsMentionAll: &s.ModeratorsMentionAll,
		ModeratorsUrgent:     &s.ModeratorsUrgent,
		ModeratorsTopic:      &s.ModeratorsTopic,
		MembersManage:        &s.MembersManage,
		OnCall:               &s.OnCall,
		EscalateAfter:        &s.EscalateAfter,
		NoEscalation:         &s.NoEscalation,
	}
}

// PolicyChange holds new values for some fields of [Policy]. A nil field leaves its setting as it is,
// and a pointer to the zero value restores the default.
type PolicyChange struct {
	Auth         *AuthMode         `cbor:",omitzero"`
	Registration *RegistrationMode `cbor:",omitzero"`
	Tokens       *uint32           `cbor:",omitzero"`
	Invites      *uint32           `cbor:",omitzero"`
	PushHosts    *PushHosts        `cbor:",omitzero"`
	PushText     *PushText         `cbor:",omitzero"`
	FileSize     *int64            `cbor:",omitzero"`
	FilesPerUser *int64            `cbor:",omitzero"`
	Files        *int64            `cbor:",omitzero"`
	StaleAge     *time.Duration    `cbor:",omitzero"`
}

// Apply returns p with the fields that c gives replaced.
func (c PolicyChange) Apply(p Policy) Policy {
	setIfGiven(&p.Auth, c.Auth)
	setIfGiven(&p.Registration, c.Registration)
	setIfGiven(&p.Tokens, c.Tokens)
	setIfGiven(&p.Invites, c.Invites)
	setIfGiven(&p.PushHosts, c.PushHosts)
	setIfGiven(&p.PushText, c.PushText)
	setIfGiven(&p.FileSize, c.FileSize)
	setIfGiven(&p.FilesPerUser, c.FilesPerUser)
	setIfGiven(&p.Files, c.Files)
	setIfGiven(&p.StaleAge, c.StaleAge)
	return p
}

// AsChange returns the change that gives every field, and so replaces all settings with p.
func (p Policy) AsChange() PolicyChange {
	return PolicyChange{
		Auth:         &p.Auth,
		Registration: &p.Registration,
		Tokens:       &p.Tokens,
		Invites:      &p.Invites,
		PushHosts:    &p.PushHosts,
		PushText:     &p.PushText,
		FileSize:     &p.FileSize,
		FilesPerUser: &p.FilesPerUser,
		Files:        &p.Files,
		StaleAge:     &p.StaleAge,
	}
}

func setIfGiven[T any](setting, value *T) {
	if value != nil {
		*setting = *value
	}
}
