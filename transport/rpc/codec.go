package rpc

import (
	"fmt"

	"google.golang.org/grpc/encoding"
	_ "google.golang.org/grpc/encoding/proto" // the codec that this one is built upon
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// codec wraps gRPC's protobuf codec and accepts strings that are not valid UTF-8, so that the
// service can refuse them with a reason. gRPC alone would return an internal error.
type codec struct{ encoding.CodecV2 }

func newCodec() encoding.CodecV2 { return codec{encoding.GetCodecV2("proto")} }

// Marshal encodes into a buffer of exactly the needed size. gRPC's own codec takes a pooled buffer of
// 1 MiB for anything above 32 KiB, and holds it until the client has read the response.
func (c codec) Marshal(v any) (mem.BufferSlice, error) {
	if a, ok := v.(*trackedResponse); ok {
		return a.marshal()
	}
	m, ok := v.(proto.Message)
	if !ok {
		return c.CodecV2.Marshal(v)
	}
	b, err := proto.Marshal(m)
	return mem.BufferSlice{mem.SliceBuffer(b)}, err
}

// Unmarshal accepts texts that are not valid UTF-8.
func (c codec) Unmarshal(data mem.BufferSlice, v any) error {
	err := c.CodecV2.Unmarshal(data, v)
	m, ok := v.(proto.Message)
	if err == nil || !ok {
		return err
	}
	proto.Reset(m)
	if decodeLax(data.Materialize(), m.ProtoReflect(), maxDepth) != nil {
		return err
	}
	return nil
}

// maxDepth limits the nesting of protobuf messages in a request.
const maxDepth = 8

// decodeLax decodes a protobuf message without checking that its strings are valid UTF-8.
func decodeLax(b []byte, m protoreflect.Message, depth int) error {
	if depth == 0 {
		return fmt.Errorf("message is nested deeper than %d levels", maxDepth)
	}
	for len(b) > 0 {
		num, typ, tag := protowire.ConsumeTag(b)
		if tag < 0 {
			return protowire.ParseError(tag)
		}
		n := protowire.ConsumeFieldValue(num, typ, b[tag:])
		if n < 0 {
			return protowire.ParseError(n)
		}
		if err := decodeLaxField(b[:tag+n], b[tag:tag+n], m, num, typ, depth); err != nil {
			return err
		}
		b = b[tag+n:]
	}
	return nil
}

// decodeLaxField decodes one field. value is the field without its tag.
func decodeLaxField(field, value []byte, m protoreflect.Message, num protowire.Number, typ protowire.Type, depth int) error {
	fd := m.Descriptor().Fields().ByNumber(num)
	if fd != nil && typ == protowire.BytesType && fd.Cardinality() != protoreflect.Repeated {
		inner, _ := protowire.ConsumeBytes(value)
		switch fd.Kind() {
		case protoreflect.StringKind:
			m.Set(fd, protoreflect.ValueOfString(string(inner)))
			return nil
		case protoreflect.MessageKind:
			return decodeLax(inner, m.Mutable(fd).Message(), depth-1)
		}
	}
	return proto.UnmarshalOptions{Merge: true}.Unmarshal(field, m.Interface())
}
