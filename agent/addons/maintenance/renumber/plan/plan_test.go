package plan

import (
	"net/netip"
	"slices"
	"strings"
	"testing"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/config"
)

var oldVIP, newVIP = netip.MustParsePrefix("10.0.0.25/24"), netip.MustParsePrefix("10.1.0.25/24")

// renumbered has the standby a, the master b and the worker c in the new network.
func renumbered() Cluster {
	state := State{Kind: config.KindK3s, VIP: oldVIP}
	facts := Facts{Network: "10.1.0.0/24", Inside: true, Stranded: true, Files: []string{"/etc/k3s"}}
	c := Cluster{Address: newVIP.Addr(), Hosts: []Host{
		{Node: "a", Role: api.RoleStandby, State: state, Facts: facts},
		{Node: "b", Role: api.RoleMaster, State: state, Facts: facts},
		{Node: "c", Role: api.RoleMember, Facts: facts},
	}}
	c.Hosts[2].Kubelet, c.Hosts[2].K3sNode = true, "c"
	return c
}

func TestJob(t *testing.T) {
	moved := func(h *Host) { h.VIP, h.Files, h.Stranded = newVIP, nil, false }
	off := func(h *Host) { *h = Host{Node: h.Node, Role: h.Role, SkipReason: "it is off", Unreachable: true} }
	const write, finish = "write:a write:b write:c ", " finish:a finish:b finish:c status:b"
	const all = write + "restart:b restart:a serve:b kubelet:c node:c" + finish
	for name, tc := range map[string]struct {
		hosts       string
		change      func(*Host)
		steps, says string
		due         bool
	}{
		"after the change":  {"", nil, all, "K3S_URL", true},
		"same network":      {"ab", func(h *Host) { h.Stranded = false }, all, "", false},
		"before the change": {"abc", func(h *Host) { h.Inside, h.Stranded = false, false }, "defer:a defer:b defer:c", "vip set 10.0.0.25` cancels", false},
		"wrong network":     {"abc", func(h *Host) { h.Inside = false }, "", "unused address in 10.1.0.0/24", false},
		"old DHCP lease":    {"a", func(h *Host) { h.Inside = false }, "", "reboot", true},
		"routed worker":     {"c", func(h *Host) { h.Inside = false }, all, "", true},
		"repeated":          {"abc", moved, "", "", true},
		"worker was off":    {"ab", moved, write + "serve:b kubelet:c node:c" + finish, "", true},
		"edited by hand":    {"ab", func(h *Host) { h.Files = nil }, all, "", true},
		"interrupted":       {"abc", func(h *Host) { moved(h); h.Marker.Files = []string{"x"} }, all, "", true},
		"cancelled":         {"abc", func(h *Host) { moved(h); h.Marker.Next.Address = oldVIP.Addr() }, "finish:a finish:b finish:c", "", true},
		"master is off":     {"b", off, "write:a write:c restart:a serve:a kubelet:c node:c finish:a finish:c status:a", "", true},
		"no candidate":      {"ab", off, "", "switch one on", false},
		"skipped standby":   {"a", func(h *Host) { h.SkipReason = "it fails" }, "", "a: it fails", true},
		"address in use":    {"b", func(h *Host) { h.Refusal = "in use" }, "", "b: in use", true},
		"no virtual IP":     {"ab", func(h *Host) { h.VIP = netip.Prefix{} }, "", "add `vip:`", true},
		"kubeadm":           {"ab", func(h *Host) { h.Kind = config.KindKubeadm }, strings.Replace(all, " node:c", "", 1), "endpoint move", true},
		"own units":         {"ab", func(h *Host) { h.Kind = config.KindUnits }, strings.Replace(all, " node:c", "", 1), "your kubelets", true},
	} {
		c := renumbered()
		for _, node := range tc.hosts {
			tc.change(&c.Hosts[node-'a'])
		}
		job := c.Job()
		var steps []string
		for _, s := range job.Steps {
			steps = append(steps, strings.TrimPrefix(s.Name, "vip-")+":"+s.Node)
		}
		said := strings.Join(slices.Concat(job.Warnings, job.Obstacles), "; ")
		if strings.Join(steps, " ") != tc.steps || !strings.Contains(said, tc.says) || c.Due() != tc.due {
			t.Errorf("%s: %v, due %v, %q\nwant %s, %q", name, steps, c.Due(), said, tc.steps, tc.says)
		}
	}
}

func TestParseAddress(t *testing.T) {
	for _, text := range []string{"10.1.0.25", " 10.1.0.25/24\n"} {
		if a, err := ParseAddress(text); err != nil || a != newVIP.Addr() {
			t.Errorf("%q: %v, %v", text, a, err)
		}
	}
	for _, text := range []string{"", "none", "10.1.0", "10.1.0.25/40", "fd00::1", "127.0.0.1", "0.0.0.0", "224.0.0.1", "255.255.255.255"} {
		if _, err := ParseAddress(text); err == nil {
			t.Errorf("%q is accepted", text)
		}
	}
}

// settings has VIP where the address changes.
const settings = "tls-san: [VIP,VIP, 10.0.0.250, 110.0.0.25, 10.0.0.25.nip.io]\r\nK3S_URL='https://VIP:6443'\n  # was 10.0.0.25\n" +
	"- service-account-issuer=https://10.0.0.25:6443\n'--node-name' \\\n '10.0.0.25' --advertise-address=VIP"

func TestApply(t *testing.T) {
	got := Replacements{oldVIP.Addr(): newVIP.Addr()}.Apply([]byte(strings.ReplaceAll(settings, "VIP", "10.0.0.25")))
	if want := strings.ReplaceAll(settings, "VIP", "10.1.0.25"); string(got) != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

// FuzzApply: swapping two addresses twice restores the text.
func FuzzApply(f *testing.F) {
	f.Add(strings.ReplaceAll(settings, "VIP", "10.0.0.25"))
	swap := Replacements{oldVIP.Addr(): newVIP.Addr(), newVIP.Addr(): oldVIP.Addr()}
	f.Fuzz(func(t *testing.T, text string) {
		if got := swap.Apply(swap.Apply([]byte(text))); string(got) != text {
			t.Errorf("%q became %q", text, got)
		}
	})
}
