package judge

import (
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
)

func TestFence(t *testing.T) {
	const key = "StatefulSet_home_web"
	serveOthers := func(s *scene) {
		s.add(Deployment, "films", `"volumes": [{"name": "v", "nfs": {"server": "10.0.0.2"}}],`)
		s.Pods[1].Spec.NodeName = "n3"
		s.Hosts[1].NoFence = "it has no lease"
	}
	onLonghorn := func(failedAt string) func(*scene) {
		return func(s *scene) {
			s.bind(`"csi": {"driver": "driver.longhorn.io", "volumeHandle": "v"}`)
			s.decode(&s.Replicas, `[{"spec": {"volumeName": "v", "nodeID": "n2", "healthyAt": "then"}},
				{"spec": {"volumeName": "v", "nodeID": "n3", "healthyAt": "then", "failedAt": %q}}]`, failedAt)
		}
	}
	for _, c := range []struct {
		consent Consent
		change  func(*scene)
		fenced  bool
		want    string
	}{
		{"", nil, false, "waits for `relevo lost`: a StatefulSet"},
		{"", func(s *scene) {
			s.add(StatefulSet, "db", "")
			s.Consents["StatefulSet_home_db"] = Agreed
		}, true, "moves: n2 has a fence for another service"},
		{Agreed, nil, true, "moves: n2 has a fence"},
		{Agreed, func(s *scene) { s.Hosts[1].NoFence = "it has Cilium" }, true, "waits for `relevo lost`: it has Cilium"},
		{Agreed, func(s *scene) { s.Outlook.Paused = true }, true, "waits for `relevo lost`: the cluster is paused"},
		{Agreed, func(s *scene) { s.Pods[0].Spec.Tolerations[0].Key = "" }, true, "waits for `relevo lost`"},
		{Agreed, func(s *scene) {
			s.lose(time.Minute)
			s.Hosts[1].Announced = true
		}, true, "waits for `relevo lost`: n2 has lifted its fence"},
		{Agreed, serveOthers, false, "waits for `relevo lost`: a fence would also stop home/films, since"},
		{Insisted, serveOthers, true, "waits for `relevo lost`: it has no lease"},
		{Agreed, onLonghorn(""), true, "moves"},
		{Agreed, onLonghorn("now"), false, "stays down: n2 has the only replica"},
		{Agreed, func(s *scene) { s.bind(`"iscsi": {"targetPortal": "10.0.0.2:3260"}`) }, false, "stays down: n2 is its iSCSI target"},
	} {
		s := newScene(t)
		s.add(StatefulSet, "web", claimed)
		s.bind(`"nfs": {"server": "nas"}`)
		s.Consents = map[string]Consent{key: c.consent}
		if c.change != nil {
			c.change(s)
		}
		all := Services(&s.Cluster)
		got := all[slices.IndexFunc(all, func(s Service) bool { return s.Key == key })].Forecast.Text(now)
		if hosts := FencedHosts(&s.Cluster); !strings.HasPrefix(got, c.want) || hosts["n2"] != c.fenced || hosts["n3"] {
			t.Errorf("got %q and the fences %v, want %q", got, hosts, c.want)
		}
	}
}

func TestStorageOnLostHost(t *testing.T) {
	s := newScene(t)
	s.add(Deployment, "films", `"volumes": [{"name": "v", "nfs": {"server": "10.0.0.2"}}],`)
	s.Pods[0].Spec.NodeName = "n3"
	s.Hosts[1].Silent = true
	if got := s.list()[0]; got.State != api.WorkloadRunning {
		t.Errorf("only the agent of its server is silent: got %+v", got)
	}
	s.Hosts[1].LastHeard = now.Add(-time.Minute)
	got := s.list()[0]
	if got.State != api.WorkloadImpaired || got.Incident != "n2" || !strings.Contains(got.Do, "switch n2 on") || strings.Contains(got.Do, "relevo lost") {
		t.Errorf("its server is lost: got %+v", got)
	}
}

func TestFenceOfHostNetwork(t *testing.T) {
	s := newScene(t)
	s.add(Deployment, "web", claimed+`"hostNetwork": true,`)
	s.bind(local)
	expect := func(action api.ProtectAction, fence, unfence bool) {
		t.Helper()
		if p := Services(&s.Cluster)[0].Protection; p.Action != action || p.Fence != fence || p.Unfence != unfence {
			t.Errorf("got %+v, want %s", p, action)
		}
	}
	expect(api.ProtectCopy, false, false)
	s.Consents = map[string]Consent{"Deployment_home_web": Agreed}
	if p := Services(&s.Cluster)[0].Protection; p.Action != api.ProtectCopy || !p.FenceNeedsFailover {
		t.Errorf("a fence alone gives %+v", p)
	}
	s.AutoFailover = new(true)
	expect(api.ProtectFailover, true, false)
	s.protect(nil)
	expect(api.ProtectFailover, true, false)
	s.protect(&api.AutoFailover{Ready: true}).Record.AutoFailover.WholeHost = true
	expect(api.ProtectNothing, true, false)
	s.Consents = nil
	s.AutoFailover = nil
	expect(api.ProtectCopy, false, true)
}
