package files

import (
	"context"
	"io"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/api/parley"
)

var (
	errNotHere = parley.Errorf(parley.CodeNoSuchFile, "this node does not have the file")
	errLost    = parley.Errorf(parley.CodeFileLost, "this file was not in the backup from which the cluster was restored, or all its copies are damaged")
)

// Download implements [parley.Files]. If this node lacks the file, it reads it from another node.
func (r *Replicator) Download(ctx context.Context, d parley.Download) (parley.File, io.ReaderAt, error) {
	f, err := r.cfg.State.FileOf(d)
	if err != nil {
		return f, nil, err
	}
	return r.open(ctx, f.ID, blockSize)
}

// open returns a file's metadata and a reader that fetches step bytes at a time. Each read tries the
// local disk first, and then fails over between the other nodes that have the file.
func (r *Replicator) open(ctx context.Context, id parley.FileID, step int64) (parley.File, *io.SectionReader, error) {
	servers, _ := r.cfg.State.Servers()
	f, err := r.describeLocal(id)
	var from raft.Server
	if err != nil {
		if f, from, err = r.locate(ctx, servers, id); err != nil {
			return f, nil, err
		}
	}
	return f, newReader(f, step, func(f parley.File, b []byte, at int64) (got []byte, err error) {
		if got, err = r.readLocal(f, b, at); err == nil {
			return got, nil
		}
		for others := slices.Clone(servers); ; from = (raft.Server{}) {
			if from.ID == "" {
				if _, from, err = r.locate(ctx, others, id); err != nil {
					return nil, err
				}
			}
			c := call{Method: callRead, File: f, At: at, Bytes: min(int64(len(b)), f.Bytes()-at)}
			if got, err = r.ask(ctx, from, c, nil); err == nil && int64(len(got)) == c.Bytes {
				return b[:copy(b, got)], nil
			}
			others = slices.DeleteFunc(others, func(s raft.Server) bool { return s == from })
		}
	}), nil
}

// locate asks the servers for a file, and returns the first that has it. The error is errLost if a
// majority of the voters says that it does not have the file.
func (r *Replicator) locate(ctx context.Context, servers []raft.Server, id parley.FileID) (parley.File, raft.Server, error) {
	answers, without := r.describe(ctx, servers, id), 0
	for range servers {
		switch a := <-answers; {
		case a.err == nil:
			return a.value, a.from, nil
		case parley.CodeOf(a.err) == errNotHere.Code && a.from.Suffrage == raft.Voter:
			without++
		}
	}
	if all, _ := r.cfg.State.Servers(); without >= majority(votersOf(all)) {
		return parley.File{}, raft.Server{}, errLost
	}
	return parley.File{}, raft.Server{}, parley.Errorf(parley.CodeNoQuorum, "no node that has the file answers: try again")
}

func (r *Replicator) describeLocal(id parley.FileID) (parley.File, error) {
	f, ok := r.store.find(id)
	if !ok {
		return f, errNotHere
	}
	found, err := r.store.describe(f)
	return found, r.checkDamage(f, err)
}

func (r *Replicator) readLocal(f parley.File, b []byte, at int64) ([]byte, error) {
	if !r.store.has(f.ID) {
		return nil, errNotHere
	}
	b, err := r.store.read(f, b, at)
	return b, r.checkDamage(f, err)
}

// checkDamage inspects the error from reading a local file. If the file is damaged, it is quarantined,
// so that Reconcile fetches a new copy, and the error becomes errNotHere.
func (r *Replicator) checkDamage(f parley.File, err error) error {
	if !r.store.quarantine(f, err) {
		return err
	}
	r.cfg.Logger.Error("a file is damaged, copying it from another node: check the disk", "error", err)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.health.Damaged++
	r.nextDue = time.Time{}
	return errNotHere
}
