package steps

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/addons/maintenance/jobs/step"
	"relevo.dev/relevo/agent/addons/maintenance/renumber/plan"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/controlplane/detect"
	"relevo.dev/relevo/agent/controlplane/kubeadm"
	"relevo.dev/relevo/agent/kube/kubeconfig"
)

func (t *task) facts(ctx context.Context) (f plan.Facts, err error) {
	lan, err := t.survey(t.Config.Interface)
	if err != nil {
		return f, err
	}
	found := t.Detect(ctx)
	e, err := t.planEdit(ctx, found, lan)
	if err != nil {
		return f, err
	}
	f = plan.Facts{Network: lan.Own.Masked().String(), Inside: e.own.IsValid(), Files: slices.Sorted(maps.Keys(e.files)),
		Kubelet: t.kubeletUnit(found) != "", K3sNode: t.k3sNode(ctx, found)}
	if v := t.configuredVIP(); v != nil {
		f.Stranded = lan.WhyOutside(v.Address.Addr()) != ""
		if f.Stranded && v.Interface != "" && v.Address.Contains(t.Address) { // that interface needs no address of its own
			f.Inside, f.Stranded = true, false
		}
	}
	if !f.Inside {
		f.Warnings = t.fixedAddressWarnings()
	}
	if t.First && t.Config.Candidate != nil {
		f.CA = kubeconfig.Fingerprint([]byte(step.ReadText(t.Root + t.Config.Candidate.ControlPlane.API.CAFile)))
		f.Refusal = cmp.Or(t.addressRefusal(ctx, lan), t.certificateRefusal(ctx))
	}
	return f, nil
}

// k3sNode returns the Node whose kubelet has to report after the move; "" = none, or its name is not predictable.
func (t *task) k3sNode(ctx context.Context, found detect.Found) string {
	s := found.Agent
	if s == nil || t.Config.Candidate == nil && t.isStopped(ctx, found.Standby) {
		return ""
	}
	if s.Get("with-node-id") == "true" || found.Server != nil && found.Server.Get("disable-agent") == "true" {
		return ""
	}
	hostname, _ := os.Hostname() // without a name the Node is not checked
	return strings.ToLower(cmp.Or(s.Get("node-name"), hostname))
}

// fixedAddressWarnings warns of settings that keep the agents apart in another network.
func (t *task) fixedAddressWarnings() (warnings []string) {
	if t.Config.Advertise.IsValid() {
		warnings = append(warnings, "the configuration has `advertise`, so the agent does not start once that address is gone: remove the key, or correct it then")
	}
	if t.Config.MDNS.Backend == config.BackendOff {
		warnings = append(warnings, "mDNS is off, so the agent needs the new address of another member under `join` in its configuration")
	}
	return warnings
}

func (t *task) addressRefusal(ctx context.Context, lan detect.Network) string {
	at, inside := lan.Of(t.Address)
	s, _ := t.Agent.Status(ctx) // without it the address is probed
	if !inside || s.VIP != nil && strings.HasPrefix(s.VIP.Address, t.Address.String()+"/") {
		return ""
	}
	refuse := func(why string) string {
		return fmt.Sprintf("%s cannot be the virtual IP: %s; choose another address", t.Address, why)
	}
	if why := lan.WhyNotVIP(t.Address); why != "" {
		return refuse(why)
	}
	for _, near := range s.Neighbours { // one without a master does not respond to ARP
		if near.VIP == t.Address.String() {
			return refuse("the cluster " + near.Cluster + " has it")
		}
	}
	owner, err := t.whoHas(ctx, at.Interface, t.Address)
	if err != nil {
		return fmt.Sprintf("check that %s is unused: %v; `sudo relevo doctor` there checks the network", t.Address, err)
	}
	if owner != "" {
		return refuse("the device " + owner + " has it")
	}
	return ""
}

// certificateRefusal finds a certificate that clients would reject, and that neither k3s nor relevo can reissue.
func (t *task) certificateRefusal(ctx context.Context) string {
	var path string
	switch t.kind() {
	case config.KindUnits:
		for _, unit := range t.Config.Candidate.ControlPlane.Units {
			path = cmp.Or(path, t.flagValue(ctx, unit, "tls-cert-file"))
		}
	case config.KindKubeadm:
		if !step.Exists(t.Root + kubeadm.Dir + "/pki/ca.key") {
			path = kubeadm.Dir + "/pki/apiserver.crt"
		}
	}
	chain := kubeconfig.Certificates([]byte(step.ReadText(t.Root + path)))
	if len(chain) == 0 || chain[0].VerifyHostname(t.Address.String()) == nil {
		return ""
	}
	return fmt.Sprintf("the API's certificate %s does not cover %s: reissue it there with both the old and the new address", path, t.Address)
}
