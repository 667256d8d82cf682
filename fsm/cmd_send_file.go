package fsm

import (
	"strconv"

	"github.com/parley-chat/parley"
)

// admitFile returns why a message cannot name its file.
func (st *state) admitFile(send *sendCmd) reply {
	f, sender := send.file, st.directory.get(send.sender())
	switch {
	case sender == nil || sender.incarnation != f.Owner, // the same answer as for an ID that was guessed
		f.Configuration != st.confIndex, // those who have the file may no longer be a majority
		f.ID.Expired(timeOf(st.now)):    // nodes may have deleted it
		return refusedUploadAgain
	case st.files.byID[f.ID] != nil:
		return st.checkFileQuotas(&send.as, parley.File{Owner: f.Owner})
	}
	return st.checkFileQuotas(&send.as, f.File)
}

var refusedUploadAgain = reply{code: parley.CodeUploadAgain, reason: reasonUploadAgain}

// checkFile refuses a message that names a file which it cannot have, or which the leader has not found.
func checkFile(a parley.Attributes, f *ReplicatedFile) reply {
	switch kind := a.Kind(); {
	case a.Get(parley.AttrFile) == "":
	case kind != "" && kind != parley.KindNotice && kind != parley.KindAction:
		return reply{code: parley.CodeBadText, reason: reasonFileKind}
	case f == nil:
		return refusedUploadAgain
	}
	return reply{}
}

// addFileAttributes adds the attributes of a file to changes. Without a file, the changes remove them.
func addFileAttributes(changes map[string]string, f *ReplicatedFile) map[string]string {
	var id, hash, name, kind, size, preview string
	if f != nil {
		id, hash, name, kind, size = f.ID.String(), f.Hash.String(), f.Name, f.Type, strconv.FormatInt(f.Size, 10)
		if f.Preview > 0 {
			preview = strconv.FormatInt(f.Preview, 10)
		}
	}
	changes[parley.AttrFile], changes[parley.AttrFileHash], changes[parley.AttrFileName] = id, hash, name
	changes[parley.AttrFileType], changes[parley.AttrFileSize], changes[parley.AttrFilePreview] = kind, size, preview
	return changes
}
