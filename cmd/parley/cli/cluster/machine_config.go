package cluster

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"strings"
	"syscall"

	"github.com/BurntSushi/toml"

	"github.com/parley-chat/parley/cmd/parley/cli"
)

const configHeader = `# The settings of this machine's node, and of the commands that you run here. You can add more:
# see 'parley serve --help'. Then run 'systemctl restart parley'.
`

// configFile edits single lines of a config file, so that the operator's settings and comments stay.
type configFile struct {
	path   string
	exists bool
	saved  string         // the text on disk
	text   string         // with the changes
	values map[string]any // text, parsed
	err    error          // the first change that has failed
}

// readConfigFile reads a config file, which need not exist.
func readConfigFile(path string) (*configFile, error) {
	b, err := os.ReadFile(path)
	c := &configFile{path: path, exists: err == nil, saved: string(b), text: string(b), values: map[string]any{}}
	if errors.Is(err, fs.ErrNotExist) {
		c.text = configHeader
		return c, nil
	}
	if err == nil {
		err = toml.Unmarshal(b, &c.values)
	}
	return c, err
}

// get returns the value of a key for 'parley serve', or nil.
func (c *configFile) get(key string) any {
	if serve, _ := c.values["serve"].(map[string]any); serve[key] != nil {
		return serve[key]
	}
	return c.values[key]
}

// setDefault sets a top-level key unless the file has it.
func (c *configFile) setDefault(key string, value any) {
	if c.values[key] == nil {
		c.edit(key, value)
	}
}

// set gives a key this value for 'parley serve'.
func (c *configFile) set(key string, value any) {
	line, parsed := formatSetting(key, value)
	if reflect.DeepEqual(c.get(key), parsed) {
		return
	}
	c.edit(key, value)
	if !reflect.DeepEqual(c.get(key), parsed) { // the table [serve] overrides it
		c.refuse(line)
	}
}

var firstTable = regexp.MustCompile(`(?m)^[ \t]*\[`)

// edit replaces the line of a top-level key, or adds one before the first table. That is right for all
// but unusual TOML, such as a value on several lines, so it parses the result to be sure.
func (c *configFile) edit(key string, value any) {
	line, parsed := formatSetting(key, value)
	top, tables := c.text, ""
	if at := firstTable.FindStringIndex(c.text); at != nil {
		top, tables = c.text[:at[0]], c.text[at[0]:]
	}
	if at := regexp.MustCompile(`(?m)^[ \t]*` + regexp.QuoteMeta(key) + `[ \t]*=.*`).FindStringIndex(top); at != nil {
		top = top[:at[0]] + line + top[at[1]:]
	} else if top == "" || strings.HasSuffix(top, "\n") {
		top += line + "\n"
	} else {
		top += "\n" + line + "\n"
	}
	want := maps.Clone(c.values)
	want[key] = parsed
	var got map[string]any
	if toml.Unmarshal([]byte(top+tables), &got) != nil || !reflect.DeepEqual(got, want) {
		c.refuse(line)
		return
	}
	c.text, c.values = top+tables, got
}

func (c *configFile) refuse(line string) {
	if c.err == nil {
		c.err = fmt.Errorf("cannot change %s without harm to your own lines: set %s there, and run this command again", c.path, line)
	}
}

// formatSetting returns a line of TOML without its newline, and the value as a parser returns it.
func formatSetting(key string, value any) (line string, parsed any) {
	b, _ := toml.Marshal(map[string]any{key: value}) // strings, lists of them and booleans cannot fail
	var file map[string]any
	_ = toml.Unmarshal(b, &file)
	return strings.TrimSpace(string(b)), file[key]
}

// save writes the changes atomically, and reports whether there were any. A new file is readable for
// everybody, because all commands read it, and it has no secret. An existing one keeps its mode and owner.
func (c *configFile) save() (changed bool, err error) {
	if c.err != nil || c.text == c.saved {
		return false, c.err
	}
	if err := makeConfigDir(filepath.Dir(c.path)); err != nil {
		return false, err
	}
	path := c.path
	if target, err := filepath.EvalSymlinks(path); err == nil {
		path = target
	}
	err = cli.WriteFileAtomic(path, func(w io.Writer) error {
		if err := copyPermissions(w.(*os.File), path); err != nil {
			return err
		}
		_, err := io.WriteString(w, c.text)
		return err
	})
	if err != nil {
		return false, fmt.Errorf("cannot write %s: %w", c.path, err)
	}
	c.saved, c.exists = c.text, true
	return true, nil
}

// makeConfigDir creates a missing directory so that everybody can read it, whatever the umask.
func makeConfigDir(dir string) error {
	err := os.Mkdir(dir, 0o755)
	if errors.Is(err, fs.ErrExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return os.Chmod(dir, 0o755)
}

// copyPermissions gives f the mode and the owner of the file at path, or the mode 0644 if there is none.
func copyPermissions(f *os.File, path string) error {
	old, err := os.Stat(path)
	if err != nil {
		return f.Chmod(0o644)
	}
	owner := old.Sys().(*syscall.Stat_t)
	return errors.Join(f.Chown(int(owner.Uid), int(owner.Gid)), f.Chmod(old.Mode().Perm()))
}
