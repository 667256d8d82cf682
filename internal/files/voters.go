package files

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/fsm"
)

func votersOf(servers []raft.Server) []raft.Server {
	return slices.DeleteFunc(slices.Clone(servers), func(s raft.Server) bool { return s.Suffrage != raft.Voter })
}

func majority(voters []raft.Server) int { return len(voters)/2 + 1 }

// Count asks the voters for an upload. It returns nil unless a majority has the same file. The leader calls
// it before a message with the file goes into the log.
//
// It fails if no majority answers, because a new upload would not help then. Otherwise, a silent voter counts
// as one without the file. That voter may never return, and only a new upload gives the file to the others.
func (k *Replicator) Count(ctx context.Context, id parley.FileID) (*fsm.ReplicatedFile, error) {
	servers, index := k.cfg.State.Servers()
	voters := votersOf(servers)
	answers := k.describe(ctx, voters, id)
	same, without, answered := make(map[parley.File]int), 0, 0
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

// describe asks servers for a file. The calls outlast ctx, because a canceled call costs its connection.
func (k *Replicator) describe(ctx context.Context, servers []raft.Server, id parley.FileID) <-chan answer[parley.File] {
	return askAll(servers, func(s raft.Server) (f parley.File, err error) {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 2*k.cfg.Timeout)
		defer cancel()
		b, err := k.ask(ctx, s, call{Method: callDescribe, File: parley.File{ID: id}}, nil)
		if err == nil {
			err = json.Unmarshal(b, &f)
		}
		return f, err
	})
}

// CheckVoters is called before a server gets a vote, or is removed. It returns an error unless half of the
// later voters lack no file. Then every majority has a node with all files. The result holds only for one
// configuration, so Raft must get prevIndex with the change.
func (k *Replicator) CheckVoters(ctx context.Context, server raft.ServerID, votes bool) (prevIndex uint64, err error) {
	servers, index := k.cfg.State.Servers()
	named := k.cfg.State.Files() // afterwards: a majority of these voters has the files of all later messages
	after := slices.DeleteFunc(slices.Clone(servers), func(s raft.Server) bool {
		if s.ID == server {
			return !votes
		}
		return s.Suffrage != raft.Voter
	})
	if len(named) == 0 || len(after) == len(votersOf(servers)) {
		return index, nil
	}
	var lacking []string
	enough := func(c *census) bool {
		lacking = c.lacking(after)
		return 2*len(lacking) <= len(after)
	}
	if !enough(k.takeCensus(ctx, servers, named, enough)) {
		return 0, parley.Errorf(parley.CodeBadRequest, "%d of the %d later voters must have all files, but %s: wait until they have copied them, which 'parley status' shows",
			(len(after)+1)/2, len(after), strings.Join(lacking, ", and "))
	}
	return index, nil
}

// census says which servers have which files.
type census struct {
	servers []raft.Server
	files   []parley.File
	has     map[raft.ServerID][]byte // 1 for each of the files that it has; only of servers that have answered
	over    bool                     // no more answers come
}

// takeCensus asks all servers, until their answers are enough. It names the files, because a node that
// lags does not know them.
func (k *Replicator) takeCensus(ctx context.Context, servers []raft.Server, files []parley.File, enough func(*census) bool) *census {
	answers := askAll(servers, func(s raft.Server) (has []byte, err error) {
		for some := range slices.Chunk(files, blockSize/len(parley.FileID{})) {
			var ids []byte
			for _, f := range some {
				ids = append(ids, f.ID[:]...)
			}
			ctx, cancel := context.WithTimeout(ctx, k.cfg.Timeout)
			b, err := k.ask(ctx, s, call{Method: callHas}, section(ids))
			if cancel(); err != nil {
				return nil, err
			}
			has = append(has, b...)
		}
		return has, nil
	})
	c := &census{servers: servers, files: files, has: make(map[raft.ServerID][]byte)}
	for range servers {
		if a := <-answers; len(a.value) == len(files) {
			if c.has[a.from.ID] = a.value; enough(c) {
				return c
			}
		}
	}
	c.over = true
	return c
}

func (k *Replicator) hasHere(body io.Reader) (has []byte, err error) {
	ids, err := io.ReadAll(io.LimitReader(body, blockSize))
	for id := (parley.FileID{}); len(ids) > 0; {
		ids, has = ids[copy(id[:], ids):], append(has, 0)
		if k.store.has(id) {
			has[len(has)-1] = 1
		}
	}
	return has, err
}

// holder returns a server that has the i-th file.
func (c *census) holder(i int) (raft.Server, bool) {
	for _, s := range c.servers {
		if has := c.has[s.ID]; has != nil && has[i] == 1 {
			return s, true
		}
	}
	return raft.Server{}, false
}

// lost returns whether a majority of the voters has answered, and nobody has the i-th file. That happens
// after a restore from a backup without the file.
func (c *census) lost(i int) bool {
	if _, found := c.holder(i); found || !c.over {
		return false
	}
	voters := votersOf(c.servers)
	need := majority(voters)
	return len(slices.DeleteFunc(voters, func(s raft.Server) bool { return c.has[s.ID] == nil })) >= need
}

// lacking has a text for each of these servers that may lack a file. Lost files do not count. Otherwise
// the voters could never change again.
func (c *census) lacking(servers []raft.Server) (texts []string) {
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
