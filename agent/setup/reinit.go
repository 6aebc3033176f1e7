package setup

import (
	"context"
	"errors"
	"strings"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/config"
)

// Repeated reports whether this host is already what the flags ask for, and says so. Scripts can then repeat `relevo init`.
func (f *Init) Repeated(ctx context.Context) bool {
	p, err := f.resolve()
	if err != nil { // Run reports it
		return false
	}
	id := p.completeIdentity()
	if id == nil || f.Cluster != "" && f.Cluster != id.Cluster() || f.Node != "" && f.Node != id.Node() || !f.agreesWith(p.existing.Candidate) {
		return false
	}
	f.Say("This host is already %s in the cluster %s (%.8s…). Nothing was created or changed.", id.Node(), id.Cluster(), id.ClusterID())
	c := api.NewClient(p.existing.Socket)
	defer c.Close()
	if _, err := c.Status(ctx); errors.Is(err, api.ErrNotRunning) {
		f.Say("Its agent is not running: `sudo systemctl enable --now relevo` starts it.")
	}
	f.Say("`sudo relevo token create` prints the command for other hosts.")
	return true
}

// agreesWith reports whether --vote-only and --vip would have led to a configuration. Only a candidate has a virtual IP.
func (f *Init) agreesWith(c *config.Candidate) bool {
	switch {
	case c == nil:
		return true
	case f.VoteOnly:
		return false
	case c.VIP == nil:
		return f.Vip == "" || f.Vip == "none"
	}
	vip := strings.TrimSpace(f.Vip)
	return vip == "" || vip == c.VIP.Address.String() || vip == c.VIP.Address.Addr().String()
}
