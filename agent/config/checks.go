package config

import (
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"relevo.dev/relevo/agent/util/yamlread"
)

// finish fills in what depends on other keys or on the host, and checks keys against each
// other.
func (d *decoder) finish(c *Config, hostname func() (string, error)) {
	d.missingKeys(c)
	d.joinPorts(c)
	if !d.partial {
		d.nodeName(c, hostname)
		d.ports(c)
		d.kubernetesAPI(c)
		d.cloudy(c)
	}
	if c.Candidate != nil {
		d.controlPlane(c)
		d.credentials("candidate.control_plane.api", c.Candidate.ControlPlane.API.access(), "is needed to prove that the API works")
		d.paths(c)
		d.units(c)
		d.address(c)
	}
}

func (d *decoder) missingKeys(c *Config) {
	for _, key := range d.required {
		needed := !d.partial
		if under(key.path, candidatePath) {
			needed = c.Candidate != nil
		}
		if needed && !d.written[key.path] {
			d.Fail(key.section, key.path, "is missing")
		}
	}
}

// nodeName takes the host name if the file has no node. It refuses "localhost": boards that
// were never named are called so, and two of them would collide.
func (d *decoder) nodeName(c *Config, hostname func() (string, error)) {
	if c.Node != "" || d.failed("node") {
		return
	}
	h, err := hostname()
	h, _, _ = strings.Cut(strings.ToLower(h), ".")
	switch bad := checkName(h); {
	case err != nil:
		d.Fail(d.nodes["node"], "node", "is not given, and the host name cannot be read: %v", err)
	case bad != nil:
		d.Fail(d.nodes["node"], "node", "is not given, and the host name is not a valid node name: %v; add `node: NAME`", bad)
	case h == "localhost":
		d.Fail(d.nodes["node"], "node", `is not given, and the host is called "localhost" like many others: name it with `+"`hostnamectl set-hostname NAME`, or add `node: NAME`")
	default:
		c.Node = h
		return
	}
	d.Errors[len(d.Errors)-1].Passing = true
}

func (d *decoder) failed(path string) bool {
	return slices.ContainsFunc(d.Errors, func(e *Error) bool { return e.Path == path })
}

func (d *decoder) joinPorts(c *Config) {
	seen := map[string]bool{}
	for i, s := range c.Join {
		h, port, _ := net.SplitHostPort(s)
		if port == "" {
			c.Join[i] = net.JoinHostPort(h, strconv.Itoa(c.Gossip.Port))
		}
		if seen[c.Join[i]] {
			d.Fail(d.nodes["join="+s], fmt.Sprintf("join[%d]", i), "%s is in the list twice: remove one", yamlread.Quote(c.Join[i]))
		}
		seen[c.Join[i]] = true
	}
}

// ports checks that the ports of this host differ.
func (d *decoder) ports(c *Config) {
	if c.Gossip.Port == c.Peer.Port {
		n, path := d.nodes["peer.port"], "peer.port"
		if n == nil {
			n, path = d.nodes["gossip.port"], "gossip.port"
		}
		d.Fail(n, path, "%d is both gossip.port and peer.port: choose another port for one of them", c.Peer.Port)
	}
	if ap, err := netip.ParseAddrPort(c.HTTP.Listen); err == nil {
		if p := int(ap.Port()); p == c.Gossip.Port || p == c.Peer.Port {
			d.Fail(d.nodes["http.listen"], "http.listen", "port %d is taken by gossip.port or peer.port: choose another one", p)
		}
	}
}

// within reports whether path is dir or lies in it.
func within(path, dir string) bool {
	return path == dir || strings.HasPrefix(path, dir+"/")
}

// paths refuses identity paths that would copy something to other hosts that must be different
// on each.
func (d *decoder) paths(c *Config) {
	cp := c.Candidate.ControlPlane
	const base = "candidate.control_plane.identity"
	for i, id := range cp.Identity {
		at, path := d.nodes[base+"="+id], fmt.Sprintf("%s[%d]", base, i)
		for _, own := range []struct{ path, what string }{
			{c.Peer.PKIDir, "this host's own keys (peer.pki_dir)"},
			{c.Gossip.KeyFile, "relevo's own key (gossip.key_file)"},
			{c.DataDir, "relevo's own state (data_dir)"},
			{cp.Datastore.Path, "the datastore (datastore.path), which is replicated separately"},
		} {
			if own.path != "" && (within(own.path, id) || within(id, own.path)) {
				d.Fail(at, path, "%s would copy %s to other hosts: name narrower paths", yamlread.Quote(id), own.what)
			}
		}
		for j, other := range cp.Identity {
			if i != j && within(id, other) {
				d.Fail(at, path, "%s lies in %s, which is also in the list: remove one of them", yamlread.Quote(id), yamlread.Quote(other))
			}
		}
	}
	if cp.Datastore.Path != "" && within(cp.Datastore.Path, c.Peer.PKIDir) {
		d.Fail(d.nodes["candidate.control_plane.datastore.path"], "candidate.control_plane.datastore.path", "%s lies in peer.pki_dir: choose another folder for one of them", yamlread.Quote(cp.Datastore.Path))
	}
}

func (d *decoder) units(c *Config) {
	const base = "candidate.control_plane."
	cp := c.Candidate.ControlPlane
	if n := d.nodes[base+"units"]; n != nil && len(cp.Units) == 0 && len(n.Content) == 0 {
		d.Fail(n, base+"units", "is empty: at least one service is needed, such as [k3s.service]")
	}
	for i, u := range cp.StandbyUnits {
		if slices.Contains(cp.Units, u) {
			d.Fail(d.nodes[base+"standby_units="+u], fmt.Sprintf("%sstandby_units[%d]", base, i), "%s is also in units: a standby must not run it; remove it from one of the lists", yamlread.Quote(u))
		}
	}
}

func (d *decoder) address(c *Config) {
	v := c.Candidate.VIP
	if v == nil || !v.Address.IsValid() {
		return
	}
	if c.Advertise == v.Address.Addr() {
		d.Fail(d.nodes["candidate.vip.address"], "candidate.vip.address", "%s is this host's own address (advertise): the virtual IP moves between hosts and must be a free one", v.Address.Addr())
	}
}
