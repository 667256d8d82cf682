package fsm

import "testing"

// TestEditsMoveLittleOfTheIndex checks that an edit is refused if it would shift too much of the
// sorted edit index. Otherwise an attacker could edit a room's messages from newest to oldest, and
// slow down every start of a node, which rebuilds the index.
func TestEditsMoveLittleOfTheIndex(t *testing.T) {
	s := newScript(t)
	s.line("create ann")
	s.line("room ann #ops open 0")
	st := s.f.st
	box := st.directory.get("#ops")
	for i := range uint64(maxLaterEdits) {
		st.editIndexes.add(position(maxLaterEdits+2+i, 0), &messageHeader{box: box.incarnation, editOf: position(2+i, 0)}, 1)
	}
	for index, want := range map[uint64]reason{1: refusedTooOldToEdit.reason, 2: 0} {
		if rep := st.checkEditQuotas(&sendCmd{to: "#ops", editOf: position(index, 0)}, box); rep.reason != want {
			t.Errorf("edit of message %d: %+v", index, rep)
		}
	}
}
