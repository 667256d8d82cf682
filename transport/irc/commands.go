package irc

import (
	"github.com/ergochat/irc-go/ircmsg"
)

// command describes one IRC command. If run returns an error, the connection is closed.
type command struct {
	run                func(*conn, *ircmsg.Message) error
	minParams          int  // fewer parameters are refused with ERR_NEEDMOREPARAMS
	beforeRegistration bool // allowed before the registration is complete
}

var commands map[string]command

func init() { // avoids an initialization cycle: HELP reads the table
	commands = map[string]command{
		"CAP":          {(*conn).cap, 1, true},
		"AUTHENTICATE": {(*conn).authenticate, 1, true},
		"PASS":         {(*conn).pass, 1, true},
		"NICK":         {(*conn).setNick, 0, true},
		"USER":         {(*conn).setUser, 4, true},
		"PING":         {(*conn).ping, 0, true},
		"PONG":         {(*conn).pong, 0, true},
		"QUIT":         {(*conn).quit, 0, true},
		"REGISTER":     {(*conn).registerAccount, 3, true},

		"PRIVMSG": {(*conn).message, 0, false},
		"NOTICE":  {(*conn).message, 0, false},
		"TAGMSG":  {(*conn).message, 0, false},
		"REDACT":  {(*conn).redact, 2, false},
		"BATCH":   {(*conn).batchCommand, 1, false},

		"CHATHISTORY": {(*conn).chathistory, 1, false},
		"MARKREAD":    {(*conn).markread, 0, false},

		"JOIN":   {(*conn).join, 1, false},
		"PART":   {(*conn).part, 1, false},
		"TOPIC":  {(*conn).topic, 1, false},
		"NAMES":  {(*conn).names, 0, false},
		"LIST":   {(*conn).list, 0, false},
		"INVITE": {(*conn).invite, 2, false},
		"KICK":   {(*conn).kick, 2, false},
		"MODE":   {(*conn).mode, 1, false},

		"WHO":      {(*conn).who, 0, false},
		"WHOIS":    {(*conn).whois, 0, false},
		"WHOWAS":   {(*conn).whowas, 0, false},
		"ISON":     {(*conn).ison, 1, false},
		"USERHOST": {(*conn).userhost, 1, false},
		"MONITOR":  {(*conn).monitor, 1, false},
		"AWAY":     {(*conn).away, 0, false},
		"SETNAME":  {(*conn).setname, 0, false},

		"MOTD":    {(*conn).motd, 0, false},
		"LUSERS":  {(*conn).lusers, 0, false},
		"VERSION": {(*conn).version, 0, false},
		"TIME":    {(*conn).time, 0, false},
		"ADMIN":   {(*conn).admin, 0, false},
		"INFO":    {(*conn).info, 0, false},
		"LINKS":   {(*conn).links, 0, false},
		"STATS":   {(*conn).stats, 1, false},
		"HELP":    {(*conn).help, 0, false},
		"HELPOP":  {(*conn).help, 0, false},
		"OPER":    {(*conn).oper, 2, false},

		"CONNECT": {(*conn).denied, 1, false},
		"DIE":     {(*conn).denied, 0, false},
		"KILL":    {(*conn).denied, 2, false},
		"REHASH":  {(*conn).denied, 0, false},
		"RESTART": {(*conn).denied, 0, false},
		"SQUIT":   {(*conn).denied, 2, false},
		"WALLOPS": {(*conn).denied, 1, false},
	}
}
