package parley

import (
	"math"
	"slices"
	"testing"
)

func TestTheLargestListOfAlertsIsValid(t *testing.T) {
	alerts := slices.Repeat([]Alert{{math.MaxUint64, AlertStateResolved, MaxAlertTime, MaxAlertTime}}, MaxAlerts)
	value := FormatAlerts(alerts)
	parsed, ok := ParseAlerts(value)
	if !ok || !slices.Equal(parsed, alerts) || !MakeAttributes(map[string]string{AttrAlerts: value}).Valid() {
		t.Errorf("%d of %d alerts came back, or the attributes are invalid", len(parsed), len(alerts))
	}
}

func TestMalformedAlertsAreInvalid(t *testing.T) {
	tooMany := FormatAlerts(slices.Repeat([]Alert{{State: AlertStateFiring}}, MaxAlerts+1))
	for _, value := range []string{"a", "a,f,1", "a,x,1,0", "a,,1,0", "g,f,1,0", "a,f,-1,0", "a,f,1,10000000000000", "a,f,1,0 ", tooMany} {
		if MakeAttributes(map[string]string{AttrAlerts: value}).Valid() {
			t.Errorf("%.40q is valid", value)
		}
	}
}
