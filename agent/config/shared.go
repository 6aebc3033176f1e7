package config

import (
	"errors"
	"fmt"
	"net/netip"
	"net/url"
	"os"
	"regexp"
	"strconv"
	"strings"

	"relevo.dev/relevo/agent/controlplane/kubeadm"
)

// MaxShared limits the text of [Candidate.Shared], in bytes. A section has some 600.
const MaxShared = 8 << 10

// Shared returns the section `candidate:` for another candidate of the same cluster: what all of them
// have alike, without the defaults. It is "" for kind k3s, which each host recognises by itself, for an
// API at an address that only this host has, and for a section larger than [MaxShared].
func (c *Candidate) Shared() string {
	if c == nil || c.ControlPlane.Kind == KindK3s || !c.sameEverywhere(c.ControlPlane.API.URL) {
		return ""
	}
	var w writer
	cp, usual := c.ControlPlane, candidateDefaults().ControlPlane.API
	w.raw(0, "candidate", "")
	w.raw(1, "control_plane", "")
	w.str(2, "kind", string(cp.Kind))
	if cp.Kind == KindUnits {
		w.list(2, "units", cp.Units)
		if len(cp.StandbyUnits) > 0 {
			w.list(2, "standby_units", cp.StandbyUnits)
		}
		w.fields(2, datastore(&cp.Datastore))
		w.list(2, "identity", cp.Identity)
	} else {
		if cp.Datastore.Path != etcdDataDir {
			w.raw(2, "datastore", "")
			w.str(3, "path", cp.Datastore.Path)
		}
		if known, _ := kubeadm.Identity(); len(cp.Identity) > len(known) {
			w.list(2, "identity", cp.Identity[len(known):])
		}
	}
	w.raw(2, "api", "")
	for _, k := range []struct{ key, value string }{{"url", cp.API.URL}, {"ca_file", cp.API.CAFile}, {"token_file", cp.API.TokenFile},
		{"client_cert_file", cp.API.ClientCertFile}, {"client_key_file", cp.API.ClientKeyFile}} {
		if k.value != "" && (k.value != kubeadmAdmin || cp.Kind != KindKubeadm) { // kubeadm's admin file is the default
			w.str(3, k.key, k.value)
		}
	}
	if cp.API.StartTimeout != usual.StartTimeout {
		w.raw(3, "start_timeout", Short(cp.API.StartTimeout))
	}
	if cp.API.Grace != usual.Grace {
		w.raw(3, "grace", Short(cp.API.Grace))
	}
	if v := c.VIP; v != nil { // the interface may have another name there
		w.raw(1, "vip", "")
		w.str(2, "address", v.Address.String())
		w.raw(2, "port", strconv.Itoa(v.Port))
	}
	if w.b.Len() > MaxShared {
		return ""
	}
	return w.b.String()
}

// sameEverywhere reports whether a URL means the own API server on each candidate that is the master.
func (c *Candidate) sameEverywhere(api string) bool {
	u, err := url.Parse(api)
	if err != nil {
		return false
	}
	return isLoopback(u.Hostname()) || c.VIP != nil && u.Hostname() == c.VIP.Address.Addr().String()
}

func isLoopback(host string) bool {
	a, _ := netip.ParseAddr(host)
	return host == "localhost" || a.IsLoopback()
}

// ReadShared checks a section that another host wrote with [Candidate.Shared].
func ReadShared(section string) (*Candidate, error) {
	inside, found := strings.CutPrefix(section, "candidate:\n")
	for line := range strings.Lines(inside) {
		found = found && strings.HasPrefix(line, " ")
	}
	if !found || len(section) > MaxShared {
		return nil, errors.New("this is not the section `candidate:` alone")
	}
	c, err := parse(strings.NewReader("cluster: x\nnode: x\n"+section), "the master's settings", os.Hostname)
	if err != nil {
		return nil, err
	}
	if c.Candidate.Shared() == "" {
		return nil, errors.New("the section describes no control plane of own units")
	}
	for _, path := range c.Candidate.ControlPlane.Identity {
		if !usualPlace.MatchString(path) {
			return nil, fmt.Errorf("%s is no place of a control plane: only a person may decide that another host writes there", path)
		}
	}
	return c.Candidate, nil
}

// usualPlace matches paths in directories that belong to a control plane. A candidate copies these files from the
// master as root, and nothing else on the host may read them as a program or as settings.
var usualPlace = regexp.MustCompile(`^/(etc|srv|var/lib)/(kube|kine|k3s|etcd|rancher)[^/]*/`)
