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
	From        string // the place that sets it, such as a file and line, for messages
	At          int    // the index of the argument or variable that has the value
}

func (f Flag) String() string { return fmt.Sprintf("--%s=%s (%s)", f.Name, f.Value, f.From) }

// List holds the flags of a program, in their order.
type List []Flag

// Parse reads the flags in a command line. from tells where the argument with a given index is written, such as a file
// and line, for Flag.From. A word after a flag without = is that flag's value, since these programs take no positional
// arguments.
func Parse(args []string, from func(i int) string) (l List) {
	for i := 0; i < len(args); i++ {
		if !strings.HasPrefix(args[i], "-") {
			continue
		}
		name, value, hasValue := strings.Cut(strings.TrimLeft(args[i], "-"), "=")
		f := Flag{Name: strings.ReplaceAll(name, "_", "-"), Value: value, From: from(i)}
		switch {
		case hasValue:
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

// FromEtcdVariable returns the flag that a variable of etcd's environment stands for; "" = none.
func FromEtcdVariable(variable string) string {
	if name, found := strings.CutPrefix(variable, "ETCD_"); found {
		return strings.ToLower(strings.ReplaceAll(name, "_", "-"))
	}
	return ""
}

// Last returns the last occurrence of a flag, which is the one in force. Its Value is "" if there is none.
func (l List) Last(name string) (last Flag) {
	for _, f := range l {
		if f.Name == name {
			last = f
		}
	}
	return last
}

// Get returns the value in force; "" = the flag is not given.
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

// Hosts returns the addresses and host names in a flag's value, which is one address or a list of URLs with commas.
func (f Flag) Hosts() (hosts []string) {
	for part := range strings.SplitSeq(f.Value, ",") {
		if _, memberURL, named := strings.Cut(part, "="); named { // NAME=URL, as in etcd's --initial-cluster
			part = memberURL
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

// ValidOnEveryHost reports whether a name or an address is one at which any machine can listen: localhost, a loopback
// address, or the unspecified address.
func ValidOnEveryHost(host string) bool {
	a, err := netip.ParseAddr(host)
	return host == "localhost" || (err == nil && (a.IsLoopback() || a.IsUnspecified()))
}
