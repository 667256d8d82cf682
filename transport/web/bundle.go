package web

import (
	"bytes"
	"fmt"
	"path"
	"regexp"
	"strings"
)

// These are the only forms of import and export that the web client may use. Any other one stays in the bundle, where
// it is a syntax error.
var (
	importStatement = regexp.MustCompile(`(?m)^import \{[\w$,\s]+\} from '(.+)';$`)
	exportStatement = regexp.MustCompile(`(?m)^export ((?:const|class|function|async function) ([\w$]+))`)
)

// bundle joins a module and all that it imports into one module, which exports what any of them exports. One file
// compresses much better than forty, and needs one request.
//
// Each module becomes a function, so its other names stay private, and its exports become constants of the bundle.
// No import has to be rewritten, but no two modules can export the same name, and imports cannot form a cycle.
// An export also hides a global of the same name from all modules.
//
// A comment names each module, and its lines follow with their numbers unchanged.
func bundle(sources map[string][]byte, entry string) []byte {
	var out bytes.Buffer
	added := make(map[string]bool)
	var add func(name string)
	add = func(name string) {
		if added[name] {
			return
		}
		added[name] = true
		source := sources[name]
		for _, match := range importStatement.FindAllSubmatch(source, -1) {
			add(path.Join(path.Dir(name), string(match[1])))
		}
		var exports []string
		for _, match := range exportStatement.FindAllSubmatch(source, -1) {
			exports = append(exports, string(match[2]))
		}
		source = importStatement.ReplaceAllFunc(source, onlyNewlines)
		source = exportStatement.ReplaceAll(source, []byte("$1"))
		fmt.Fprintf(&out, "export const {%[1]s} = (() => { // %[2]s\n%[3]sreturn {%[1]s};\n})();\n",
			strings.Join(exports, ", "), name, minifyScript(source))
	}
	add(entry)
	return out.Bytes()
}
