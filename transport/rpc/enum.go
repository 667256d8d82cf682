package rpc

import (
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/parley-chat/parley/api/parley"
)

// ListEnumValues returns the names of an enum's values, separated by commas, for an error message.
func ListEnumValues(enum protoreflect.EnumDescriptor) string {
	names := make([]string, enum.Values().Len())
	for i := range names {
		names[i] = string(enum.Values().Get(i).Name())
	}
	return strings.Join(names, ", ")
}

// refuseEnum returns the gRPC status for a number that the enum of a field does not define.
func refuseEnum(field string, value protoreflect.Enum) error {
	return StatusOf(parley.Errorf(parley.CodeBadRequest, "the %s %d is unknown; use one of %s",
		field, value.Number(), ListEnumValues(value.Descriptor())))
}
