package wire

import (
	"encoding/binary"
	"fmt"
	"reflect"
	"strings"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/codec"
)

// minMessage is the size in bytes of an encoded message whose fields are all zero.
const minMessage = 7

// appendResult appends the code, the message ID and the messages. That is the whole answer to a
// Send or an Ack. If other fields are set, they follow as CBOR.
func appendResult(b []byte, r *parley.Result) []byte {
	b = binary.AppendUvarint(b, uint64(r.Code))
	b = binary.AppendUvarint(b, uint64(r.Message))
	b = appendMessages(b, r.Messages)
	others := *r
	others.Code, others.Message, others.Messages = 0, 0, nil
	if reflect.ValueOf(&others).Elem().IsZero() {
		return b
	}
	return appendSetFields(b, others)
}

// appendSetFields appends the fields of a result that are not zero or empty, as a CBOR map. With
// the names of all its fields, each refusal would take over 200 bytes.
func appendSetFields(b []byte, r parley.Result) []byte {
	r.Detail = strings.ToValidUTF8(r.Detail, "\uFFFD") // it can quote a request
	set := make(map[string]any)
	v := reflect.ValueOf(r)
	for i := range v.NumField() {
		if field := v.Field(i); !field.IsZero() && (field.Kind() != reflect.Slice || field.Len() > 0) {
			set[v.Type().Field(i).Name] = field.Interface()
		}
	}
	data, err := codec.Marshal(set)
	if err != nil { // only types such as functions cause this, whatever their value
		panic(fmt.Sprintf("parley.Result has a field that CBOR cannot encode: %v", err))
	}
	return append(b, data...)
}

func (d *fields) result(r *parley.Result) {
	code, id, messages := d.code(), d.messageID(), d.messages()
	if len(d.b) > 0 {
		others := new(parley.Result) // decoding into r would move every Frame to the heap
		if err := codec.Results.Unmarshal(d.rest(), others); err != nil {
			d.fail(err.Error())
		}
		*r = *others
	}
	r.Code, r.Message, r.Messages = code, id, messages
}

func appendMessages(b []byte, messages []parley.Message) []byte {
	b = binary.AppendUvarint(b, uint64(len(messages)))
	for i := range messages {
		m := &messages[i]
		b = binary.AppendUvarint(b, uint64(m.ID))
		b = binary.AppendUvarint(b, m.Number)
		b = appendTime(b, m.Time)
		b = appendText(b, m.To)
		b = appendText(b, m.From)
		b = appendText(b, m.Body)
		b = appendText(b, string(m.Attributes))
	}
	return b
}

func (d *fields) messages() []parley.Message {
	n := d.count(minMessage)
	if n == 0 {
		return nil
	}
	messages := make([]parley.Message, n)
	all := string(d.b) // one allocation for the texts of all messages
	text := func() string {
		length := len(d.valid(d.slice()))
		end := len(all) - len(d.b)
		return all[end-length : end]
	}
	for i := range messages {
		m := &messages[i]
		m.ID, m.Number, m.Time = d.messageID(), d.uvarint(), d.time()
		m.To, m.From, m.Body, m.Attributes = text(), text(), text(), parley.Attributes(text())
	}
	if d.bad != "" {
		return nil
	}
	return messages
}

// appendEvents appends the events among the messages of a push: for each, its index and a CBOR map.
// They follow the list, so that a push without events pays nothing for them.
func appendEvents(b []byte, messages []parley.Message) []byte {
	for i := range messages {
		if e := messages[i].Event; e != nil {
			data, _ := codec.Marshal(e) // strings, numbers and booleans always encode
			b = appendBytes(binary.AppendUvarint(b, uint64(i)), data)
		}
	}
	return b
}

// events reads the rest of a push, and sets the events of its messages.
func (d *fields) events(messages []parley.Message) {
	for next := uint64(0); len(d.b) > 0; {
		i, data := d.uvarint(), d.slice()
		if i < next || i >= uint64(len(messages)) {
			d.fail("an event whose index is out of order, or beyond the messages")
			return
		}
		messages[i].Event, next = new(parley.Event), i+1
		if err := codec.Results.Unmarshal(data, messages[i].Event); err != nil {
			d.fail(err.Error())
		}
	}
}

func appendErr(b []byte, e *parley.Error) []byte {
	b = binary.AppendUvarint(b, uint64(e.Code))
	b = appendText(b, string(e.Reason))
	b = appendText(b, e.Detail)
	return appendText(b, e.Leader)
}

func (d *fields) err() *parley.Error {
	return &parley.Error{Code: d.code(), Reason: parley.Reason(d.text()), Detail: d.text(), Leader: d.text()}
}
