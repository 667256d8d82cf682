package fsm

import (
	"strconv"

	"github.com/parley-chat/parley/api/parley"
)

// admitFile refuses a message whose attached file is not a usable upload of its sender, or exceeds
// a file quota. A message without a file passes.
func (st *state) admitFile(send *sendCmd) reply {
	f := send.file
	if f == nil {
		return reply{}
	}
	sender := st.directory.get(send.sender())
	switch {
	case sender == nil || sender.incarnation != f.Owner:
		// Answer as for an unknown file, so as not to reveal that another user's upload exists.
		return refusedUploadAgain
	case f.Configuration != st.confIndex:
		// Raft's configuration has changed, so the nodes with the file may no longer be a majority.
		return refusedUploadAgain
	case !st.mayAttach(f.ID):
		// Nodes may already have deleted an upload that has expired or is revoked.
		return refusedUploadAgain
	case st.files.byID[f.ID] != nil:
		// The file is already attached to another message, so its bytes are not charged again.
		return st.checkFileQuotas(&send.as, parley.File{Owner: f.Owner})
	}
	return st.checkFileQuotas(&send.as, f.File)
}

var refusedUploadAgain = reply{code: parley.CodeUploadAgain, reason: reasonUploadAgain}

// checkFile refuses a message that refers to a file if its kind cannot have one, or if the leader
// has not found the upload on a majority of the voters. In that case, f is nil.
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

// addFileAttributes adds the attributes that describe a file, such as its name and size, to a set of
// changes, and returns that set. If f is nil, it adds empty values, which remove those attributes.
func addFileAttributes(changes map[string]string, f *ReplicatedFile) map[string]string {
	var id, hash, name, mediaType, size, preview string
	if f != nil {
		id = f.ID.String()
		hash = f.Hash.String()
		name = f.Name
		mediaType = f.Type
		size = strconv.FormatInt(f.Size, 10)
		if f.Preview > 0 {
			preview = strconv.FormatInt(f.Preview, 10)
		}
	}
	changes[parley.AttrFile] = id
	changes[parley.AttrFileHash] = hash
	changes[parley.AttrFileName] = name
	changes[parley.AttrFileType] = mediaType
	changes[parley.AttrFileSize] = size
	changes[parley.AttrFilePreview] = preview
	return changes
}
