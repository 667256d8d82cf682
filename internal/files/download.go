package files

import (
	"context"
	"io"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley"
)

var (
	errNotHere = parley.Errorf(parley.CodeNoSuchFile, "this node does not have the file")
	errLost    = parley.Errorf(parley.CodeFileLost, "this file was not in the backup from which the cluster was restored, or all its copies are damaged")
)

// Download implements [parley.Files]. What this node lacks comes from the others.
func (k *Replicator) Download(ctx context.Context, d parley.Download) (parley.File, io.ReaderAt, error) {
	f, err := k.cfg.State.FileOf(d)
	if err != nil {
		return f, nil, err
	}
	return k.open(ctx, f.ID, blockSize)
}

// open returns a reader that reads so many bytes at once.
func (k *Replicator) open(ctx context.Context, id parley.FileID, step int64) (parley.File, *io.SectionReader, error) {
	servers, _ := k.cfg.State.Servers()
	f, err := k.describeHere(id)
	var from raft.Server
	if err != nil {
		if f, from, err = k.locate(ctx, servers, id); err != nil {
			return f, nil, err
		}
	}
	return f, newReader(f, step, func(f parley.File, b []byte, at int64) (got []byte, err error) {
		if got, err = k.readHere(f, b, at); err == nil {
			return got, nil
		}
		for others := slices.Clone(servers); ; from = (raft.Server{}) {
			if from.ID == "" {
				if _, from, err = k.locate(ctx, others, id); err != nil {
					return nil, err
				}
			}
			c := call{Method: callRead, File: f, At: at, Bytes: min(int64(len(b)), f.Bytes()-at)}
			if got, err = k.ask(ctx, from, c, nil); err == nil && int64(len(got)) == c.Bytes {
				return b[:copy(b, got)], nil
			}
			others = slices.DeleteFunc(others, func(s raft.Server) bool { return s == from })
		}
	}), nil
}

// locate returns the first of these servers that says that it has a file.
func (k *Replicator) locate(ctx context.Context, servers []raft.Server, id parley.FileID) (parley.File, raft.Server, error) {
	answers, without := k.describe(ctx, servers, id), 0
	for range servers {
		switch a := <-answers; {
		case a.err == nil:
			return a.value, a.from, nil
		case parley.CodeOf(a.err) == errNotHere.Code && a.from.Suffrage == raft.Voter:
			without++
		}
	}
	if all, _ := k.cfg.State.Servers(); without >= majority(votersOf(all)) {
		return parley.File{}, raft.Server{}, errLost
	}
	return parley.File{}, raft.Server{}, parley.Errorf(parley.CodeNoQuorum, "no node that has the file answers: try again")
}

func (k *Replicator) describeHere(id parley.FileID) (parley.File, error) {
	f, ok := k.store.find(id)
	if !ok {
		return f, errNotHere
	}
	found, err := k.store.describe(f)
	return found, k.checkDamage(f, err)
}

func (k *Replicator) readHere(f parley.File, b []byte, at int64) ([]byte, error) {
	if !k.store.has(f.ID) {
		return nil, errNotHere
	}
	b, err := k.store.read(f, b, at)
	return b, k.checkDamage(f, err)
}

// checkDamage is called with the error of reading a file. Tend copies a damaged file again.
func (k *Replicator) checkDamage(f parley.File, err error) error {
	if !k.store.setAside(f, err) {
		return err
	}
	k.cfg.Logger.Error("a file is damaged, copying it from another node: check the disk", "error", err)
	k.mu.Lock()
	defer k.mu.Unlock()
	k.health.Damaged++
	k.nextDue = time.Time{}
	return errNotHere
}
