package sim

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Smaller holds how a shrunk schedule differs from what its seed says.
type Smaller struct {
	Keep    []int         // the faults that happen, by number; nil = all
	Part    map[int]uint  // fault i lasts 1/2^Part[i] of its time
	Sooner  time.Duration // all faults happen earlier by this
	Until   time.Duration // all faults end at this moment; 0 = Length
	Hosts   int           // the number of hosts; 0 = the seed decides
	OneTime bool          // no clock is fast or slow
	Luck    uint64        // other random numbers for everything but the faults; 0 = those of the seed
}

// tries limits how often a smaller schedule is repeated with other random numbers. Leaving a fault out changes the
// course of everything else, and a rare failure depends on a coincidence that has to happen again.
const tries = 12

// Shrink makes a failing schedule small: fewer, shorter and earlier faults, fewer hosts, exact
// clocks. It keeps each step after which the schedule still fails, if necessary with other
// random numbers. The result for one schedule is always the same.
func Shrink(cfg Config, fails func(Config) bool) Config {
	cfg.Trace = nil
	original := Run(cfg)
	if cfg.Keep == nil {
		cfg.Keep = []int{}
		for i := range original.Planned {
			cfg.Keep = append(cfg.Keep, i)
		}
	}
	try := func(change func(*Config)) bool {
		c := cfg
		c.Keep = slices.Clone(cfg.Keep)
		c.Part = map[int]uint{}
		maps.Copy(c.Part, cfg.Part)
		change(&c)
		for k := range uint64(tries) {
			c.Luck = cfg.Luck + k
			if fails(c) {
				cfg = c
				return true
			}
		}
		return false
	}
	for shrunk := true; shrunk; {
		shrunk = false
		for size := max(1, len(cfg.Keep)/2); size > 0; size /= 2 {
			for i := 0; i < len(cfg.Keep); {
				if try(func(c *Config) { c.Keep = slices.Delete(c.Keep, i, min(i+size, len(c.Keep))) }) {
					shrunk = true
				} else {
					i += size
				}
			}
		}
		for hosts := 3; hosts < 7; hosts++ {
			if (cfg.Hosts == 0 || hosts < cfg.Hosts) && hosts < original.Hosts && try(func(c *Config) { c.Hosts = hosts }) {
				shrunk = true
				break
			}
		}
		if !cfg.OneTime && try(func(c *Config) { c.OneTime = true }) {
			shrunk = true
		}
		for _, i := range cfg.Keep {
			for cfg.Part[i] < 8 && try(func(c *Config) { c.Part[i]++ }) {
				shrunk = true
			}
		}
	}
	for d := cfg.Length / 2; d >= time.Second; d /= 2 {
		try(func(c *Config) { c.Sooner += d })
	}
	for d := cfg.Length / 2; d >= time.Second; d /= 2 {
		try(func(c *Config) { c.Until = faultsEnd(*c) - d })
	}
	for i := range cfg.Part {
		if !slices.Contains(cfg.Keep, i) {
			delete(cfg.Part, i)
		}
	}
	return cfg
}

// faultsEnd returns the real time at which all faults end.
func faultsEnd(cfg Config) time.Duration {
	if cfg.Until > 0 {
		return min(cfg.Until, cfg.Length)
	}
	return cfg.Length
}

// SameFailure returns a function that reports whether a schedule fails in the same way as the one that gave r. A
// violation of safety must not shrink to a cluster that merely has no master.
func SameFailure(r Result) func(Config) bool {
	return func(c Config) bool {
		s := Run(c)
		return s.Violation != "" && s.Unsafe == r.Unsafe
	}
}

// switches returns the boolean fields, by their keys in the line of [Config.String].
func (cfg *Config) switches() map[string]*bool {
	return map[string]*bool{
		"nowatch": &cfg.NoWatch, "watchafterexit": &cfg.WatchAfterExit, "nokernelfence": &cfg.NoKernelFence,
		"noexeccondition": &cfg.NoExecCondition, "nostartmargin": &cfg.NoStartMargin, "noconfirm": &cfg.NoConfirm,
		"lyingfence": &cfg.LyingFence, "nomemory": &cfg.NoMemory, "nocatchup": &cfg.NoCatchUp, "noreserve": &cfg.NoReserve,
		"nopledges": &cfg.NoPledges, "nosilentwait": &cfg.NoSilentWait, "cards": &cfg.Cards,
		"unfit":   &cfg.Unfit,
		"clients": &cfg.Clients, "writes": &cfg.Writes, "asynchronous": &cfg.Asynchronous,
		"disks": &cfg.Disks, "handicaps": &cfg.Handicaps, "lasting": &cfg.Lasting, "blind": &cfg.Blind, "onetime": &cfg.OneTime,
		"lagging": &cfg.Lagging, "slowstandby": &cfg.SlowStandby, "punctual": &cfg.Punctual, "realvoters": &cfg.RealVoters,
	}
}

// String returns the schedule in one line, which [Parse] reads.
func (cfg Config) String() string {
	fields := []string{fmt.Sprintf("seed=%d", cfg.Seed), fmt.Sprintf("length=%v", cfg.Length), fmt.Sprintf("faults=%d", cfg.Faults)}
	add := func(include bool, format string, args ...any) {
		if include {
			fields = append(fields, fmt.Sprintf(format, args...))
		}
	}
	add(cfg.Loss != 0, "loss=%v", cfg.Loss)
	add(cfg.TTL != 0, "ttl=%v", cfg.TTL)
	switches := cfg.switches()
	for _, key := range slices.Sorted(maps.Keys(switches)) {
		add(*switches[key], "%s=true", key)
	}
	add(len(cfg.Only) > 0, "only=%s", strings.ReplaceAll(strings.Join(cfg.Only, "+"), " ", "_"))
	if cfg.Keep != nil {
		var kept []string
		for _, i := range cfg.Keep {
			kept = append(kept, strconv.Itoa(i))
		}
		add(true, "keep=%s", strings.Join(kept, "+"))
	}
	var parts []string
	for _, i := range cfg.Keep {
		if cfg.Part[i] > 0 {
			parts = append(parts, fmt.Sprintf("%d:%d", i, cfg.Part[i]))
		}
	}
	add(parts != nil, "part=%s", strings.Join(parts, "+"))
	add(cfg.Sooner != 0, "sooner=%v", cfg.Sooner)
	add(cfg.Until != 0, "until=%v", cfg.Until)
	add(cfg.Hosts != 0, "hosts=%d", cfg.Hosts)
	add(cfg.Calm != 0, "calm=%v", cfg.Calm)
	add(cfg.Luck != 0, "luck=%d", cfg.Luck)
	return strings.Join(fields, ",")
}

// Parse reads the line that [Config.String] returned.
func Parse(s string) (cfg Config, err error) {
	cfg.Faults = -1
	for field := range strings.SplitSeq(s, ",") {
		key, value, _ := strings.Cut(field, "=")
		list := strings.FieldsFunc(value, func(r rune) bool { return r == '+' })
		var fieldErr error
		switch key {
		case "seed":
			cfg.Seed, fieldErr = strconv.ParseUint(value, 10, 64)
		case "length":
			cfg.Length, fieldErr = time.ParseDuration(value)
		case "faults":
			cfg.Faults, fieldErr = strconv.Atoi(value)
		case "loss":
			cfg.Loss, fieldErr = strconv.ParseFloat(value, 64)
		case "only":
			for _, n := range list {
				cfg.Only = append(cfg.Only, strings.ReplaceAll(n, "_", " "))
			}
		case "keep":
			cfg.Keep = []int{}
			for _, n := range list {
				i, bad := strconv.Atoi(n)
				if bad != nil {
					fieldErr = bad
				}
				cfg.Keep = append(cfg.Keep, i)
			}
		case "part":
			cfg.Part = map[int]uint{}
			for _, n := range list {
				var i int
				var p uint
				_, fieldErr = fmt.Sscanf(n, "%d:%d", &i, &p)
				if fieldErr != nil {
					break
				}
				cfg.Part[i] = p
			}
		case "sooner":
			cfg.Sooner, fieldErr = time.ParseDuration(value)
		case "until":
			cfg.Until, fieldErr = time.ParseDuration(value)
		case "hosts":
			cfg.Hosts, fieldErr = strconv.Atoi(value)
		case "luck":
			cfg.Luck, fieldErr = strconv.ParseUint(value, 10, 64)
		case "calm":
			cfg.Calm, fieldErr = time.ParseDuration(value)
		case "ttl":
			cfg.TTL, fieldErr = time.ParseDuration(value)
		default:
			fieldErr = errors.New("unknown key")
			if on := cfg.switches()[key]; on != nil {
				*on, fieldErr = strconv.ParseBool(value)
			}
		}
		if fieldErr != nil {
			return cfg, fmt.Errorf("schedule %q: %q: %w", s, field, fieldErr)
		}
	}
	return cfg, nil
}
