package chat

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/cmd/parley/cli"
)

// chatCommand is a parsed input line of 'parley chat'. Each verb uses only some of the fields.
type chatCommand struct {
	verb    string // a key of chatVerbs, "say" for a plain line, or "" for none
	target  string // the user or room that the command acts on
	pattern string // regular expression, for list and rooms
	text    string // for send, say, me, reply and topic; the query of search; the names for invite
	author  string // for reply: whose message is meant, or "" for anybody else's
	limit   int    // number of messages, for history

	password parley.Secret // for create and connect
	invite   parley.Secret // for create
}

const chatHelp = `create USER        create a user
connect USER       log in as USER, show its messages and send in its name
delete USER        delete a user and its mail
list [PATTERN]     list all users, or those that match a regular expression
send USER TEXT     send a message to a user or a room; a comma may separate them
msg USER TEXT      the same as send
rooms [PATTERN]    list the rooms
join ROOM          join a room, or create it; its messages are shown from then on
leave [ROOM]       leave a room
history [ROOM] [N] show the last N messages of a room
members [ROOM]     show who is in a room
topic [TEXT]       show or change what the open room is about
invite USER...     invite users to the open room
me TEXT            say what you do, as in "me waves"
reply [@USER] TEXT reply to the last message of somebody else, or of USER
search WORDS       find messages; "a phrase", from:ann, in:#ops, since:monday, until:14:00
confirm [ROOM]     take an urgent message, so that its reminders stop
whoami             show who you are, and which node serves you
help               show this list
quit               leave

On a terminal, 'join' also opens the room, and 'join USER' opens direct messages with a
user. Then each line is sent there, and commands begin with a slash: /leave, /help. Tab
completes commands and names.

'me' and 'reply' write to the open conversation. 'reply' chooses among the messages that
were shown when you began the line, and shows its choice while you type.`

// chatVerbs maps each chat command to the syntax of its arguments. It is "" for commands that take
// none or that parseChat treats specially.
func chatVerbs() map[string]string {
	return map[string]string{
		"create": "USER", "connect": "USER", "delete": "USER", "list": "", "send": "USER TEXT", "msg": "USER TEXT",
		"rooms": "", "join": "ROOM", "leave": "[ROOM]", "history": "", "members": "[ROOM]", "topic": "[TEXT]",
		"invite": "USER...", "me": "TEXT", "reply": "[@USER] TEXT", "search": "WORDS",
		"confirm": "[ROOM]", "help": "", "whoami": "", "quit": "",
	}
}

// parseChat parses a line. User names have no spaces or commas, so both can separate a
// name from the text. A slash may precede the verb. An empty line and a comment (#) have no
// verb.
func parseChat(line string) (chatCommand, error) {
	line = strings.TrimSpace(line)
	if line == "" || line[0] == '#' {
		return chatCommand{}, nil
	}
	verb, rest, _ := strings.Cut(strings.TrimPrefix(line, "/"), " ")
	rest = strings.TrimSpace(rest)
	c := chatCommand{verb: strings.ToLower(verb)}
	switch c.verb {
	case "exit":
		c.verb = "quit"
	case "msg":
		c.verb = "send"
	}
	needs, known := chatVerbs()[c.verb]
	switch {
	case !known:
		suggestion := cli.DidYouMean(c.verb, slices.Collect(maps.Keys(chatVerbs())))
		return c, fmt.Errorf("there is no command %q%s (help lists all)", verb, suggestion)
	case c.verb == "list", c.verb == "rooms":
		c.pattern = rest
	case c.verb == "send":
		end := strings.IndexAny(rest, " ,")
		if end < 0 {
			return c, fmt.Errorf("%s needs %s", verb, needs)
		}
		c.target, c.text = rest[:end], strings.TrimLeft(rest[end+1:], " ")
	case c.verb == "topic":
		c.text = rest
	case c.verb == "invite", c.verb == "me", c.verb == "reply", c.verb == "search":
		c.text = rest
		if c.verb == "reply" {
			c.author, c.text = cutAuthor(rest)
		}
		if c.text == "" || c.verb == "invite" && len(splitNames(rest)) == 0 {
			return c, fmt.Errorf("%s needs %s", c.verb, needs)
		}
	case c.verb == "history":
		for _, word := range strings.Fields(rest) {
			n, err := strconv.Atoi(word)
			switch {
			case word[0] == '#':
				c.target = word
			case err != nil || n < 1:
				return c, fmt.Errorf("history needs a ROOM or a number of messages, not %q", word)
			default:
				c.limit = n
			}
		}
	case needs == "[ROOM]" && (rest == "" || rest[0] == '#' && !strings.ContainsAny(rest, " ,")):
		c.target = rest
	case needs == "[ROOM]":
		return c, fmt.Errorf("%s needs a ROOM, such as #ops, not %q", c.verb, rest)
	case needs == "USER", needs == "ROOM":
		c.target = rest
		if rest == "" || strings.ContainsAny(rest, " ,") {
			return c, fmt.Errorf("%s needs one %s", c.verb, needs)
		}
	case rest != "":
		return c, fmt.Errorf("%s takes nothing after it", c.verb)
	}
	if c.verb == "send" && c.target == "" {
		return c, fmt.Errorf("%s needs %s", verb, needs)
	}
	return c, nil
}

// cutAuthor splits the arguments of reply, such as "@ann, thanks", into the name and the text. The
// name is "" if they do not begin with one.
func cutAuthor(args string) (author, text string) {
	word := args
	if end := strings.IndexFunc(args, unicode.IsSpace); end >= 0 {
		word = args[:end]
	}
	author, named := strings.CutPrefix(strings.TrimRight(word, ",:"), "@")
	if !named || author == "" {
		return "", args
	}
	return author, strings.TrimSpace(args[len(word):])
}

// splitNames returns the user names in a list such as "ann, @ben cy".
func splitNames(list string) []string {
	return strings.FieldsFunc(list, func(r rune) bool { return unicode.IsSpace(r) || r == ',' || r == '@' })
}
