package files

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm"
)

func votersOf(servers []raft.Server) []raft.Server {
	return slices.DeleteFunc(slices.Clone(servers), func(s raft.Server) bool { return s.Suffrage != raft.Voter })
}

func majority(voters []raft.Server) int { return len(voters)/2 + 1 }

// Count checks whether a majority of the voters has the same file for an upload, and returns nil if not.
// The leader calls it before it proposes a message with that file. id can be an alias.
//
// It fails if no majority answers, because uploading again would not help then. Otherwise a silent voter
// counts as not having the file: it may never return, and only a new upload gets the file to the others.
func (r *Replicator) Count(ctx context.Context, id parley.FileID) (*fsm.ReplicatedFile, error) {
	servers, index := r.cfg.State.Servers()
	voters := votersOf(servers)
	answers := r.describe(ctx, voters, id)
	same := make(map[parley.File]int) // voters by the metadata that they report
	var without, answered int
	for range voters {
		a := <-answers
		if parley.CodeOf(a.err) != parley.CodeNoQuorum {
			answered++
		}
		if a.err != nil {
			without++
		} else if same[a.value]++; same[a.value] == majority(voters) {
			return &fsm.ReplicatedFile{File: a.value, Configuration: index}, nil
		}
		if answered >= majority(voters) && len(voters)-without < majority(voters) {
			break
		}
	}
	if answered < majority(voters) {
		return nil, parley.Errorf(parley.CodeOverloaded, "only %d of %d voters say whether they have the file, and %d must: retry the message",
			answered, len(voters), majority(voters))
	}
	return nil, nil
}

// describe asks the servers for a file's metadata. The calls ignore the cancellation of ctx, because
// canceling a call closes its connection.
func (r *Replicator) describe(ctx context.Context, servers []raft.Server, id parley.FileID) <-chan answer[parley.File] {
	return askAll(servers, func(s raft.Server) (f parley.File, err error) {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 2*r.cfg.Timeout())
		defer cancel()
		b, err := r.ask(ctx, s, call{Method: callDescribe, File: parley.File{ID: id}}, nil)
		if err == nil {
			err = json.Unmarshal(b, &f)
		}
		return f, err
	})
}

// CheckVoters must be called before a server is promoted to voter or is removed. It returns an error unless
// at least half of the resulting voters have all files, which guarantees that every majority includes such
// a node. The result holds only for the current configuration, so pass prevIndex to Raft with the change.
func (r *Replicator) CheckVoters(ctx context.Context, server raft.ServerID, votes bool) (prevIndex uint64, err error) {
	servers, index := r.cfg.State.Servers()
	referenced := r.cfg.State.Files() // read after the configuration: any later file is on a majority of these voters
	after := slices.DeleteFunc(slices.Clone(servers), func(s raft.Server) bool {
		if s.ID == server {
			return !votes
		}
		return s.Suffrage != raft.Voter
	})
	if len(referenced) == 0 || len(after) == len(votersOf(servers)) {
		return index, nil
	}
	var lacking []string
	enough := func(c *inventory) bool {
		lacking = c.lacking(after)
		return 2*len(lacking) <= len(after)
	}
	if !enough(r.takeInventory(ctx, servers, referenced, enough)) {
		return 0, parley.Errorf(parley.CodeBadRequest, "%d of the %d later voters must have all files, but %s: wait until they have copied them, which 'parley status' shows",
			(len(after)+1)/2, len(after), strings.Join(lacking, ", and ")).WithReason(parley.ReasonFilesNotReplicated)
	}
	return index, nil
}

// inventory records which servers have which files.
type inventory struct {
	servers []raft.Server
	files   []parley.File
	has     map[raft.ServerID][]byte // for each server that has answered, a byte per file: 1 if it has it
	final   bool                     // all servers have answered or failed
}

// takeInventory asks all servers which of the files they have, and stops early once enough returns true.
// It sends the file IDs along, because a lagging node does not know about the newest ones.
func (r *Replicator) takeInventory(ctx context.Context, servers []raft.Server, files []parley.File, enough func(*inventory) bool) *inventory {
	answers := askAll(servers, func(s raft.Server) (has []byte, err error) {
		for some := range slices.Chunk(files, blockSize/len(parley.FileID{})) {
			var ids []byte
			for _, f := range some {
				ids = append(ids, f.ID[:]...)
			}
			ctx, cancel := context.WithTimeout(ctx, r.cfg.Timeout())
			b, err := r.ask(ctx, s, call{Method: callHas}, section(ids))
			cancel()
			if err != nil {
				return nil, err
			}
			has = append(has, b...)
		}
		return has, nil
	})
	c := &inventory{servers: servers, files: files, has: make(map[raft.ServerID][]byte)}
	for range servers {
		if a := <-answers; len(a.value) == len(files) {
			c.has[a.from.ID] = a.value
			if enough(c) {
				return c
			}
		}
	}
	c.final = true
	return c
}

func (r *Replicator) hasLocal(body io.Reader) (has []byte, err error) {
	ids, err := io.ReadAll(io.LimitReader(body, blockSize))
	for len(ids) > 0 {
		var id parley.FileID
		n := copy(id[:], ids)
		ids = ids[n:]
		has = append(has, 0)
		if r.store.has(id) {
			has[len(has)-1] = 1
		}
	}
	return has, err
}

// holder returns a server that has the i-th file.
func (c *inventory) holder(i int) (raft.Server, bool) {
	for _, s := range c.servers {
		if has := c.has[s.ID]; has != nil && has[i] == 1 {
			return s, true
		}
	}
	return raft.Server{}, false
}

// lost reports whether no server has the i-th file, although a majority of the voters has answered. That
// happens after a restore from a backup without the file.
func (c *inventory) lost(i int) bool {
	if _, found := c.holder(i); found || !c.final {
		return false
	}
	voters := votersOf(c.servers)
	need := majority(voters)
	return len(slices.DeleteFunc(voters, func(s raft.Server) bool { return c.has[s.ID] == nil })) >= need
}

// lacking returns a description of each of the servers that lacks files or has not answered. Lost files
// are ignored, or the voters could never change again.
func (c *inventory) lacking(servers []raft.Server) (texts []string) {
	for _, s := range servers {
		var lacks Amount
		for i, has := range c.has[s.ID] {
			if has == 0 && !c.lost(i) {
				lacks.add(c.files[i])
			}
		}
		if c.has[s.ID] == nil {
			texts = append(texts, fmt.Sprintf("%s does not answer", s.Address))
		} else if lacks.Files > 0 {
			texts = append(texts, fmt.Sprintf("%s lacks %v", s.Address, lacks))
		}
	}
	return texts
}
