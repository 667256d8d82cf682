package files

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/progress"
)

// call is the JSON header of an RPC between nodes, which a body of raw bytes may follow. The response
// is a two-byte parley.Code, followed by the result, or by the error's reason, a space and its text.
type call struct {
	Method string        `json:"method"`
	Server raft.ServerID `json:"server"` // the intended server; a node that has lost its data keeps its name, but not its ID
	File   parley.File   `json:"file,omitzero"`
	Alias  parley.FileID `json:"alias,omitzero"` // of the upload

	At      int64  `json:"at,omitempty"`
	Bytes   int64  `json:"bytes,omitempty"`
	Address string `json:"address,omitempty"` // of the client that uploads
}

const (
	callPut      = "put"      // stores a part of an upload, in the on-disk format; the last part has the hash
	callDrop     = "drop"     // deletes the parts of a failed upload
	callDescribe = "describe" // returns the parley.File with this ID or alias
	callHas      = "has"      // takes file IDs, and returns a byte for each: 1 if the node has it
	callRead     = "read"     // returns blocks of a file
)

// stallTimeout is how long a call may make no progress. The other node's disk must answer in that time.
const stallTimeout = 10 * time.Second

// Handle answers the call of another node.
func (r *Replicator) Handle(head []byte, body io.Reader) []byte {
	var c call
	var answer []byte
	err := json.Unmarshal(head, &c)
	if err == nil {
		answer, err = r.handle(c, body)
	}
	if e, ok := errors.AsType[*parley.Error](err); ok {
		answer = fmt.Appendf(nil, "%s %s", parley.ReasonOf(err), e.Detail)
	} else if err != nil {
		answer = fmt.Appendf(nil, "%s %v", parley.ReasonOf(err), err)
	}
	return append(binary.BigEndian.AppendUint16(nil, uint16(parley.CodeOf(err))), answer...)
}

func (r *Replicator) handle(c call, body io.Reader) ([]byte, error) {
	if c.Server != r.cfg.Server {
		return nil, parley.Errorf(parley.CodeInterrupted, "the call is for server %s, but this is server %s", c.Server, r.cfg.Server)
	}
	switch c.Method {
	case callPut:
		return nil, r.put(c, body)
	case callDrop:
		r.drop(c.File.ID)
		return nil, nil
	case callDescribe:
		f, err := r.describeLocal(r.pending.resolve(c.File.ID))
		if err != nil {
			return nil, err
		}
		return json.Marshal(f)
	case callHas:
		return r.hasLocal(body)
	case callRead:
		return r.readLocal(c.File, make([]byte, max(0, min(c.Bytes, partSize))), c.At)
	}
	return nil, parley.Errorf(parley.CodeUnsupported, "call %q", c.Method)
}

// ask makes a call to a server, which may be this one. body may be nil.
func (r *Replicator) ask(ctx context.Context, to raft.Server, c call, body *io.SectionReader) ([]byte, error) {
	if body == nil {
		body = section(nil)
	}
	c.Server = to.ID
	if to.ID == r.cfg.Server {
		return r.handle(c, body)
	}
	head, err := json.Marshal(c)
	if err != nil {
		return nil, err
	}
	ctx, cancel := progress.WithTimeout(ctx, stallTimeout)
	defer cancel()
	answer, err := r.cfg.Call(ctx, string(to.Address), head, body)
	if err != nil || len(answer) < 2 {
		return nil, parley.Errorf(parley.CodeNoQuorum, "%s does not answer", to.Address)
	}
	if code := parley.Code(binary.BigEndian.Uint16(answer)); code != parley.CodeOK {
		reason, text, _ := bytes.Cut(answer[2:], []byte(" "))
		return nil, parley.Errorf(code, "%s: %s", to.Address, text).WithReason(parley.Reason(reason))
	}
	return answer[2:], nil
}

func section(b []byte) *io.SectionReader {
	return io.NewSectionReader(bytes.NewReader(b), 0, int64(len(b)))
}

// answer is one server's response to a call.
type answer[T any] struct {
	from  raft.Server
	value T
	err   error
}

// askAll calls the servers concurrently. The channel gets one answer for each. It is buffered, so the
// caller may stop reading early.
func askAll[T any](servers []raft.Server, ask func(raft.Server) (T, error)) <-chan answer[T] {
	answers := make(chan answer[T], len(servers))
	for _, s := range servers {
		go func() {
			value, err := ask(s)
			answers <- answer[T]{s, value, err}
		}()
	}
	return answers
}
