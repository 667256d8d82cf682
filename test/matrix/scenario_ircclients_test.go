package matrix

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/test/internal/harness"
)

// speaker is a user in #lobby, with functions that type into a real client and read its screen.
type speaker struct {
	say    func(text string)
	screen func() string
}

func (t terminals) speaker(name string) speaker {
	return speaker{func(text string) { t.typeLine(name, text) }, func() string { return t.screen(name) }}
}

// waitFor waits until a screen has a text.
func (t terminals) waitFor(screen func() string, text string) {
	t.e.Helper()
	harness.Eventually(t.e.T, func() error { return wantText(screen(), text) })
}

// home creates a world-writable home directory for openIn.
func (t terminals) home() string {
	dir, err := os.MkdirTemp("", "parley-client")
	if err == nil {
		err = os.Chmod(dir, 0o777)
	}
	if err != nil {
		t.e.Fatal(err)
	}
	t.e.Cleanup(func() { os.RemoveAll(dir) })
	return dir
}

// openIn is like open, but runs the command in home, and as nobody if the test runs as root. The
// command can begin with environment variables.
func (t terminals) openIn(home, name string, command ...string) {
	command = append([]string{"env", "-C", home, "HOME=" + home}, command...)
	if os.Getuid() == 0 {
		command = append([]string{"setpriv", "--reuid=65534", "--regid=65534", "--clear-groups"}, command...)
	}
	t.open(name, command...)
}

// configure writes a file for a client, and returns its path.
func (t terminals) configure(dir, file string, lines ...string) string {
	t.e.Helper()
	path := filepath.Join(dir, file)
	if err := os.WriteFile(path, []byte(strings.Join(lines, "\n")+"\n"), 0o644); err != nil {
		t.e.Fatal(err)
	}
	return path
}

// fileScreen returns a file as a screen. It is empty until the file exists.
func fileScreen(dir, file string) func() string {
	return func() string {
		b, _ := os.ReadFile(filepath.Join(dir, file))
		return string(b)
	}
}

// hexChat starts HexChat on a virtual X display. Its log of the room serves as its screen.
func (t terminals) hexChat() speaker {
	dir := t.home()
	t.configure(dir, "servlist.conf", documentedCommands(t.e, "HexChat")...)
	t.configure(dir, "hexchat.conf", "gui_slist_skip = 1", "gui_join_dialog = 0", "net_throttle = 0", "irc_logging = 1", "irc_logmask = %c.log")
	// With -terminate, Xvfb exits when HexChat does.
	t.open("display", "sh", "-c", `exec Xvfb -terminate -nolisten tcp -displayfd 3 3>"$0"`, filepath.Join(dir, "display"))
	number := fileScreen(dir, "display")
	t.waitFor(number, "\n")
	display := "DISPLAY=:" + strings.TrimSpace(number())
	t.openIn(dir, "hanna", display, "DBUS_SESSION_BUS_ADDRESS=disabled:", "hexchat", "--no-plugins", "--cfgdir", dir)
	screen := fileScreen(dir, "logs/#lobby.log")
	t.waitFor(screen, "Now talking on #lobby")
	return speaker{screen: screen, say: func(text string) {
		xdotool := exec.Command("env", display, "xdotool", "search", "--onlyvisible", "--name", "#lobby",
			"windowfocus", "type", "--window", "0", text+"\r")
		if out, err := xdotool.CombinedOutput(); err != nil {
			t.e.Fatalf("xdotool: %v: %s", err, out)
		}
	}}
}

func (t terminals) erc() speaker {
	lines := append([]string{
		"(setq native-comp-deferred-compilation nil erc-auto-query 'bury)",
		"(setq erc-accidental-paste-threshold-seconds nil)", // otherwise it refuses fast input as a paste
	}, documentedCommands(t.e, "ERC")...)
	t.open("eve", "emacs", "-Q", "-nw", "-l", t.configure(t.e.dir, "erc.el", append(lines, "(setq erc-join-buffer 'bury)")...))
	eve := t.speaker("eve")
	t.waitFor(eve.screen, "to meet the others")
	eve.say("/join #lobby")
	t.waitFor(t.speaker("ann").screen, "user/eve] has joined")
	harness.Eventually(t.e.T, func() error { // the room stays in the window, also when ERC connects again
		t.tmux("send-keys", "-t", "eve", "M-:", `(switch-to-buffer (get-buffer "#lobby"))`, "Enter")
		return wantText(eve.screen(), "You have joined channel #lobby")
	})
	return eve
}

// eggdrop starts an Eggdrop bot that repeats its direct messages in #lobby. A file serves as its screen.
func (t terminals) eggdrop() speaker {
	dir := t.home()
	conf := t.configure(dir, "egg.conf", `
set mod-path /usr/lib/eggdrop/modules/
set userfile egg.user
set chanfile egg.chan
foreach module {blowfish channels server ctcp irc} {loadmodule $module}
proc show {text} {set f [open screen a]; puts $f $text; close $f}
proc heard {nick host handle room text} {show "<$nick> $text"}
proc say {nick host handle text} {show "<egg> $text"; putserv "PRIVMSG #lobby :[string map {_ \u8a9e} $text]"}
bind pubm - * heard
bind msg - say say
bind evnt - sighup die`, strings.Join(documentedCommands(t.e, "Eggdrop"), "\n"))
	t.openIn(dir, "egg", "EGG_LANGDIR=/usr/share/eggdrop/language", "eggdrop", "-mn", conf)
	t.waitFor(t.speaker("egg").screen, "egg joined #lobby")
	owner := harness.NewClient(t.e.T, t.e.Servers()...).Session()
	return speaker{screen: fileScreen(dir, "screen"), say: func(text string) {
		short := strings.ReplaceAll(text, "語", "_") // fits one IRC line; the bot reverses it
		harness.MustDo(t.e.T, owner, parley.Send{From: "owner", To: "egg", Body: "say " + short})
	}}
}
