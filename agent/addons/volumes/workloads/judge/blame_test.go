package judge

import (
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/api"
)

const hostPath = `"volumes": [{"name": "v", "hostPath": {"path": "/srv/it's", "type": "DirectoryOrCreate"}}], "containers": [{"volumeMounts": [{"name": "v"}]}],`

func stamp(ago time.Duration) string { return now.Add(-ago).Format(time.RFC3339) }

func (s *scene) recordLoss(ago time.Duration) {
	s.Losses = []api.HostLoss{{Node: "n2", At: now.Add(-ago), Serving: []string{"home/web-5d8"}}}
}

// terminate has the first pod run on a Node for 19 minutes, until five seconds ago.
func (s *scene) terminate(node string) {
	s.decode(&s.Pods[0], `{"metadata": {"namespace": "home", "creationTimestamp": %q, "deletionTimestamp": %q, "deletionGracePeriodSeconds": 30,
		"labels": {"pod-template-hash": "5d8"}, "ownerReferences": [{"kind": "ReplicaSet", "name": "web-5d8", "controller": true}]},
		"spec": {"nodeName": %q}, "status": {"conditions": [{"type": "Ready", "status": "True", "lastTransitionTime": %[1]q}]}}`,
		stamp(19*time.Minute), stamp(-25*time.Second), node)
}

// restart has the first Deployment serve until five seconds ago, when it got a new pod on n3.
func (s *scene) restart() {
	s.replace("n3", 5*time.Second)
	s.decode(&s.Controllers[0], `{"status": {"conditions": [{"type": "Available", "status": "False", "lastTransitionTime": %q}]}}`, stamp(5*time.Second))
}

// drain cordons n2, and has the first pod wait for a Node.
func (s *scene) drain(ago time.Duration) {
	s.Hosts[1].Node.Cordoned = true
	s.replace("", ago)
}

// addDatabase adds the pods of an operator, each with a local claim.
func (s *scene) addDatabase(nodes ...string) {
	for i, node := range nodes {
		var pod Pod
		var volume Volume
		s.decode(&pod, `{"metadata": {"namespace": "home", "name": "db-%d", "creationTimestamp": %q,
			"ownerReferences": [{"apiVersion": "postgresql.cnpg.io/v1", "kind": "Cluster", "name": "db", "controller": true}]},
			"spec": {"nodeName": %q, "restartPolicy": "Always", "volumes": [{"name": "pgdata", "persistentVolumeClaim": {"claimName": "db-%[1]d"}}]},
			"status": {"conditions": [{"type": "Ready", "status": "True"}]}}`, i, stamp(time.Hour), node)
		s.decode(&volume, `{"spec": {"claimRef": {"namespace": "home", "name": "db-%d"}, %s}}`, i, strings.ReplaceAll(local, "n2", node))
		s.Pods = append(s.Pods, pod)
		s.Volumes = append(s.Volumes, volume)
	}
}

func TestOperatorsPods(t *testing.T) {
	s := newScene(t)
	s.addDatabase("n1", "n2", "n3")
	if all := s.list(); len(all) != 1 || all[0].Ready != 3 || all[0].Forecast.Outcome != api.OutcomeContinues || all[0].Protectable {
		t.Fatalf("three replicas: %+v", all)
	}
	s.Pods[0].Ready = false
	s.Pods[2].Ready = false
	if w := s.list()[0]; w.Forecast.Survives() || w.Protectable {
		t.Errorf("one of three: %+v", w)
	}
	s.Pods = s.Pods[1:2]
	if w := s.list()[0]; !w.Protectable {
		t.Errorf("a single instance: %+v", w)
	}
}

func TestBlame(t *testing.T) {
	const long = 19 * time.Minute
	for name, c := range map[string]struct {
		spec     string
		change   func(*scene)
		line, do string // their beginning, and end
		alarm    bool
	}{
		"it terminates long after a loss": {"", func(s *scene) {
			s.recordLoss(long)
			s.terminate("n3")
		}, "unready 5s: its pod is terminating", "", false},
		"it terminates long after a move": {claimed, func(s *scene) {
			s.protect(nil).Record.Moves = []api.Move{{At: now.Add(-long), From: "n1", To: "n2", Verb: api.VerbLost}}
			s.terminate("n2")
		}, "unready 5s", "", false},
		"it restarts while a host is still lost": {"", func(s *scene) {
			s.lose(long)
			old := s.Pods[0]
			old.Ready = false
			old.Terminating = true
			old.Changed = now.Add(-long)
			s.Pods = append(s.Pods, old)
			s.restart()
		}, "unready 5s", "", false},
		"it restarts while a host is off": {"", func(s *scene) {
			s.recordLoss(long)
			s.lose(long)
			s.Hosts[1].Node.Off = true
			s.restart()
		}, "unready 5s", "", false},
		"a drain has released its pod": {"", func(s *scene) {
			s.Pods[0] = Pod{}
			s.decode(&s.Pods[0], `{"metadata": {"namespace": "home", "ownerReferences": [{"kind": "ReplicaSet", "name": "web-5d8"}]},
				"spec": {"nodeName": "n2"}, "status": {"conditions": [{"type": "Ready", "status": "True"}]}}`)
		}, "running", "", false},
		"it would start empty": {hostPath, func(s *scene) { s.lose(time.Minute) },
			"down 1m: n2 does not answer; on another host it would start without its data", "repair its network", true},
		"it waits for a host that is declared off": {hostPath, func(s *scene) {
			s.lose(time.Minute)
			s.Hosts[1].Node.Off = true
			s.decode(&s.Pods[0].Spec.Tolerations, `[{"key": "node.kubernetes.io/out-of-service", "operator": "Exists"}]`)
		}, "down 1m: it waits for the data of its hostPath, which is on n2", "switch n2 on; or `sudo relevo workloads accept-loss web` goes on without what n2 had in /srv/it's", true},
		"it waits on a replacement": {hostPath, func(s *scene) {
			s.replace("n2", time.Minute)
			s.Pods[0].held = true
		}, "down 1m: it waits for the data of its hostPath, which is on the former n2", "had in /srv/it's", true},
		"its loss is accepted": {hostPath, func(s *scene) {
			s.recordLoss(long)
			s.Homes = map[string]Home{keyOf(Deployment, "home", "web"): {Vacant: true}}
			s.Pods[0].Spec.NodeName = "n3"
		}, "running", "", false},
		"it has started empty": {hostPath, func(s *scene) {
			s.recordLoss(long)
			s.Pods[0].Spec.NodeName = "n3"
		}, "impaired: it runs without its data, which is on n2", "had in /srv/it's", true},
		"a drain has started it empty": {hostPath, func(s *scene) {
			s.recordLoss(long)
			s.Pods[0].Spec.NodeName = "n3"
			s.Hosts[1].Node.Cordoned = true
		}, "impaired: it runs without its data, which is on n2",
			"first `kubectl uncordon n2`, so that web can return to its data; or `sudo relevo workloads accept-loss web` goes on without what n2 had in /srv/it's", true},
		"only its agent is down": {claimed, func(s *scene) {
			s.protect(nil).Situation.Fault = plan.FaultAgent
			s.lose(time.Second)
		}, "running: the agent of n2", "restart relevo`", false},
		"its host is full": {claimed, func(s *scene) {
			s.bind(local)
			s.Hosts[1].Node.Pressure = "disk space"
			s.replace("", time.Minute)
		}, "down 1m: n2 has too little disk space", "minutes later", true},
		"its host is full, and it has a copy": {claimed, func(s *scene) {
			s.protect(nil).Situation.Fault = plan.FaultFull
			s.replace("", time.Minute)
		}, "down 1m: n2 has too little", "minutes later", true},
		"its host and its Node are gone": {claimed, func(s *scene) {
			view := s.protect(nil)
			view.Situation.Fault = plan.FaultOff
			view.Situation.Membership = plan.Removed
			view.Situation.Obstacle = plan.Obstacle{Why: "no stick", Elsewhere: "n1"}
			view.Examined = true
			s.Hosts = []Host{s.Hosts[0], s.Hosts[2]}
			s.replace("", time.Minute)
		}, "down 1m: n2 was removed", "starts it on n1", true},
		"it is restored after a loss": {claimed, func(s *scene) {
			s.protect(nil).Record.Moves = []api.Move{{At: now.Add(-time.Second), From: "n1", To: "n2", Verb: api.VerbAppRestore}}
			s.Hosts[0].Silent = true
			s.Hosts[0].LastHeard = now.Add(-long)
			s.replace("n2", time.Second)
		}, "down 19m: it has moved", "", true},
		"its host has just been drained": {claimed, func(s *scene) {
			s.protect(nil)
			s.drain(5 * time.Second)
		}, "down 5s: it waits for n2, which is cordoned", "takes it to another host without loss", false},
		"it could not leave its drained host": {claimed, func(s *scene) {
			s.protect(nil).Situation.Stays = "n3 has no room"
			s.drain(2 * time.Minute)
		}, "down 2m: it waits for n2, which is cordoned; it has not moved: n3 has no room", "starts it there", true},
		"its unprotected volume is on a drained host": {claimed, func(s *scene) {
			s.bind(local)
			s.drain(2 * time.Minute)
		}, "down 2m: it waits for n2, which is cordoned", "`kubectl uncordon n2` starts it there", true},
		"relevo has drained its host": {claimed, func(s *scene) {
			s.bind(local)
			s.drain(5 * time.Minute)
			s.Hosts[1].Node.InMaintenance = true
		}, "down 5m: it waits for n2, which relevo has drained", "ends it", false},
		"its former host is on": {claimed, func(s *scene) {
			s.protect(nil).Record.Moves = []api.Move{{At: now.Add(-long), From: "n1", To: "n2", Verb: api.VerbAppMove}}
			s.replace("n2", long)
		}, "down 19m: it has moved", "takes it back", true},
	} {
		s := newScene(t)
		s.add(Deployment, "web", c.spec)
		c.change(s)
		w := s.list()[0]
		if !strings.HasPrefix(w.Line(now), "web: "+c.line) || !strings.HasSuffix(w.Do, c.do) || (w.Do == "") != (c.do == "") || w.Alarming() != c.alarm {
			t.Errorf("%s: %q, do %q, alarm %v", name, w.Line(now), w.Do, w.Alarming())
		}
		checkCodes(t, name, w)
	}
}

func TestIngress(t *testing.T) {
	s := newScene(t)
	s.add(Deployment, "traefik", "")
	s.add(Deployment, "web", "")
	s.Pods[1].Spec.NodeName = "n3"
	s.decode(&s.Controllers[1], `{"spec": {"template": {"metadata": {"labels": {"app": "web"}}}}}`)
	s.decode(&s.Cluster, `{"network": {"vip": "10.0.0.9",
		"services": [{"metadata": {"namespace": "home", "name": "s"}, "spec": {"selector": {"app": "web"}}}],
		"classes": [{"metadata": {"name": "lan"}, "spec": {"controller": "traefik.io/ingress-controller"}}],
		"ingresses": [{"metadata": {"namespace": "home"}, "spec": {"ingressClassName": "lan", "tls": [{}],
			"rules": [{"host": "web.lan", "http": {"paths": [{"path": "/a", "backend": {"service": {"name": "s"}}}]}}]}}]}}`)
	expect := func(line, url string) {
		t.Helper()
		if w := s.list()[1]; w.Line(now) != line || w.URL != url {
			t.Errorf("%q at %q; want %q at %q", w.Line(now), w.URL, line, url)
		}
	}
	expect("web: running, on n3", "https://web.lan/a")
	s.lose(time.Minute)
	expect("web: unreachable 1m: its ingress controller traefik is down", "https://web.lan/a")
	s.decode(&s.Cluster, `{"network": {"services": [{"spec": {"type": "NodePort", "ports": [{"port": 1883, "nodePort": 30001}, {"port": 80, "nodePort": 30002}]}}]}}`)
	expect("web: running, on n3", "http://10.0.0.9:30002/")
}
