package parley

import (
	"reflect"
	"strings"
	"testing"
	"time"
)

func TestCommandTableIsUnambiguous(t *testing.T) {
	if len(specsByType) != len(commandTable) || len(specsByNumber) != len(commandTable) {
		t.Errorf("%d rows have %d types and %d numbers", len(commandTable), len(specsByType), len(specsByNumber))
	}
	for _, spec := range commandTable {
		if spec.Access == 0 {
			t.Errorf("%T: the row does not say who may use it", spec.Command)
		}
	}
	for _, c := range []Command{nil, &Send{}, struct{ Send }{}} {
		if _, ok := SpecOf(c); ok {
			t.Errorf("%T has a row", c)
		}
	}
}

// Each string of each command is made long in turn, also those in nested structs.
func TestSizeOfCountsEveryString(t *testing.T) {
	long := strings.Repeat("x", 100<<10)
	var visit func(path string, command, field reflect.Value)
	visit = func(path string, command, field reflect.Value) {
		switch field.Kind() {
		case reflect.String:
			field.SetString(long)
			if got := SizeOf(command.Interface().(Command)); got != len(long) {
				t.Errorf("%s has %d bytes, and counts as %d", path, len(long), got)
			}
			field.SetString("")
		case reflect.Struct:
			if field.Type() == reflect.TypeFor[time.Time]() {
				return
			}
			for f, inner := range field.Fields() {
				visit(path+"."+f.Name, command, inner)
			}
		case reflect.Pointer:
			field.Set(reflect.New(field.Type().Elem()))
			visit(path, command, field.Elem())
		case reflect.Map, reflect.Interface:
			t.Errorf("%s: variableSize does not count a %v", path, field.Kind())
		}
	}
	for _, spec := range commandTable {
		command := reflect.New(reflect.TypeOf(spec.Command)).Elem()
		visit(command.Type().Name(), command, command)
	}
}
