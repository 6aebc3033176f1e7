package judge

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/addons/volumes/volumes/claims"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/kube"
)

func TestProtection(t *testing.T) {
	const stick = `"volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}, {"name": "d", "hostPath": {"path": "/dev/ttyUSB0"}}],`
	const affinity = `"affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution":
		{"nodeSelectorTerms": [{"matchExpressions": [{"key": "host", "operator": "In", "values": ["n2"]}]}]}}},`
	copied := func(s *scene) { s.protect(nil) }
	for name, c := range map[string]struct {
		spec   string
		change func(*scene)
		want   string // action, outcome, edit, and a + for each command
	}{
		"no data":              {"", nil, "none replaced"},
		"a claim":              {claimed, nil, "failover moves"},
		"only copied":          {claimed, copied, "failover moves"},
		"done":                 {claimed, func(s *scene) { s.protect(&api.AutoFailover{Ready: true}) }, "none moves"},
		"a device":             {stick, nil, "failover stays-down device"},
		"nodeName":             {claimed + `"nodeName": "n2",`, nil, "copy stays-down pin+++"},
		"pinned, copied":       {claimed + `"nodeName": "n2",`, copied, "none stays-down pin+++"},
		"pinned to its device": {device + `"nodeName": "n2",`, nil, "none stays-down device"},
		"affinity":             {affinity, nil, "none stays-down pin"},
		"hostNetwork":          {claimed + `"hostNetwork": true,`, nil, "copy waits host-network"},
		"hostNetwork, copied":  {claimed + `"hostNetwork": true,`, copied, "none waits host-network"},
		"hostPath":             {hostPath, nil, "none data-lost host-path++++++"},
		"shared hostPath":      {hostPath, func(s *scene) { s.add(Deployment, "worker", hostPath) }, "none data-lost host-path"},
		"pinned sharer":        {claimed, func(s *scene) { s.add(Deployment, "worker", claimed+affinity) }, "copy stays-down pin"},
		"pinned neighbour":     {claimed, func(s *scene) { s.add(Deployment, "worker", affinity) }, "failover moves"},
		"NFS":                  {claimed, func(s *scene) { s.bind(`"local": null, "nodeAffinity": null, "nfs": {"server": "nas"}`) }, "none evicted nfs"},
		"Recreate":             {"", func(s *scene) { s.Controllers[0].Spec.Strategy.Type = "Recreate" }, "none evicted recreate+"},
		"Recreate on NFS":      {`"volumes": [{"name": "v", "nfs": {"server": "nas"}}],`, func(s *scene) { s.Controllers[0].Spec.Strategy.Type = "Recreate" }, "none evicted nfs"},
		"toleration":           {`"tolerations": [{"operator": "Exists", "tolerationSeconds": null}],`, nil, "none waits toleration"},
		"a volume of Helm":     {claimed, func(s *scene) { s.Volumes[0].Metadata.Labels = map[string]string{"meta.helm.sh/release-name": "a"} }, "none data-lost volume"},
		"a voter is off":       {"", func(s *scene) { s.Outlook.Voting = []string{"n1", "n2"} }, "none stays-down switch-on"},
		"two voters":           {"", func(s *scene) { s.Outlook.Voting, s.Outlook.Voters = []string{"n1", "n2"}, 2 }, "none stays-down cluster"},
		"a stranger":           {claimed, func(s *scene) { s.Hosts[1].Member = false }, "refused data-lost"},
		"no pod failover":      {claimed, func(s *scene) { s.Outlook.Disabled = true }, "copy waits"},
		"pinned by an operator": {claimed + `"nodeName": "n2",`, func(s *scene) {
			s.Controllers[0].Metadata.OwnerReferences = []kube.Owner{{Kind: "Prometheus", Name: "main", Controller: true}}
		}, "copy stays-down pin"},
		"tied to its namespace": {claimed, func(s *scene) {
			record := s.protect(&api.AutoFailover{Ready: true}).Record
			record.Claims = append(record.Claims, plan.Claim{})
		}, "failover moves"},
	} {
		s := newScene(t)
		s.add(Deployment, "web", c.spec)
		s.bind(local)
		s.AutoFailover = new(true)
		if c.change != nil {
			c.change(s)
		}
		w := Services(&s.Cluster)[0]
		p := w.Protection
		got := string(p.Action) + " " + string(p.Outcome)
		if p.Edit != nil {
			got += " " + string(p.Edit.Code) + strings.Repeat("+", len(p.Edit.Commands))
		}
		advised := strings.Contains(w.Forecast.Why, "protect web")
		if got != c.want || w.Protectable != p.Action.Changes() || (advised && got != "failover moves") {
			t.Errorf("%s: %s, want %s: %+v", name, got, c.want, w)
		}
		s.Refusals = map[string]string{w.Key: "no room"}
		if s.list()[0].Protectable {
			t.Errorf("%s: a refused protection is advised", name)
		}
	}
}

// Only the owner's word lets a service start from a copy by itself, and only that ends it.
func TestAutoFailoverNeedsConsent(t *testing.T) {
	every := func(interval time.Duration, auto *api.AutoFailover) func(*scene) {
		return func(s *scene) { s.protect(auto).Record.SetInterval(interval) }
	}
	automatic := every(time.Minute, &api.AutoFailover{Ready: true})
	for name, c := range map[string]struct {
		spec   string
		change func(*scene)
		answer *bool
		want   string // action, outcome, interval, and whether the owner has the choice
	}{
		"a claim":          {claimed, nil, nil, "copy waits 0s true"},
		"declined":         {claimed, nil, new(false), "copy waits 0s true"},
		"hourly copies":    {claimed, every(time.Hour, nil), nil, "copy waits 1m0s true"},
		"its own interval": {claimed, every(7*time.Minute, nil), nil, "none waits 0s true"},
		"repeated":         {claimed, every(time.Minute, nil), nil, "none waits 0s true"},
		"agreed later":     {claimed, every(time.Minute, nil), new(true), "failover moves 0s false"},
		"it has it":        {claimed, automatic, nil, "none moves 0s false"},
		"it is ended":      {claimed, automatic, new(false), "copy waits 0s false"},
		"hostNetwork":      {claimed + `"hostNetwork": true,`, nil, nil, "copy waits 0s false"},
		"pinned":           {claimed + `"nodeName": "n2",`, nil, nil, "copy stays-down 0s false"},
		"its namespace has it": {claimed, func(s *scene) {
			record := s.protect(&api.AutoFailover{Ready: true}).Record
			record.Claims = append(record.Claims, plan.Claim{})
		}, nil, "failover moves 0s false"},
	} {
		s := newScene(t)
		s.add(Deployment, "web", c.spec)
		s.bind(local)
		s.AutoFailover = c.answer
		if c.change != nil {
			c.change(s)
		}
		p := Services(&s.Cluster)[0].Protection
		if got := fmt.Sprintf("%s %s %v %v", p.Action, p.Outcome, p.Every, p.MayFailOver); got != c.want {
			t.Errorf("%s: %s, want %s", name, got, c.want)
		}
	}
}

func TestEarlierData(t *testing.T) {
	s := newScene(t)
	s.add(Deployment, "web", claimed)
	s.bind(local)
	record := s.protect(nil).Record
	record.FormerClaims = []plan.FormerClaim{{Claim: record.Claims[0], Fate: plan.Replaced}}
	if w := s.list()[0]; w.Why != "it runs without its earlier data" || !strings.Contains(w.Do, "--copy earlier`") || w.Alarming() {
		t.Errorf("with a new claim: %+v", w)
	}
	record.SettleEarlier(record.Claims[0].Name)
	if w := s.list()[0]; w.LacksEarlierData || w.Why+w.Do != "" {
		t.Errorf("once accepted: %+v", w)
	}
}

func TestStoredHome(t *testing.T) {
	s := newScene(t)
	s.add(Deployment, "web", hostPath)
	s.Hosts[1].Capacity.Status.NodeInfo.MachineID = "old"
	w := Services(&s.Cluster)[0]
	s.Homes = map[string]Home{w.Key: w.Home}
	s.Pods[0].Spec.NodeName = "n3"
	if w := s.list()[0]; w.DataOn != "n2" || !strings.HasPrefix(w.Do, "`kubectl -n home patch deployment web -p '{") {
		t.Errorf("after a drain: %+v", w)
	}
	s.Pods[0].Spec.NodeName = "n2"
	s.Hosts[1].Capacity.Status.NodeInfo.MachineID = "new"
	if w := s.list()[0]; !strings.HasPrefix(w.Do, "`sudo relevo workloads accept-loss web`") {
		t.Errorf("on a new card: %+v", w)
	}
	s.Homes[w.Key] = s.HomeOn("n2")
	if w := s.list()[0]; w.State != api.WorkloadRunning {
		t.Errorf("once accepted: %+v", w)
	}
}

// A protection replaces a PersistentVolume, so the advice must not have one that the owner could commit.
func TestHostPathAdviceHasOnlyAClaim(t *testing.T) {
	s := newScene(t)
	s.add(Deployment, "web", hostPath)
	advice := func() string { return strings.Join(Services(&s.Cluster)[0].Protection.Edit.Commands, "\n") }
	first := advice()
	if strings.Contains(first, `"PersistentVolume"`) || !strings.HasPrefix(first, `sudo relevo volume adopt home/web-v 'n2:/srv/it'\''s'`) {
		t.Errorf("it advises %s", first)
	}
	dir := sourcesOf(s.Controllers[0].Spec.Template.Spec, "hostPath")[0].Path
	s.Volumes = []Volume{{Volume: claims.Adopted("home", "web-v", dir, kube.Node{Name: "n2"})}}
	if got := advice(); got != first {
		t.Errorf("after its first command it advises %s", got)
	}
	s.Volumes = []Volume{{Volume: claims.Adopted("home", "web-v", "/srv/other", kube.Node{Name: "n2"})}}
	if got := advice(); got != "" {
		t.Errorf("for a claim that exists it advises %s", got)
	}
	s.Volumes = nil
	s.Hosts[0].Member = false
	s.Hosts[2].Member = false
	if got := advice(); strings.Contains(got, "protect") {
		t.Errorf("without a second host it advises %s", got)
	}
}
