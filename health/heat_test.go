package health

import (
	"slices"
	"testing"
)

const (
	fanOfPi5  = "sys/class/hwmon/hwmon0/"
	nvmeOfPi5 = "sys/class/hwmon/hwmon1/"
)

// after runs rounds, and returns a condition.
func (h *host) after(rounds int, typ Type) Condition {
	for range rounds {
		h.next()
	}
	return h.Conditions()[slices.Index(Types(), typ)]
}

func TestFanAndNVMe(t *testing.T) {
	type step struct {
		file, text string
		rounds     int
		want       Truth
	}
	for name, c := range map[string]struct {
		typ   Type
		steps []step
	}{
		"a fan is blocked, and freed": {FanStopped, []step{
			{fanOfPi5 + "fan1_input", "2900", 1, No},
			{fanOfPi5 + "fan1_input", "0", 6, No},
			{fanOfPi5 + "fan1_input", "0", 1, Yes},
			{fanOfPi5 + "pwm1", "0", 30, Yes},
			{fanOfPi5 + "fan1_input", "3100", 8, No},
		}},
		"a fan is off, or barely driven": {FanStopped, []step{
			{fanOfPi5 + "pwm1", "0", 0, Maybe},
			{fanOfPi5 + "fan1_input", "0", 30, No},
			{fanOfPi5 + "pwm1", "30", 30, No},
		}},
		"an empty connector of a PC": {FanStopped, []step{
			{fanOfPi5 + "name", "nct6798", 0, Maybe},
			{fanOfPi5 + "fan1_input", "0", 30, Maybe},
		}},
		"an NVMe heats up, and cools down": {DiskHot, []step{
			{nvmeOfPi5 + "temp1_input", "83850", 30, No},
			{nvmeOfPi5 + "temp1_input", "84850", 5, Yes},
			{nvmeOfPi5 + "temp1_input", "81850", 30, Yes},
			{nvmeOfPi5 + "temp1_input", "70850", 8, No},
		}},
		"a single chip of it is hot": {DiskHot, []step{{nvmeOfPi5 + "temp2_input", "99850", 30, No}}},
		"its sensor is broken":       {DiskHot, []step{{nvmeOfPi5 + "temp1_input", "65261850", 30, Maybe}}},
		"its limit is impossible":    {DiskHot, []step{{nvmeOfPi5 + "temp1_crit", "-188150", 30, Maybe}}},
	} {
		t.Run(name, func(t *testing.T) {
			h := boot(t, boards(t)["pi5"])
			for _, s := range c.steps {
				h.put(s.file, s.text+"\n")
				if got := h.after(s.rounds, c.typ); got.Status != s.want {
					t.Fatalf("after %+v: %+v", s, got)
				}
			}
		})
	}
}

// The fan of the PoE HAT is driven, and has no tachometer.
func TestFanWithoutTachometer(t *testing.T) {
	h := boot(t, boards(t)["pi5"])
	h.remove(fanOfPi5 + "fan1_input")
	if got := h.after(30, FanStopped); got.Status != Maybe || len(h.Latest().Fans) > 0 {
		t.Errorf("%+v", got)
	}
}

func TestCoolNVMeIsAskedOnceAMinute(t *testing.T) {
	h := boot(t, boards(t)["pi5"])
	h.next()
	h.put(nvmeOfPi5+"temp1_input", "40000\n")
	for round, want := range []float64{61.85, 61.85, 61.85, 61.85, 61.85, 40} {
		if got := h.next().DriveTemperatures; len(got) != 1 || got[0] != (DriveTemperature{"nvme0n1", Of(want), Of(84.85)}) {
			t.Fatalf("round %d: %+v", round, got)
		}
	}
}

// A drive that does not answer holds no round up, and is not asked again until it has.
func TestHungNVMe(t *testing.T) {
	h := boot(t, boards(t)["pi5"])
	h.next()
	h.driveHeat.pending = true
	h.driveHeat.last = nil
	if got := h.after(30, DiskHot); got.Status != Maybe {
		t.Errorf("%+v", got)
	}
	h.driveHeat.result <- nil
	if got := h.after(1, DiskHot); got.Status != No {
		t.Errorf("after its answer: %+v", got)
	}
}
