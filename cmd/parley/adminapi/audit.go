package adminapi

import (
	"cmp"
	"log/slog"
	"reflect"
	"strings"
	"time"
)

// AuditValue returns the fields of a request, which must be a struct, under their JSON names for the audit
// log. It omits fields that are zero or have the tag `log:"secret"`, and gives only the length of a list.
func AuditValue(request any) slog.Value {
	var attrs []slog.Attr
	for field, value := range reflect.ValueOf(request).Fields() {
		if !field.IsExported() || value.IsZero() || field.Tag.Get("log") == "secret" {
			continue
		}
		key, _, _ := strings.Cut(field.Tag.Get("json"), ",")
		key = cmp.Or(key, field.Name)
		switch value = reflect.Indirect(value); {
		case value.Kind() == reflect.Slice || value.Kind() == reflect.Map:
			attrs = append(attrs, slog.Int(key, value.Len()))
		case value.Kind() == reflect.Struct && value.Type() != reflect.TypeFor[time.Time]():
			attrs = append(attrs, slog.Any(key, AuditValue(value.Interface())))
		default:
			attrs = append(attrs, slog.Any(key, value.Interface()))
		}
	}
	return slog.GroupValue(attrs...)
}
