// Package flags reads the command lines of Kubernetes' programs and of etcd as these do, and finds the files that
// they read. It writes nothing.
package flags

import (
	"fmt"
	"net/netip"
	"net/url"
	"strings"
)

// Flag is one setting of a program.
type Flag struct {
	Name, Value string
	From        string // where it stands, for people
	At          int    // the index of the argument or variable that has the value
}

func (f Flag) String() string { return fmt.Sprintf("--%s=%s (%s)", f.Name, f.Value, f.From) }

// List holds the flags of a program, in their order.
type List []Flag

// Parse reads arguments. from tells where the one with an index stands. A word after a flag without = is its
// value: these programs take no other words.
func Parse(args []string, from func(i int) string) (l List) {
	for i := 0; i < len(args); i++ {
		if !strings.HasPrefix(args[i], "-") {
			continue
		}
		name, value, joined := strings.Cut(strings.TrimLeft(args[i], "-"), "=")
		f := Flag{Name: strings.ReplaceAll(name, "_", "-"), Value: value, From: from(i)}
		switch {
		case joined:
		case i+1 < len(args) && !strings.HasPrefix(args[i+1], "-"):
			i++
			f.Value = args[i]
		default:
			f.Value = "true"
		}
		f.At = i
		l = append(l, f)
	}
	return l
}

// OfEtcd returns the flag that a variable of etcd's environment stands for; "" = none.
func OfEtcd(variable string) string {
	if name, is := strings.CutPrefix(variable, "ETCD_"); is {
		return strings.ToLower(strings.ReplaceAll(name, "_", "-"))
	}
	return ""
}

// Last returns the flag that counts; its Value is "" if there is none.
func (l List) Last(name string) (last Flag) {
	for _, f := range l {
		if f.Name == name {
			last = f
		}
	}
	return last
}

// Get returns the value that counts; "" = the flag is not given.
func (l List) Get(name string) string { return l.Last(name).Value }

// All returns every value of a flag that may be repeated.
func (l List) All(name string) (values []string) {
	for _, f := range l {
		if f.Name == name {
			values = append(values, f.Value)
		}
	}
	return values
}

// Hosts returns the addresses and names in a value: one address, or URLs with commas between them.
func (f Flag) Hosts() (hosts []string) {
	for part := range strings.SplitSeq(f.Value, ",") {
		if _, at, named := strings.Cut(part, "="); named { // a member of etcd
			part = at
		}
		if u, err := url.Parse(part); err == nil && u.Host != "" {
			part = u.Hostname()
		}
		if part != "" {
			hosts = append(hosts, part)
		}
	}
	return hosts
}

// Everywhere reports whether every board can listen at a host: loopback, or all addresses.
func Everywhere(host string) bool {
	a, err := netip.ParseAddr(host)
	return host == "localhost" || err == nil && (a.IsLoopback() || a.IsUnspecified())
}
