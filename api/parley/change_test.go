package parley

import (
	"reflect"
	"testing"
)

func TestChangeSetsKeepsAndClearsEverySetting(t *testing.T) {
	checkEverySetting(t, RoomChange.Apply, RoomSettings.AsChange)
	checkEverySetting(t, PolicyChange.Apply, Policy.AsChange)
}

// checkEverySetting uses reflection, so that it notices a new setting which the change lacks.
func checkEverySetting[Settings comparable, Change any](t *testing.T, apply func(Change, Settings) Settings, asChange func(Settings) Change) {
	var zero, settings Settings
	var nothing Change
	for field, value := range reflect.ValueOf(&settings).Elem().Fields() {
		switch value.Kind() {
		case reflect.Bool:
			value.SetBool(true)
		case reflect.String:
			value.SetString("x")
		default:
			value.Set(reflect.ValueOf(1).Convert(field.Type))
		}
		if apply(asChange(settings), zero) != settings {
			t.Errorf("%T does not set %s", nothing, field.Name)
		}
		if apply(nothing, settings) != settings {
			t.Errorf("an empty %T does not keep %s", nothing, field.Name)
		}
		if apply(asChange(zero), settings) != zero {
			t.Errorf("%T does not clear %s", nothing, field.Name)
		}
		value.SetZero()
	}
}
