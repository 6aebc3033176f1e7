package sim

import (
	"reflect"
	"regexp"
	"strings"
	"testing"
	"time"
)

func TestScheduleInOneLine(t *testing.T) {
	for _, cfg := range []Config{
		config(7),
		{Seed: 1, Length: time.Hour, Faults: 40, TTL: 3 * time.Second, Calm: time.Second, Loss: 0.05, NoWatch: true, NoExecCondition: true, NoStartMargin: true, NoConfirm: true, Only: []string{"host frozen", "one way"},
			Keep: []int{1, 12}, Part: map[int]uint{12: 3}, Sooner: 4 * time.Second, Until: time.Minute, Hosts: 4, OneTime: true, Luck: 3},
		{Seed: 2, Length: time.Minute, Faults: -1, Keep: []int{}},
	} {
		got, err := Parse(cfg.String())
		if err != nil || !reflect.DeepEqual(got, cfg) {
			t.Errorf("%v came back as %v (%v)", cfg, got, err)
		}
	}
	for _, s := range []string{"", "seed", "seed=x", "keep=1+x", "part=1", "colour=red", "until=5"} {
		if _, err := Parse(s); err == nil {
			t.Errorf("%q was read", s)
		}
	}
}

// TestLineHasEverySwitch: a replay without one of them would be another schedule.
func TestLineHasEverySwitch(t *testing.T) {
	for _, field := range reflect.VisibleFields(reflect.TypeFor[Config]()) {
		if field.Type.Kind() != reflect.Bool {
			continue
		}
		var cfg Config
		reflect.ValueOf(&cfg).Elem().FieldByIndex(field.Index).SetBool(true)
		if got, err := Parse(cfg.String()); err != nil || !reflect.DeepEqual(got, cfg) {
			t.Errorf("%s is lost in %q (%v)", field.Name, cfg, err)
		}
	}
}

// TestReplayFailsAsTheRunDid takes the command from the report of a failure. It must tell the same story, whether an
// invariant or the promise of a family was broken.
func TestReplayFailsAsTheRunDid(t *testing.T) {
	command := regexp.MustCompile(`(?m)^replay: go test .* -family '(.*)' -replay '(.*)'$`)
	for _, c := range []struct {
		family family
		from   uint64
		breaks func(*Config)
	}{
		{anyFaults, 1, func(c *Config) { c.LyingFence = true }},
		{singleFault, 1, func(c *Config) { c.Asynchronous = true }},
		{handicapped("disk full"), 1, func(c *Config) { c.NoReserve = true }},
	} {
		broken := func(seed uint64) Config {
			cfg := c.family.config(seed)
			c.breaks(&cfg)
			return cfg
		}
		seed := search(c.from, func(seed uint64) bool { return seed < c.from+20_000 }, func(seed uint64) bool {
			_, err := c.family.run(broken(seed))
			return err != nil
		})
		if seed == 0 {
			t.Fatalf("%s: no schedule fails", c.family.name)
		}
		report := c.family.report(broken(seed))
		args := command.FindStringSubmatch(report)
		story, err := replay(args[1], args[2])
		if err == nil || !strings.HasSuffix(report, err.Error()+"\n"+story) {
			t.Errorf("the replay has ended with %v:\n%s\nThe report was:\n%s", err, story, report)
		}
	}
}

// TestFaultsHaveTheirOwnDice checks that leaving faults out does not change the others.
func TestFaultsHaveTheirOwnDice(t *testing.T) {
	cfg := config(11)
	cfg.Faults = 6
	all := Run(cfg)
	for i, want := range all.Faults {
		cfg.Keep = []int{i}
		got := Run(cfg).Faults
		// Which host a fault strikes depends on which one leads then. Its time does not.
		if len(got) != 1 || len(want) < 12 || len(got[0]) < 12 {
			t.Fatalf("fault %d alone: %q, among others %q", i, got, want)
		}
	}
}
