package setup

import (
	"context"
	"fmt"
	"net/netip"

	"relevo.dev/relevo/agent/controlplane/detect"
	"relevo.dev/relevo/agent/controlplane/k3s"
	"relevo.dev/relevo/agent/util/sanitize"
	"relevo.dev/relevo/systemd"
)

// k3sFiles changes the configuration of k3s for a failover: the virtual IP is added, and the
// settings that only the server knows get a file of their own. `init` and `join` propose the
// changes, and write them when the host is a member.
type k3sFiles struct {
	Dialogue
	root   string // "/"; tests use another
	reload func(ctx context.Context) error
	master map[string][]string // the settings of the master's k3s, for a host that joins

	plan k3s.Plan // the accepted changes
	unit string   // unit of the server; "" = there is none
	runs string   // the unit that runs here: the server's or the agent's
}

func newK3sFiles() k3sFiles {
	return k3sFiles{root: "/", reload: func(ctx context.Context) error {
		if !SystemdRuns() {
			return nil
		}
		m := systemd.NewManager()
		defer m.Close()
		return m.Reload(ctx)
	}}
}

// propose shows the changes that k3s needs for the virtual IP, and asks whether to write them.
// vip is invalid if the host has none.
func (k *k3sFiles) propose(found detect.Found, vip netip.Addr, survey func(string) (detect.Network, error)) error {
	if found.Server == nil && found.Agent == nil {
		return nil
	}
	if found.Server != nil {
		k.unit = found.Units[0]
	}
	k.runs = found.Unit
	wishes, err := k.wishes(found, vip, survey)
	if err != nil {
		return err
	}
	plan, err := k3s.Separate(k.root, k.unit, found.Server, wishes...)
	if err != nil {
		k.Say("k3s's files are not changed: %s.", sanitize.Printable(err.Error()))
		if vip.IsValid() && found.Server != nil {
			k.Say("  By hand, %s,\n  and do the same with `advertise-address: %s`.", k3s.AdviseServer(found.Server, "tls-san: ["+vip.String()+"]"), vip)
		}
		return nil
	}
	if plan.Empty() {
		return nil
	}
	if len(plan.Moved) > 0 {
		k.Say("`k3s agent` exits on settings that only the server knows. These move into a file that only the server reads:")
		for _, m := range plan.Moved {
			k.Say("  %s", sanitize.Printable(m))
		}
	}
	if len(plan.Added) > 0 {
		k.Say("New settings of k3s:")
		for _, a := range plan.Added {
			k.Say("  %s", sanitize.Printable(a))
		}
	}
	k.Say("Files to write:")
	for _, path := range plan.Paths() {
		k.Say("  %s", path)
	}
	if !k.Yes && k.In == nil {
		k.Say("k3s's files are not changed, since there is no terminal to ask on and --yes was not given: docs/k3s.md describes the changes by hand.")
		return nil
	}
	agreed, err := k.askYes("Write these files, and keep copies of the old ones", "yes")
	if agreed {
		k.plan = plan
	}
	return err
}

// wishes returns the settings that k3s needs. They include this host's own address if that is
// fixed.
func (k *k3sFiles) wishes(found detect.Found, vip netip.Addr, survey func(string) (detect.Network, error)) ([]k3s.FlagValue, error) {
	if !vip.IsValid() || found.Server == nil {
		return nil, nil
	}
	out := []k3s.FlagValue{{Flag: "tls-san", Value: vip.String()}, {Flag: "advertise-address", Value: vip.String()}}
	out = append(out, found.Server.MissingSharedFlags(k.master)...)
	isSet := len(found.Server.All("node-ip")) > 0 && (found.Agent == nil || len(found.Agent.All("node-ip")) > 0)
	n, err := survey("")
	n, _ = n.Of(vip)
	if isSet || err != nil || !n.Own.IsValid() || n.Own.Addr() == vip {
		return out, nil
	}
	isFixed := !n.InDHCP(n.Own.Addr())
	if !isFixed {
		if isFixed, err = k.reserved(n.Own.Addr()); err != nil {
			return nil, err
		}
	}
	if !isFixed {
		k.Say("k3s may use the virtual IP, %s, as this host's own address. To prevent that, reserve %s for this\nhost in the router, and write `node-ip: %[2]s` into %s.", vip, n.Own.Addr(), k3s.ConfigFile)
		return out, nil
	}
	return append(out, k3s.FlagValue{Flag: "node-ip", Value: n.Own.Addr().String()}), nil
}

// reserved asks whether the DHCP server always gives this host the same address. If the address
// changed, k3s would not start with the old one as node-ip.
func (k *k3sFiles) reserved(own netip.Addr) (bool, error) {
	return k.askYes(fmt.Sprintf("Does the router always give %s to this host", own), "no")
}

// carryOut writes the accepted changes. It does not restart k3s.
func (k *k3sFiles) carryOut(ctx context.Context) error {
	if k.plan.Empty() {
		return nil
	}
	fail := func(err error) error {
		return fmt.Errorf("this host is a member now, but k3s's files could not be written: %w; docs/k3s.md describes the changes by hand", err)
	}
	if err := k.write(k.plan); err != nil {
		return fail(err)
	}
	if k.plan.Reload {
		if err := k.reload(ctx); err != nil {
			return fail(err)
		}
	}
	if _, nodes := k.plan.Files[k3s.ConfigFile]; k.runs == k.unit || nodes {
		k.Say("k3s uses the new settings after a restart. At a quiet moment, run:\n  sudo systemctl restart %s", k.runs)
	}
	return nil
}

// write writes files, and tells where the old ones are.
func (k *k3sFiles) write(plan k3s.Plan) error {
	kept, err := plan.Write(k.root)
	for _, path := range plan.Paths() {
		if kept[path] != "" {
			k.Say("The old %s was saved as %s.", path, kept[path])
		}
	}
	return err
}
