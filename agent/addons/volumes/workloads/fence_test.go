package workloads

import (
	"encoding/json"
	"errors"
	"strings"
	"testing"

	"relevo.dev/relevo/agent/addons/volumes/workloads/judge"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/failover/pods"
	"relevo.dev/relevo/agent/kube"
)

func TestPlanFences(t *testing.T) {
	seen := &judge.Cluster{Outlook: pods.Outlook{Master: "n1", Voters: 3, Voting: []string{"n1", "n2", "n3"}}}
	for _, name := range seen.Outlook.Voting {
		seen.Hosts = append(seen.Hosts, judge.Host{Name: name, Member: true, Node: kube.Node{Name: name}})
	}
	db, err := judge.NewController(judge.StatefulSet, []byte(`{"metadata": {"namespace": "home", "name": "db"}, "spec": {"replicas": 1, "template": {"spec": {}}}}`))
	seen.Controllers = []judge.Controller{db}
	const running = `[{"metadata": {"namespace": "home", "ownerReferences": [{"kind": "StatefulSet", "name": "db", "controller": true}]},
		"spec": {"nodeName": "n2"}, "status": {"conditions": [{"type": "Ready", "status": "True"}]}},
		{"spec": {"nodeName": "n3", "volumes": [{"nfs": {"server": "n2.local"}}]}}]`
	if err := errors.Join(err, json.Unmarshal([]byte(running), &seen.Pods)); err != nil {
		t.Fatal(err)
	}
	for i, step := range []struct {
		fence, force bool
		obstacle     error
		want         api.ProtectAction
		consent      judge.Consent
	}{
		{true, false, nil, api.ProtectRefused, ""},
		{true, true, errors.New("its kernel is too old"), api.ProtectRefused, ""},
		{true, true, nil, api.ProtectFence, judge.Insisted},
		{true, false, nil, api.ProtectNothing, judge.Insisted},
		{true, false, errServesDHCP, api.ProtectNothing, judge.Insisted},
		{false, false, nil, api.ProtectUnfence, ""},
		{false, false, nil, api.ProtectNothing, ""},
		{true, true, errServesDHCP, api.ProtectFence, judge.Insisted},
	} {
		p := protector{order: api.Order{Fence: &step.fence, Force: step.force}, refusals: new(refusals)}
		p.fences = planFences(p.order, seen, judge.Services(seen), func(string) error { return step.obstacle })
		lines := p.run(t.Context(), judge.Services(seen)).Services
		if len(lines) != 1 || lines[0].Action != step.want || seen.Consents["StatefulSet_home_db"] != step.consent {
			t.Errorf("step %d: got %+v and %v", i, lines, seen.Consents)
		} else if price := strings.Join(lines[0].Price, " "); step.want == api.ProtectFence && !strings.Contains(price, "n2 is its NFS server") {
			t.Errorf("the price omits the pod that loses its storage: %s", price)
		}
	}
}

func TestPlanFencesWithServers(t *testing.T) {
	surveys := []hostSurvey{
		{host: "n1", Stops: []string{"the tunnel wg0"}},
		{host: "n2", PodServesDHCP: true},
		{host: "n3", err: errors.New("too old")},
	}
	if checkServers(surveys, "n1") != nil || checkServers(surveys, "n2") != errServesDHCP || checkServers(surveys, "n3") == nil {
		t.Error("want only n1 to pass")
	}
	if lines := describeLosses(surveys); len(lines) != 2 || !strings.Contains(lines[0], "wg0") || !strings.Contains(lines[1], "n3 is silent is not known") {
		t.Errorf("got %q", lines)
	}
}
