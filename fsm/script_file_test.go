package fsm

import (
	"fmt"
	"strings"

	"github.com/parley-chat/parley/api/parley"
)

// file executes the script line "file NUMBER SIZE OWNER FROM TO [KEY=VALUE...]", which sends a
// message with a file that was uploaded just now.
func (s *script) file(r parley.Request, w []string) string {
	f := ReplicatedFile{File: parley.File{
		ID:    parley.NewFileID(s.l.now),
		Name:  "a.png",
		Type:  "image/png",
		Size:  int64(s.num(w[2])),
		Owner: parley.Incarnation(s.pos(w[3])),
	}}
	copy(f.ID[6:], fmt.Sprintf("%10s", w[1]))
	values := map[string]string{parley.AttrFile: f.ID.String()}
	for _, pair := range w[6:] {
		key, value, _ := strings.Cut(pair, "=")
		values[key] = value
	}
	r.Command = parley.Send{From: w[4], To: w[5], Attributes: parley.MakeAttributes(values)}
	counted := &f
	if values[parley.AttrFile] != f.ID.String() {
		counted = nil
	}
	var b Batch
	if answer, answered := b.AddWithFile(r, counted); answered {
		return "without the log: " + s.result(answer)
	}
	return s.apply(&b)
}

// download executes the script line "download BY CONVERSATION MESSAGE".
func (s *script) download(w []string) string {
	f, err := s.f.FileOf(parley.Download{By: w[1], Of: w[2], Message: parley.MessageID(s.pos(w[3]))})
	return fmt.Sprintf("%v size=%d, of %d files %+v", parley.CodeOf(err), f.Size, len(s.f.Files()), s.f.st.files.used)
}
