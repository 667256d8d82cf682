package irc_test

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/ergochat/irc-go/ircmsg"
)

// The tests in this file take their cases from what the gateway announces. So a new mode, token,
// capability or command fails them until it works.

// withRoom runs test in virtual time. The operator ann and bob are in #a, and cy is online.
func withRoom(t *testing.T, test func(s *script)) {
	synctest.Test(t, func(t *testing.T) {
		s := virtualScript(t)
		s.steps("connect ann echo-message message-tags setname draft/message-redaction", "connect bob", "connect cy",
			"ann > JOIN #a", "ann << * 366 *", "bob > JOIN #a", "bob << * 366 *", "ann < :bob!* JOIN #a")
		test(s)
	})
}

// ask sends a line, and returns all that the client gets before it has been handled.
func (c *client) ask(line string) (answer []ircmsg.Message) {
	c.send(line)
	synctest.Wait()
	c.send("PING handled")
	for l := c.next(); !strings.HasSuffix(l, " handled"); l = c.next() {
		m, _ := ircmsg.ParseLine(l)
		answer = append(answer, m)
	}
	return answer
}

// greeting is what a new client is told about the gateway.
type greeting struct {
	userModes, channelModes, modesWithParam string            // from RPL_MYINFO (004)
	features                                map[string]string // from RPL_ISUPPORT (005)
	capabilities                            []string
}

func readGreeting(t *testing.T) greeting {
	g := greeting{features: make(map[string]string)}
	synctest.Test(t, func(t *testing.T) {
		c := virtualScript(t).dial("n1")
		for _, m := range slices.Concat(c.ask("NICK ann"), c.ask("USER ann 0 * :Ann"), c.ask("CAP LS")) {
			switch m.Command {
			case "004":
				g.userModes, g.channelModes, g.modesWithParam = m.Params[3], m.Params[4], m.Params[5]
			case "005":
				for _, token := range m.Params[1 : len(m.Params)-1] {
					name, value, _ := strings.Cut(token, "=")
					g.features[name] = value
				}
			case "CAP":
				g.capabilities = strings.Fields(m.Params[2])
			}
		}
	})
	return g
}

func sortLetters(s string) string {
	return strings.Join(slices.Sorted(strings.SplitSeq(strings.ReplaceAll(s, ",", ""), "")), "")
}

func TestAnnouncedModesCanBeSet(t *testing.T) {
	g := readGreeting(t)
	status, _, _ := strings.Cut(strings.TrimPrefix(g.features["PREFIX"], "("), ")")
	lists, _, _ := strings.Cut(g.features["CHANMODES"], ",")
	if sortLetters(g.channelModes) != sortLetters(g.features["CHANMODES"]+status) || sortLetters(g.modesWithParam) != sortLetters(lists+status) {
		t.Errorf("004 has %s %s, but 005 has %s and %s", g.channelModes, g.modesWithParam, g.features["CHANMODES"], status)
	}
	withRoom(t, func(s *script) {
		toggle := func(target, mode, param string) {
			for _, sign := range []string{"+", "-"} {
				s.steps("ann > MODE "+target+" "+sign+mode+param, "ann < :ann!* MODE "+target+" "+sign+"*"+mode+"*"+param)
			}
		}
		for mode := range strings.SplitSeq(g.userModes, "") {
			toggle("ann", mode, "")
		}
		for mode := range strings.SplitSeq(g.channelModes, "") {
			switch {
			case mode == "n": // it is always on
				s.steps("ann > MODE #a +n", "ann < * 324 ann #a +n", "cy > PRIVMSG #a :hi", "cy << * 404 cy #a *")
			case strings.Contains(status, mode):
				toggle("#a", mode, " bob")
			case strings.Contains(lists, mode):
				toggle("#a", mode, " cy!*@*")
			default:
				toggle("#a", mode, "")
			}
		}
	})
}

// featureSteps has steps for withRoom that rely on each RPL_ISUPPORT token, as it is announced.
var featureSteps = map[string][]string{
	"AWAYLEN=390":           {"bob > AWAY {391*x}", "ann > WHOIS bob", "ann << * 301 ann bob {390*x}"},
	"BOT=B":                 {"bob > MODE bob +B", "bob > PRIVMSG #a :hi", "ann < @bot= :bob!* PRIVMSG #a :hi"},
	"CASEMAPPING=ascii":     {"bob > PRIVMSG ANN :hi", "ann < :bob!* PRIVMSG ann :hi", "bob > PRIVMSG #A :hi", "ann < :bob!* PRIVMSG #a :hi"},
	"CHANLIMIT=#:1000":      {"api bob creates #r 999", "bob > JOIN #more", "bob << * 405 *"},
	"CHANMODES=Ib,,,imnst":  {"ann > MODE #a bI", "ann < * 368 *", "ann < * 347 *", "ann > MODE #a +imst", "ann < * MODE #a +imst"},
	"CHANNELLEN=64":         {"ann > JOIN #{63*x}", "ann << * 366 *", "ann > JOIN #{64*x}", "ann < * 403 *"},
	"CHANTYPES=#":           {"ann > JOIN &a", "ann < * 403 *"},
	"CHATHISTORY=256":       {"api bob counts #a 300", "ann << @msgid=$LAST * :300", "ann > CHATHISTORY BEFORE #a msgid=$LAST 256", "ann < * :44"},
	"ELIST=MNU":             {"cy > JOIN #b", "ann > LIST #?,!#b,>1", "ann < * 321 *", "ann < * 322 ann #a 2 *", "ann < * 323 *"},
	"HOSTLEN=69":            {"connect {64*x}", "ann > WHO {64*x} %h", "ann < * 354 ann user/{64*x}"},
	"INVEX=I":               {"ann > MODE #a +iI cy", "cy > JOIN #a", "cy << * 366 *"},
	"KICKLEN=390":           {"ann > KICK #a bob {391*x}", "bob < * KICK #a bob {390*x}"},
	"MAXLIST=b:1000,I:1000": nil, // too long for this test: see TestFullBanList
	"MODES=4":               {"ann > MODE #a +bbbbb p q r s t", "ann < * 407 *", "ann << * +b s!*", "ann ."},
	"MONITOR=100":           {"ann > MONITOR + " + numbered("u", 100), "ann << * 731 ann u99", "ann > MONITOR + bob", "ann < * 734 ann 100 bob *"},
	"MSGREFTYPES=msgid,timestamp": {
		"bob > PRIVMSG #a :one", "ann < @msgid=$ONE * :one", "bob > PRIVMSG #a :two", "ann < * :two",
		"ann > CHATHISTORY AFTER #a msgid=$ONE 1", "ann < * :two",
		"ann > CHATHISTORY AFTER #a timestamp=1999-01-01T00:00:00.000Z 1", "ann < * :one",
	},
	"NAMELEN=150":    {"ann > SETNAME {150*x}", "ann < * SETNAME {150*x}", "ann > SETNAME {151*x}", "ann < * FAIL SETNAME *"},
	"NETWORK=Parley": nil, // only a name
	"NICKLEN=64":     {"cy > NICK {65*x}", "cy < * 432 *", "cy > NICK {64*x}", "cy < * NICK {64*x}"},
	"PREFIX=(ov)@+":  {"ann > MODE #a +v bob", "ann > WHOIS bob", "ann << * 319 ann bob +#a", "ann > NAMES #a", "ann << * :@ann +bob"},
	"SAFELIST":       {"api bob creates #r 300", "ann > LIST", "ann << * 323 *", "ann ."},
	"TARGMAX=JOIN:,KICK:4,LIST:,MONITOR:,NAMES:4,NOTICE:4,PART:,PRIVMSG:4,TAGMSG:4,WHOIS:1": {
		"ann > JOIN " + numbered("#r", 9), "ann << * 366 ann #r8 *", "ann > LIST " + numbered("#r", 9), "ann << * 322 ann #r8 *",
		"ann > NAMES " + numbered("#r", 4), "ann << * 366 ann #r3 *", "ann > KICK #a p,q,r,bob", "ann << * KICK #a bob *",
		"ann > PRIVMSG " + numbered("#r", 4) + " :hi", "ann << * PRIVMSG #r3 :hi",
		"ann > NOTICE " + numbered("#r", 4) + " :hi", "ann << * NOTICE #r3 :hi",
		"ann > @+typing=active TAGMSG " + numbered("#r", 4), "ann << * TAGMSG #r3",
		"ann > PART " + numbered("#r", 9), "ann << * PART #r8",
	},
	"TOPICLEN=390": {"ann > TOPIC #a {391*x}", "bob < * TOPIC #a {390*x}"},
	"USERLEN=17":   {"connect {20*x}", "ann > WHO {20*x} %u", "ann < * 354 ann ~{16*x}"},
	"UTF8ONLY":     {"ann > PRIVMSG #a :{ff}", "ann < * FAIL PRIVMSG INVALID_UTF8 *"},
	"WHOX":         {"ann > WHO bob %tna,7", "ann < * 354 ann 7 bob 0"},
}

// numbered returns a list such as "u0,u1,u2".
func numbered(prefix string, n int) string {
	names := make([]string, n)
	for i := range names {
		names[i] = fmt.Sprint(prefix, i)
	}
	return strings.Join(names, ",")
}

// soju.im/FILEHOST needs real nodes, so testUpload has it.
func TestAnnouncedFeaturesWork(t *testing.T) {
	for name, value := range readGreeting(t).features {
		t.Run(name, func(t *testing.T) {
			token := strings.TrimSuffix(name+"="+value, "=")
			steps, found := featureSteps[token]
			if !found {
				t.Fatalf("featureSteps has nothing for %s", token)
			}
			withRoom(t, func(s *script) { s.steps(steps...) })
		})
	}
}

func TestAnnouncedCapabilitiesHaveScripts(t *testing.T) {
	files, _ := filepath.Glob("testdata/*.txt")
	var used []string
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range regexp.MustCompile(`(?m)(?:^connect \S+|> CAP REQ) :?(.*)`).FindAllSubmatch(text, -1) {
			used = append(used, strings.Fields(string(m[1]))...)
		}
	}
	for _, name := range readGreeting(t).capabilities {
		if !slices.Contains(used, name) {
			t.Errorf("no client of a script asks for %s", name)
		}
	}
}

// unanswered matches the lines to which IRC has no answer, as long as nothing changes.
var unanswered = regexp.MustCompile(`^(PONG|NOTICE|NICK (ann|nobody)|MONITOR -)( |$)`)

// Each command that HELP lists is sent with parameters that fit, and with ones that do not.
func TestEveryCommandGetsAnAnswer(t *testing.T) {
	var commands []string
	withRoom(t, func(s *script) {
		for _, m := range s.clients["ann"].ask("HELP") {
			if text := m.Params[len(m.Params)-1]; text == strings.ToUpper(text) {
				commands = append(commands, strings.Fields(text)...)
			}
		}
	})
	if !slices.Contains(commands, "JOIN") {
		t.Fatalf("HELP lists %q", commands)
	}
	first := []string{"", " ,", " +", " -", " ann", " bob", " nobody", " #a", " #none"}
	rest := []string{"", " ,", " +", " bob", " #a", " +i", " +n", " -o bob", " +v bob", " +I cy", " -b cy", " * * *"}
	for _, command := range commands {
		if command == "QUIT" {
			continue // no PING can follow it; scripts have its answer
		}
		t.Run(command, func(t *testing.T) {
			withRoom(t, func(s *script) {
				for _, a := range first {
					for _, b := range rest {
						s.at = command + a + b
						if len(s.clients["ann"].ask(s.at)) == 0 && !unanswered.MatchString(s.at) {
							s.t.Errorf("%s gets no answer", s.at)
						}
					}
				}
			})
		})
	}
}
