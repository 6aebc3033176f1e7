package cli

import (
	"bufio"
	"bytes"
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/controlplane/kubeadm"
	"relevo.dev/relevo/agent/controlplane/kubeadm/endpoint"
	"relevo.dev/relevo/agent/controlplane/kubeadm/endpoint/endpointtest"
	"relevo.dev/relevo/agent/setup"
)

func TestEndpointMove(t *testing.T) {
	for name, c := range map[string]struct {
		answer string // "" = there is no terminal
		yes    bool
		fails  string
		moved  bool
	}{
		"a person agrees":    {answer: "\n", moved: true},
		"a person does not":  {answer: "no\n"},
		"nobody is there":    {fails: "add --yes"},
		"--yes, in a script": {yes: true, moved: true},
	} {
		t.Run(name, func(t *testing.T) {
			k := endpointtest.New(t)
			k.HoldVIP()
			m, err := endpoint.Open(t.Context(), endpoint.Config{Dir: k.Dir, Record: filepath.Join(k.Dir, "record"), VIP: k.VIP})
			if err != nil {
				t.Fatal(err)
			}
			defer m.Close()
			var out bytes.Buffer
			e := endpointMover{setup.Dialogue{Out: &out, Yes: c.yes}}
			if c.answer != "" {
				e.In = bufio.NewReader(strings.NewReader(c.answer + "yes\n"))
			}
			k.AddToList("/api/v1/configmaps", "kube-system", "cilium-config", k.Own())
			before := k.Read("admin.conf")
			a := &App{Env: func(string) string { return "" }, Now: func() time.Time { return now }}
			changed, err := e.move(t.Context(), a, m)
			if changed != c.moved {
				t.Errorf("changed: %v", changed)
			}
			if (err != nil) != (c.fails != "") || err != nil && !strings.Contains(err.Error(), c.fails) {
				t.Fatal(err)
			}
			if moved := k.Read("admin.conf") != before; moved != c.moved || !strings.Contains(out.String(), "to do  admin.conf") || moved != strings.Contains(out.String(), "server: "+k.AtVIP()) || moved != strings.Contains(out.String(), "ConfigMap kube-system/cilium-config") {
				t.Errorf("moved: %v\n%s", moved, &out)
			}
			if !c.moved {
				return
			}
			again, err := endpoint.Open(t.Context(), endpoint.Config{Dir: k.Dir, Record: filepath.Join(k.Dir, "record"), VIP: k.VIP})
			noError(t, err)
			defer again.Close()
			moved := k.Read("admin.conf") + k.Read("record")
			if changed, err := e.move(t.Context(), a, again); err != nil || changed || k.Read("admin.conf")+k.Read("record") != moved {
				t.Errorf("a second move: %v, %v\n%s", changed, err, &out)
			}
			if changed, err := e.restore(t.Context(), m, false); err != nil || !changed || k.Read("admin.conf") != before {
				t.Errorf("%v\n%s", err, &out)
			}
			out.Reset()
			if changed, err := e.restore(t.Context(), m, false); err != nil || changed || !strings.HasPrefix(out.String(), "Nothing has to be taken back.") {
				t.Errorf("%v\n%s", err, &out)
			}
		})
	}
}

func TestKubeletFollowsVIP(t *testing.T) {
	k := endpointtest.New(t)
	conf := k.Read("admin.conf")
	k.Write("kubelet.conf", conf)
	vip, restarts := &api.VIP{Address: k.VIP.String() + "/24"}, 0
	var out bytes.Buffer
	follow := func(yes bool, vip *api.VIP) string {
		out.Reset()
		restart := func(context.Context) error { restarts++; return nil }
		noError(t, setup.Dialogue{Yes: yes, Out: &out}.FollowVIP(t.Context(), k.Dir, api.Status{VIP: vip}, restart))
		return out.String()
	}
	if said := follow(true, vip) + follow(true, nil) + follow(true, &api.VIP{}); said != "" {
		t.Errorf("on the master, or without a virtual IP: %s", said)
	}
	if err := os.Remove(filepath.Join(k.Dir, "manifests/kube-apiserver.yaml")); err != nil {
		t.Fatal(err)
	}
	if said := follow(true, vip); restarts > 0 || !strings.Contains(said, "After `sudo relevo kubernetes endpoint move` on the master, run this here") {
		t.Errorf("nobody has the virtual IP: %s", said)
	}
	k.HoldVIP()
	if err := kubeadm.ChangeAPIServerNames(k.Dir, []string{k.VIP.String()}, nil); err != nil {
		t.Fatal(err)
	}
	if said := follow(false, vip); restarts > 0 || !strings.Contains(said, "there is no terminal to ask on") {
		t.Errorf("nobody agreed: %s", said)
	}
	k.Write("kubelet.conf", strings.Replace(conf, "server: ", "server: &unusual ", 1)+"again: *unusual\n")
	if said := follow(true, vip); restarts > 0 || !strings.Contains(said, "its form is unusual") {
		t.Errorf("an unusual file: %s", said)
	}
	k.Write("kubelet.conf", conf)
	if said := follow(true, vip); restarts != 1 || k.Read("kubelet.conf") != strings.Replace(conf, k.Own(), k.AtVIP(), 1) {
		t.Errorf("%d restarts: %s", restarts, said)
	}
}
