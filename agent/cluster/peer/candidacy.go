package peer

import (
	"encoding/json"
	"net/netip"
	"path/filepath"
	"strings"
)

// Candidacy tells a host that joins what it needs to become a candidate beside the master. It names
// files, and holds none.
type Candidacy struct {
	Node    string `json:"node"`              // the member whose control plane it describes
	Address string `json:"address,omitempty"` // where that member is reached
	// Section is the section `candidate:` of relevo.yaml, see config.ReadShared.
	Section string      `json:"section"`
	Units   []UnitFiles `json:"units,omitempty"`
	// K3s holds the settings that every k3s server of the cluster should have. The receiver chooses among them.
	K3s map[string][]string `json:"k3s,omitempty"`
	// Synchronous and PodFailover are not in Section, since stored invitations have them here, and one with an
	// unknown field is refused.
	Synchronous bool `json:"synchronous,omitempty"`
	PodFailover bool `json:"pod_failover,omitempty"`
}

// Empty reports whether it tells nothing.
func (c *Candidacy) Empty() bool {
	return c.Section == "" && len(c.K3s) == 0 && !c.Synchronous && !c.PodFailover
}

// UnitFiles names the files that a unit of the control plane consists of.
type UnitFiles struct {
	Unit    string   `json:"unit"`
	Program string   `json:"program,omitempty"`
	Files   []string `json:"files,omitempty"` // the unit file, its drop-ins, files of its environment
}

// Limits of a candidacy. A joining host refuses a whole answer of more than maxJoinReply.
const (
	maxCandidacy = 16 << 10
	maxUnits     = 32
	maxUnitFiles = 16
)

// offered returns what is sent to a host that joins: nil if there is nothing, or if it is too large.
func (c *Candidacy) offered() *Candidacy {
	if c == nil || c.Empty() {
		return nil
	}
	if b, err := json.Marshal(c); err != nil || len(b) > maxCandidacy {
		return nil
	}
	return c
}

// received returns the part of a candidacy from the network that a host may show. A person copies the
// names and paths into a shell, so that only harmless ones stay.
func (c *Candidacy) received() *Candidacy {
	if c.offered() == nil || ValidNode(c.Node) != nil {
		return nil
	}
	out := Candidacy{Node: c.Node, Section: c.Section, K3s: c.K3s, Synchronous: c.Synchronous, PodFailover: c.PodFailover}
	if a, err := netip.ParseAddr(c.Address); err == nil && a.Zone() == "" {
		out.Address = a.String()
	}
	for _, u := range c.Units[:min(len(c.Units), maxUnits)] {
		next := UnitFiles{Unit: u.Unit}
		if !harmless(u.Unit) {
			continue
		}
		if isPath(u.Program) {
			next.Program = u.Program
		}
		for _, f := range u.Files[:min(len(u.Files), maxUnitFiles)] {
			if isPath(f) {
				next.Files = append(next.Files, f)
			}
		}
		out.Units = append(out.Units, next)
	}
	return &out
}

// isPath reports whether s is an absolute path that is no flag either without its first slash.
func isPath(s string) bool {
	return filepath.IsAbs(s) && filepath.Clean(s) == s && !strings.HasPrefix(s, "/-") && harmless(s)
}

// harmless reports whether a text means only itself in a shell.
func harmless(s string) bool {
	return s != "" && len(s) <= 255 && strings.Trim(s, "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789/._-@:+") == ""
}
