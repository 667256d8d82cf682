// Package codec encodes Go values as CBOR (RFC 8949) for frames, log entries and checkpoints. A struct
// becomes a map from its field names to its values, so the field names are part of these formats.
//
// The package exists to keep encoder and decoder in agreement. With its defaults,
// github.com/fxamacker/cbor writes invalid UTF-8 and long lists that it then refuses to read, cuts
// times to seconds, orders maps at random, and drops unknown fields silently.
package codec

import (
	"errors"
	"fmt"
	"math"
	"reflect"
	"time"

	"github.com/fxamacker/cbor/v2"
)

// ErrUnknownField is wrapped by the error of a strict [Decoder] for a field that the Go type lacks.
// Usually a newer binary has written the value.
var ErrUnknownField = errors.New("unknown field")

var encoder = must(cbor.EncOptions{Sort: cbor.SortCoreDeterministic, Time: cbor.TimeRFC3339NanoUTC}.EncMode())

func must[T any](mode T, err error) T {
	if err != nil {
		panic(err) // the options are constants
	}
	return mode
}

// Marshal encodes v. Equal values have equal bytes. Strings may hold invalid UTF-8. Times keep
// their nanoseconds, but those outside the years 0 to 9999 cannot be decoded; see [ClampTimes].
func Marshal(v any) ([]byte, error) { return encoder.Marshal(v) }

// Decoder decodes what [Marshal] has encoded. It is safe for concurrent use.
type Decoder struct{ mode cbor.DecMode }

// MaxRequestList is the maximum number of elements in a list or a map for [Requests]. The longest list has
// the alerts of a post.
const MaxRequestList = 1000

var (
	// Requests decodes commands and queries from untrusted clients. It is strict, because an
	// ignored field would change what the client has asked for. It accepts only short lists,
	// because one byte of input can become a list element of 16 bytes or more.
	Requests = newDecoder(MaxRequestList, cbor.ExtraDecErrorUnknownField)
	// Results decodes the answers of a node. It ignores unknown fields, so that newer nodes can
	// tell older clients more.
	Results = newDecoder(math.MaxInt32, cbor.ExtraDecErrorNone)
	// Entries decodes the commands in log entries, and the records in checkpoints. It is strict, because
	// a node that ignored a field would reach a different state than the others.
	Entries = newDecoder(math.MaxInt32, cbor.ExtraDecErrorUnknownField)
)

func newDecoder(maxList int, extraErrors cbor.ExtraDecErrorCond) Decoder {
	return Decoder{must(cbor.DecOptions{
		UTF8:              cbor.UTF8DecodeInvalid, // the state machine refuses such text, with a reason
		FieldNameMatching: cbor.FieldNameMatchingCaseSensitive,
		DupMapKey:         cbor.DupMapKeyEnforcedAPF,
		IndefLength:       cbor.IndefLengthForbidden,
		TagsMd:            cbor.TagsForbidden,
		MaxArrayElements:  maxList,
		MaxMapPairs:       maxList,
		ExtraReturnErrors: extraErrors,
	}.DecMode())}
}

// Unmarshal decodes data, which must be exactly one value, into the zero value that v points to.
// The result shares no memory with data.
func (d Decoder) Unmarshal(data []byte, v any) error {
	err := d.mode.Unmarshal(data, v)
	if _, unknown := errors.AsType[*cbor.UnknownFieldError](err); unknown {
		return fmt.Errorf("%w in %T", ErrUnknownField, v)
	}
	if err != nil { // the library's text can quote the whole input several times
		return fmt.Errorf("decoding %T: %.200s", v, err.Error())
	}
	return nil
}

// MarshalExact encodes the value that v points to, and fails unless d decodes the bytes to an equal
// value. Times pass only if they are in UTC and have no monotonic reading, as after [ClampTime].
func (d Decoder) MarshalExact(v any) ([]byte, error) {
	data, err := Marshal(v)
	if err != nil {
		return nil, err
	}
	decoded := reflect.New(reflect.TypeOf(v).Elem()).Interface()
	if err := d.Unmarshal(data, decoded); err != nil {
		return nil, err
	}
	if !reflect.DeepEqual(v, decoded) {
		return nil, fmt.Errorf("encoding changes this %T", v)
	}
	return data, nil
}

// CheckLimits returns an error if data, which [Marshal] has made, has a list that is too long for d.
func (d Decoder) CheckLimits(data []byte) error { return d.mode.Wellformed(data) }

// ClampTime returns the nearest time, in UTC, whose nanoseconds since 1970 are a positive int64:
// from 1970 to 2262. The zero time means "none" and stays as it is, and no other time becomes zero.
func ClampTime(t time.Time) time.Time {
	if t.IsZero() {
		return time.Time{}
	}
	nanoseconds := max(t.Sub(time.Unix(0, 0)), 1) // Sub saturates where UnixNano overflows
	return time.Unix(0, int64(nanoseconds)).UTC()
}

// ClampTimes returns a copy of a struct with [ClampTime] applied to all its exported fields, also
// nested ones. T may be an interface type; nil stays nil.
func ClampTimes[T any](v T) T {
	original := reflect.ValueOf(v)
	if !original.IsValid() {
		return v
	}
	clamped := reflect.New(original.Type()).Elem()
	clamped.Set(original)
	clampFields(clamped)
	return clamped.Interface().(T)
}

func clampFields(v reflect.Value) {
	if v.Kind() != reflect.Struct || !v.CanSet() {
		return
	}
	if t, ok := v.Addr().Interface().(*time.Time); ok {
		*t = ClampTime(*t)
		return
	}
	for i := range v.NumField() {
		clampFields(v.Field(i))
	}
}
