package fsm

import (
	"fmt"
	"strings"
	"time"

	"github.com/parley-chat/parley/api/parley"
)

// reportDevice executes the script line "device USER ID VALUE works|gone|rests|fails PROBLEM".
func (s *script) reportDevice(w []string) string {
	report := DeviceReport{
		User:    w[1],
		Device:  Item{parley.ItemDevice + w[2], w[3]},
		Gone:    w[4] == "gone",
		Problem: strings.Join(w[5:], " "),
	}
	if w[4] == "rests" {
		report.Rest = 5 * time.Minute
	}
	var b Batch
	b.AddProgress(NotificationProgress{Devices: []DeviceReport{report}})
	return s.apply(&b)
}

// devices executes the script line "devices USER", which prints the state of a user's devices.
func (s *script) devices(user string) string {
	_, failing := s.f.FailingDevices(1)
	out := fmt.Sprintf("working=%v users with failures=%d\n", s.f.st.hasWorkingDevice(user), failing)
	for _, status := range s.f.getProfile(parley.GetProfile{User: user}).Profile.Devices {
		d, _ := s.f.Device(user, parley.ItemDevice+status.ID)
		out += fmt.Sprintf("  %s %s at %s token=%v failing=%s rests=%s problem=%q\n", status.ID, status.Service, status.Host,
			status.Token, status.FailingSince.Format(time.TimeOnly), d.RestsUntil.Format(time.TimeOnly), status.Problem)
	}
	return out
}
