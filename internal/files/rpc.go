package files

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"io"
	"time"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley"
)

// call is what a node asks another one, as JSON. Bytes can follow it. The answer is a parley.Code of
// two bytes, and then the result or the text of the error.
type call struct {
	Method string        `json:"method"`
	Server raft.ServerID `json:"server"` // who is meant: a node that has lost its data has the same name
	File   parley.File   `json:"file,omitzero"`

	At      int64  `json:"at,omitempty"`
	Bytes   int64  `json:"bytes,omitempty"`
	Address string `json:"address,omitempty"` // of the client that uploads
}

const (
	callPut      = "put"      // a part of an upload, as it is stored; the last one has the hash
	callDrop     = "drop"     // an upload has failed
	callDescribe = "describe" // → parley.File
	callHas      = "has"      // IDs → a byte for each
	callRead     = "read"     // → blocks
)

// diskTimeout is the maximum time of a call that reads or writes a part.
const diskTimeout = 10 * time.Second

// Handle answers the call of another node.
func (k *Replicator) Handle(head []byte, body io.Reader) []byte {
	var c call
	var answer []byte
	err := json.Unmarshal(head, &c)
	if err == nil {
		answer, err = k.handle(c, body)
	}
	if e, ok := errors.AsType[*parley.Error](err); ok {
		answer = []byte(e.Detail)
	} else if err != nil {
		answer = []byte(err.Error())
	}
	return append(binary.BigEndian.AppendUint16(nil, uint16(parley.CodeOf(err))), answer...)
}

func (k *Replicator) handle(c call, body io.Reader) ([]byte, error) {
	if c.Server != k.cfg.Server {
		return nil, parley.Errorf(parley.CodeInterrupted, "the call is for server %s, but this is server %s", c.Server, k.cfg.Server)
	}
	switch c.Method {
	case callPut:
		return nil, k.put(c, body)
	case callDrop:
		k.drop(c.File.ID)
		return nil, nil
	case callDescribe:
		f, err := k.describeHere(c.File.ID)
		if err != nil {
			return nil, err
		}
		return json.Marshal(f)
	case callHas:
		return k.hasHere(body)
	case callRead:
		return k.readHere(c.File, make([]byte, max(0, min(c.Bytes, partSize))), c.At)
	}
	return nil, parley.Errorf(parley.CodeUnsupported, "call %q", c.Method)
}

// ask makes a call to a server, which may be this one. body may be nil.
func (k *Replicator) ask(ctx context.Context, to raft.Server, c call, body *io.SectionReader) ([]byte, error) {
	if body == nil {
		body = section(nil)
	}
	if c.Server = to.ID; to.ID == k.cfg.Server {
		return k.handle(c, body)
	}
	head, err := json.Marshal(c)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, diskTimeout)
	defer cancel()
	answer, err := k.cfg.Call(ctx, string(to.Address), head, body)
	if err != nil || len(answer) < 2 {
		return nil, parley.Errorf(parley.CodeNoQuorum, "%s does not answer", to.Address)
	}
	if code := parley.Code(binary.BigEndian.Uint16(answer)); code != parley.CodeOK {
		return nil, parley.Errorf(code, "%s: %s", to.Address, answer[2:])
	}
	return answer[2:], nil
}

func section(b []byte) *io.SectionReader {
	return io.NewSectionReader(bytes.NewReader(b), 0, int64(len(b)))
}

// answer is what a server has said.
type answer[T any] struct {
	from  raft.Server
	value T
	err   error
}

// askAll asks servers at the same time. The channel gets one answer for each, and nobody must read it.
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
