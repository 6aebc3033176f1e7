package judge

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/storage"
	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/failover/pods"
	"relevo.dev/relevo/agent/kube"
)

var now = time.Date(2026, 1, 2, 12, 0, 0, 0, time.UTC)

const (
	claimed  = `"volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}],`
	device   = `"volumes": [{"name": "v", "hostPath": {"path": "/dev/ttyUSB0"}}],`
	local    = `"local": {"path": "/srv/data"}, "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["n2"]}]}]}}`
	longhorn = `"csi": {"driver": "driver.longhorn.io"}, "accessModes": ["ReadWriteOnce"]`
)

// scene has three hosts, of which n1 is the master.
type scene struct {
	Cluster
	testing.TB
}

func newScene(t testing.TB) *scene {
	s := &scene{TB: t}
	s.Now = now
	s.Outlook = pods.Outlook{At: now, Master: "n1", Voters: 3, Voting: []string{"n1", "n2", "n3"}}
	for _, name := range s.Outlook.Voting {
		h := Host{Name: name, Member: true, Node: kube.Node{Name: name, Address: "10.0.0." + name[1:], Labels: map[string]string{"host": name}}}
		h.Capacity.Status.Allocatable = map[string]string{"memory": "1Gi"}
		s.Hosts = append(s.Hosts, h)
	}
	return s
}

func (s *scene) list() []api.WorkloadStatus { return Statuses(Services(&s.Cluster)) }

func (s *scene) decode(into any, format string, args ...any) {
	if err := json.Unmarshal(fmt.Appendf(nil, format, args...), into); err != nil {
		s.Fatal(err)
	}
}

// add adds a controller with a pod that has been ready on n2 for a day. spec has fields, each followed by a comma.
func (s *scene) add(kind, name, spec string) {
	c, err := NewController(kind, fmt.Appendf(nil, `{"metadata": {"namespace": "home", "name": %q},
		"spec": {"replicas": 1, "strategy": {"type": "RollingUpdate"}, "template": {"spec": {%s "dnsPolicy": "Default"}}}}`, name, spec))
	if err != nil {
		s.Fatal(err)
	}
	if kind == Deployment {
		kind, name = "ReplicaSet", name+"-5d8"
	}
	var pod Pod
	s.decode(&pod, `{"metadata": {"namespace": "home", "creationTimestamp": %q, "labels": {"pod-template-hash": "5d8"},
		"ownerReferences": [{"kind": %q, "name": %q, "controller": true}]},
		"spec": {"tolerations": [{"key": "node.kubernetes.io/unreachable", "effect": "NoExecute", "tolerationSeconds": 300}], %s "nodeName": "n2"},
		"status": {"conditions": [{"type": "Ready", "status": "True", "lastTransitionTime": %[1]q}]}}`, "2026-01-01T11:00:00Z", kind, name, spec)
	s.Controllers = append(s.Controllers, c)
	s.Pods = append(s.Pods, pod)
}

func (s *scene) bind(spec string) {
	s.decode(&s.Volumes, `[{"metadata": {"name": "pv"}, "spec": {"claimRef": {"namespace": "home", "name": "data"}, %s}}]`, spec)
}

// protect gives the claim a copy on n3.
func (s *scene) protect(auto *api.AutoFailover) *storage.Overview {
	s.bind(local)
	s.Volumes[0].Volume = s.Volumes[0].Protected("home", "/srv", "here")
	record := &plan.Record{Name: "ns.home", Primary: plan.Place{Host: "n2", Node: "n2"}, Claims: make([]plan.Claim, 1), Copy: &plan.Copy{Place: plan.Place{Host: "n3", Node: "n3"}}}
	record.Claims[0].Name = "data"
	situation := plan.Situation{Name: record.Name, Host: record.Primary, Copy: plan.CopyUsable, CopyHost: "n3"}
	if auto != nil {
		record.AutoFailover = new(plan.AutoFailover)
		situation.Failover = new(plan.FailoverState)
	}
	if auto != nil && !auto.Ready {
		situation.Failover.Forecast = plan.Decision{Reason: plan.ReasonBusy, Err: errors.New("it is busy")}
	}
	s.Records = []storage.Overview{{Record: record, Situation: situation, Namespace: "home", App: api.App{CopyBoard: "n3", Copied: now.Add(-20 * time.Second), AutoFailover: auto}}}
	return &s.Records[0]
}

// lose silences n2. Kubernetes has not noticed yet.
func (s *scene) lose(ago time.Duration) {
	s.Hosts[1].Silent = true
	s.Hosts[1].LastHeard = now.Add(-ago)
}

// replace puts a pod that has never been ready in the place of the first.
func (s *scene) replace(node string, ago time.Duration) {
	p := &s.Pods[0]
	p.Ready = false
	p.Spec.NodeName = node
	p.Created, p.Started, p.Changed = now.Add(-ago), now.Add(-ago), now.Add(-ago)
}

func TestForecast(t *testing.T) {
	ready := &api.AutoFailover{Ready: true}
	for _, c := range []struct {
		kind, spec string
		change     func(*scene)
		want       string
	}{
		{Deployment, "", nil, "is replaced within seconds"},
		{Deployment, device, nil, "stays down: needs /dev/ttyUSB0"},
		{Deployment, `"nodeSelector": {"host": "n2"},`, nil, "stays down: deployment/web is pinned by its nodeSelector host=n2"},
		{Deployment, `"containers": [{"resources": {"requests": {"memory": "2Gi"}}}],`, nil, "stays down: it needs 2148 MB of memory"},
		{Deployment, `"tolerations": [{"operator": "Exists", "tolerationSeconds": null}],`, nil, "waits for `relevo lost`: it tolerates"},
		{StatefulSet, "", nil, "waits for `relevo lost`: a StatefulSet"},
		{Deployment, "", func(s *scene) { s.Outlook.Paused = true }, "is replaced by Kubernetes after 6m: the cluster is paused"},
		{Deployment, "", func(s *scene) { s.Hosts[1].Member = false }, "is replaced by Kubernetes after 6m: n2 does not run relevo"},
		{Deployment, "", func(s *scene) { s.Outlook.Voting = []string{"n1", "n2"} }, "stays down: without n2 the voters have no majority"},
		{Deployment, "", func(s *scene) {
			s.Outlook.Nodes = []kube.Node{{Name: "n1"}, {Name: "n2"}, {Name: "n4", Unheard: true, NotReady: "silent"}}
		}, "is replaced by Kubernetes after 6m: too many hosts would be down"},
		{Deployment, "", func(s *scene) {
			s.Hosts = s.Hosts[:2]
			s.decode(&s.Hosts[0].Capacity, `{"spec": {"taints": [{"key": "control-plane", "effect": "NoSchedule"}]}}`)
		}, "stays down: n1 has the taint control-plane"},
		{Deployment, "", func(s *scene) {
			s.Pods = append(s.Pods, s.Pods[0])
			s.Pods[1].Spec.NodeName = "n3"
		}, "keeps running on the others"},
		{Deployment, claimed, func(s *scene) { s.bind(local) }, "data is lost: `sudo relevo workloads protect web`"},
		{Deployment, claimed, func(s *scene) { s.bind(`"nfs": {"server": "nas"}`) }, "is replaced by Kubernetes after 6m"},
		{Deployment, claimed, func(s *scene) { s.bind(`"nfs": {"server": "10.0.0.2"}`) }, "stays down: n2 is its NFS server"},
		{Deployment, claimed, func(s *scene) {
			s.bind(longhorn)
			s.Attached = []string{"pv"}
		}, "waits for `relevo lost`: its volume stays attached"},
		{Deployment, claimed, func(s *scene) { s.protect(nil) }, "waits for `relevo lost`, then moves to n3, copy 20s old"},
		{Deployment, claimed, func(s *scene) { s.protect(ready) }, "moves to n3, copy 20s old"},
		{Deployment, claimed, func(s *scene) { s.protect(&api.AutoFailover{}).Situation.Failover.Lacks = "no image" }, "stays down: no image"},
		{Deployment, claimed, func(s *scene) { s.protect(nil).Situation.Copy = plan.NoCopy }, "data would be lost: it has no copy yet"},
		{Deployment, claimed, func(s *scene) {
			s.protect(nil)
			s.add(Deployment, "worker", claimed+`"nodeSelector": {"host": "n2"},`)
		}, "stays down: deployment/worker is pinned"},
		{Deployment, claimed, func(s *scene) {
			s.protect(nil)
			s.Hosts[2].Silent = true
		}, "stays down: n3, which has its copy"},
		{Deployment, claimed, func(s *scene) {
			s.protect(ready)
			s.Outlook.Master, s.Outlook.NoStandby = "n2", "none is ready"
		}, "stays down: n2 is the master, and none is ready"},
	} {
		s := newScene(t)
		s.add(c.kind, "web", c.spec)
		if c.change != nil {
			c.change(s)
		}
		if w := s.list()[0]; w.State != api.WorkloadRunning || !strings.HasPrefix(w.Forecast.Text(now), c.want) {
			t.Errorf("it is %s, and %q; want %q", w.State, w.Forecast.Text(now), c.want)
		}
	}
}

func TestState(t *testing.T) {
	moved := func(s *scene, verb api.Verb, ago time.Duration) {
		s.protect(nil).Record.Moves = []api.Move{{At: now.Add(-ago), From: "n1", To: "n2", Verb: verb}}
		s.replace("n2", ago)
	}
	for name, c := range map[string]struct {
		spec     string
		change   func(*scene)
		line, do string // their beginning, and a part
		alarm    bool
	}{
		"only the agent is gone": {"", func(s *scene) { s.lose(5 * time.Second) }, "running", "", false},
		"it is being replaced":   {"", func(s *scene) { s.lose(20 * time.Second) }, "down 20s: n2 does not answer", "", true},
		"it needs its host":      {device, func(s *scene) { s.lose(4 * time.Minute) }, "down 4m: n2 does not answer", "switch n2 on", true},
		"it is scaled to zero":   {"", func(s *scene) { s.Controllers[0].Spec.Replicas = 0 }, "stopped", "", false},
		"it crashes":             {"", func(s *scene) { s.replace("n2", time.Hour) }, "unready 60m", "", false},
		"its disk has failed":    {device, func(s *scene) { s.Hosts[1].Node.DiskFailed = true }, "impaired: the disk of n2", "cut the power", true},
		"a planned move":         {claimed, func(s *scene) { moved(s, api.VerbAppMove, time.Minute) }, "down 1m: it has moved to n2", "", false},
		"dead since its move":    {claimed, func(s *scene) { moved(s, api.VerbAppMove, 72*time.Hour) }, "down 3d: it has moved to n2", "kubectl", true},
		"it was restored": {claimed, func(s *scene) {
			s.protect(nil).Record.Moves = []api.Move{{At: now.Add(-time.Minute), From: "n1", To: "n2", Verb: api.VerbAppRestore}}
		}, "running, restored 1m ago", "", false},
		"it ran after its move": {claimed, func(s *scene) {
			moved(s, api.VerbLost, time.Hour)
			s.Pods[0].Changed = now.Add(-time.Minute)
		}, "unready 1m", "", false},
		"it was broken before": {"", func(s *scene) {
			s.replace("n2", time.Hour)
			s.lose(time.Minute)
		}, "unready", "", false},
		"it was crashing before": {"", func(s *scene) {
			s.replace("n2", time.Minute)
			s.Pods[0].restarts = 5
			s.lose(time.Minute)
		}, "unready", "", false},
		"its host reboots": {device, func(s *scene) {
			s.lose(4 * time.Minute)
			s.Hosts[1].Excused = true
		}, "down 4m: n2 was shut down", "switch n2 on", false},
		"it waits for a person": {claimed, func(s *scene) {
			s.protect(nil)
			s.lose(time.Minute)
		}, "down 1m", "relevo lost n2", true},
		"its host has another name": {claimed, func(s *scene) {
			s.protect(nil)
			s.Hosts[1].Node.NotReady = "silent"
			s.Hosts[1].Node.SecondNode = "raspberrypi"
		}, "impaired: the kubelet of n2 runs as the Node raspberrypi", "give n2 its host name back", true},
		"its data disk has failed": {claimed, func(s *scene) {
			s.protect(nil).Situation.Fault = plan.FaultDataDisk
		}, "impaired: its data disk on n2", "relevo lost n2", true},
		"it does not start without its data disk": {claimed, func(s *scene) {
			s.protect(nil).Situation.Fault = plan.FaultDataDisk
			s.replace("n2", time.Hour)
		}, "down 60m: its data disk on n2", "reboot that host", true},
		"it is pinned to a failed disk": {claimed + `"nodeSelector": {"host": "n2"},`, func(s *scene) {
			s.protect(nil).Situation.Fault = plan.FaultDisk
			s.Hosts[1].Node.DiskFailed = true
		}, "impaired: the disk of n2", "cut the power", true},
		"its agent hangs": {claimed, func(s *scene) {
			s.protect(&api.AutoFailover{})
			s.lose(time.Second)
		}, "impaired: the agent of n2", "restart relevo", true},
		"its data is on a host that is off": {claimed, func(s *scene) {
			s.bind(local)
			s.lose(time.Hour)
			s.Hosts[1].Node.Off = true
			s.replace("", time.Minute)
		}, "down 60m: n2 is off", "switch n2 on", true},
		"it broke long after a host was lost for good": {"", func(s *scene) {
			s.Losses = []api.HostLoss{{Node: "n2", At: now.Add(-72 * time.Hour), Serving: []string{"home/web-5d8"}}}
			s.lose(72 * time.Hour)
			s.Hosts[1].Node.Off = true
			s.replace("n3", time.Hour)
		}, "unready 60m", "", false},
		"its replacement is stuck, and its host is back": {device, func(s *scene) {
			s.Losses = []api.HostLoss{{Node: "n2", At: now.Add(-time.Hour), Serving: []string{"home/web-5d8"}}}
			s.replace("n3", 55*time.Minute)
		}, "down 60m: since the loss of n2", "kubectl", true},
	} {
		s := newScene(t)
		s.add(Deployment, "web", c.spec)
		c.change(s)
		w := s.list()[0]
		if !strings.HasPrefix(w.Line(now), "web: "+c.line) || !strings.Contains(w.Do, c.do) || (w.Do == "") != (c.do == "") || w.Alarming() != c.alarm {
			t.Errorf("%s: %q, do %q, alarm %v", name, w.Line(now), w.Do, w.Alarming())
		}
		checkCodes(t, name, w)
	}
}

// checkCodes checks that a program can tell why a service does not run, and what to do, without reading a sentence.
func checkCodes(t *testing.T, name string, w api.WorkloadStatus) {
	t.Helper()
	needsHost := w.Cause != "" && w.Cause != api.CausePod
	if (w.Why == "") != (w.Cause == "") || (w.Do == "") != (w.Remedies == "") || (needsHost && w.Values.Node == "") {
		t.Errorf("%s: %q and %q have the codes %q and %q, with %+v", name, w.Why, w.Do, w.Cause, w.Remedies, w.Values)
	}
}

func TestSummaryHasPlannedInterruptions(t *testing.T) {
	for lasts, planned := range map[time.Duration]bool{10 * time.Second: true, 2 * time.Minute: false} {
		s := newScene(t)
		s.add(Deployment, "web", claimed)
		s.bind(local)
		s.drain(lasts)
		if summary := Summary(&s.Cluster, s.list()); (len(summary.Interrupted) == 1) != planned || (len(summary.Affected) == 1) == planned {
			t.Errorf("after a drain of %v: %+v", lasts, summary)
		}
	}
}

func TestTitleDoesNotRepeatTheNamespace(t *testing.T) {
	s := newScene(t)
	name := api.ServiceApp("home", "home")
	s.protect(nil).Record.Name = name
	if titles := Summary(&s.Cluster, nil).Titles; len(titles) != 1 || titles[0] != (api.RecordTitle{Name: name, Title: "home"}) {
		t.Errorf("the titles are %+v", titles)
	}
	// "home" alone would also name the other services of that namespace.
	if command := api.AppCommand("restore", name); command != "`sudo relevo volume restore home/home`" {
		t.Errorf("the command is %s", command)
	}
}

// BenchmarkWorkloads decodes and judges 500 Deployments with a pod each.
func BenchmarkWorkloads(b *testing.B) {
	for b.Loop() {
		s := newScene(b)
		for i := range 500 {
			s.add(Deployment, fmt.Sprint("web", i), `"unread": "`+strings.Repeat("x", 5000)+`",`)
		}
		if summary := Summary(&s.Cluster, s.list()); summary.Survives != 500 {
			b.Fatalf("%+v", summary)
		}
	}
}
