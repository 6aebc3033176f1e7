//go:build e2e && bench

package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/test/hosts"
)

const (
	manyNamespaces = 5
	manyLimit      = 20 * time.Minute

	// listOfServices is a part of the labels of a metric. The API server sends that request itself, to repair the NodePorts.
	listOfServices = `resource="services",scope="cluster",subresource="",verb="LIST"`

	manyVolume = `{"metadata": {"name": "pvc-%[2]s", "annotations": {"pv.kubernetes.io/provisioned-by": "rancher.io/local-path"}},
"spec": {"capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"], "storageClassName": "local-path", "persistentVolumeReclaimPolicy": "Delete",
	"claimRef": {"namespace": %[1]q, "name": %[2]q}, "local": {"path": %[3]q},
	"nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [%[4]q]}]}]}}}}`

	manyDeployment = `{"metadata": {"name": %[1]q}, "spec": {"strategy": {"type": "Recreate"}, "selector": {"matchLabels": {"many": %[1]q}},
"template": {"metadata": {"labels": {"many": %[1]q}}, "spec": {"terminationGracePeriodSeconds": 1, "automountServiceAccountToken": false,
	"volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": %[1]q}}],
	"containers": [{"name": "web", "image": %[2]q, "command": ["httpd", "-f", "-h", "/data"], "volumeMounts": [{"name": "data", "mountPath": "/data"}]}]}}}}`
)

// manyFigures is what one cluster has taken. Times are in seconds.
type manyFigures struct {
	protect, workloads, volumes, failover float64
	requests                              float64 // to the API during the protection, by all its clients
	lists, serviceLists                   float64 // in two minutes at rest: all, and those of all Services
	before, after                         float64 // the master agent's own memory in MB, around the protection
}

// manyLab has small services, half of them on n2 and half on n3. n1 is the master.
type manyLab struct {
	*autoLab
	count   int
	console *node
}

// hundred measures clusters of 10 and 100 services. EVENTS= is a regular expression for their names.
func (b *bench) hundred(p func(string, ...any)) {
	wanted, err := regexp.Compile("(?i)" + os.Getenv("EVENTS"))
	ok(b.t, err)
	var ten, hundred manyFigures
	run := func(name string, measure func(t *testing.T)) {
		if wanted.MatchString(name) {
			b.t.Run(name, measure)
		}
	}
	run("ten", func(t *testing.T) { newManyLab(t, 10).measure(t, &ten) })
	run("hundred", func(t *testing.T) { newManyLab(t, 100).measure(t, &hundred) })
	if os.Getenv("EVENTS") != "" || b.t.Failed() {
		return
	}
	p("| | 10 services | 100 services | times | aim |\n|---|---|---|---|---|")
	row := func(what string, few, many float64, aim string) {
		p("| %s | %.2f | %.2f | %.1f | %s |", what, few, many, many/few, aim)
	}
	row("`workloads protect --all`, s", ten.protect, hundred.protect, "10")
	row("`relevo workloads`, s", ten.workloads, hundred.workloads, "2")
	row("`relevo volume`, s", ten.volumes, hundred.volumes, "2")
	row("failover of the host with half of them, s", ten.failover, hundred.failover, "4")
	p("\nAt rest with 100, and a `relevo status` every 20 s, the API gets %.0f LISTs in two minutes (aim: 0), %.0f of them its own for Services.",
		hundred.lists, hundred.serviceLists)
	p("The master's agent then has %.1f MB of its own memory, and had %.1f MB before the protection (aim: 10 MB more).", hundred.after, hundred.before)
}

func newManyLab(t *testing.T, count int) *manyLab {
	c := newBareCluster(t, hosts.Options{Apps: true})
	l := &manyLab{autoLab: &autoLab{bareCluster: c}, count: count, console: c.nodes[3]}
	c.deployWithProvisioner(t)
	c.endRehearsals(t)
	l.explainFailure(t)
	for i := range manyNamespaces {
		c.kubeDo(t, http.MethodPost, "/api/v1/namespaces", fmt.Sprintf(`{"metadata": {"name": "home%d"}}`, i))
	}
	for _, n := range c.nodes[1:3] {
		n.must(t, fmt.Sprintf("for i in $(seq 0 %d); do mkdir -p %s/web$i; head -c 50000 /dev/urandom >%[2]s/web$i/file; done", count-1, storagePath))
	}
	for i := range count {
		name := fmt.Sprint("web", i)
		namespace := fmt.Sprint("home", i%manyNamespaces)
		c.kubeDo(t, http.MethodPost, "/api/v1/persistentvolumes", fmt.Sprintf(manyVolume, namespace, name, storagePath+"/"+name, c.nodes[1+i%2].Name))
		c.kubeDo(t, http.MethodPost, "/api/v1/namespaces/"+namespace+"/persistentvolumeclaims", fmt.Sprintf(`{"metadata": {"name": %q}, "spec": %s}`, name, wikiClaim))
		c.kubeDo(t, http.MethodPost, "/apis/apps/v1/namespaces/"+namespace+"/deployments", fmt.Sprintf(manyDeployment, name, hosts.Busybox))
	}
	l.waitPods(t, "")
	c.waitMasterOnAll(5*time.Minute, "n1", 0, true)
	return l
}

// waitPods waits until each service has a ready pod that is not on a host.
func (l *manyLab) waitPods(t *testing.T, notOn string) {
	for begin := time.Now(); time.Since(begin) < manyLimit; time.Sleep(time.Second) {
		var list struct{ Items []kube.Pod }
		ok(t, json.Unmarshal([]byte(l.kubeDo(t, http.MethodGet, "/api/v1/pods?resourceVersion=0&labelSelector=many", "")), &list))
		ready := 0
		for _, pod := range list.Items {
			if pod.Ready() && pod.Spec.NodeName != notOn {
				ready++
			}
		}
		if ready == l.count {
			return
		}
	}
	t.Fatal("not all pods are ready")
}

// requests returns how many requests the API has had whose labels contain a text, and those lines of its metrics.
func (c *cluster) requests(t *testing.T, label string) (sum float64, lines map[string]float64) {
	lines = map[string]float64{}
	for line := range strings.Lines(c.kubeDo(t, http.MethodGet, "/metrics", "")) {
		if labels, count, _ := strings.Cut(line, "} "); strings.HasPrefix(labels, "apiserver_request_total{") && strings.Contains(labels, label) {
			lines[labels], _ = strconv.ParseFloat(strings.TrimSpace(count), 64)
			sum += lines[labels]
		}
	}
	return sum, lines
}

// countRequests returns how many requests with a label the API gets during f, and logs the frequent ones.
func (l *manyLab) countRequests(t *testing.T, label string, f func()) float64 {
	before, was := l.requests(t, label)
	f()
	after, lines := l.requests(t, label)
	for labels, count := range lines {
		if count -= was[labels]; count > (after-before)/30 {
			t.Logf("%5.0f %s", count, labels)
		}
	}
	return after - before
}

// timed returns how long a command takes on the console, by its own clock, and what it prints.
func (l *manyLab) timed(t *testing.T, args string) (seconds float64, out string) {
	out, err := l.console.Script(within(t, manyLimit), "begin=$(date +%s%N); relevo "+args+" 2>&1; echo $(($(date +%s%N) - begin))")
	if err != nil {
		t.Fatalf("relevo %s: %v\n%s", args, err, out)
	}
	words := strings.Fields(out)
	nanoseconds, err := strconv.ParseFloat(words[len(words)-1], 64)
	ok(t, err)
	return nanoseconds / 1e9, out
}

func (l *manyLab) protect(t *testing.T, f *manyFigures) {
	f.requests = l.countRequests(t, "", func() {
		var out string
		f.protect, out = l.timed(t, "workloads protect --all --auto-failover --yes")
		t.Log(out)
	})
	t.Logf("result: %+v, load %s", *f, load())
}

// list returns the median time of a command. The pauses keep the master from repeating its last answer.
func (l *manyLab) list(t *testing.T, args string) float64 {
	var times sample
	for range 5 {
		time.Sleep(2500 * time.Millisecond)
		seconds, _ := l.timed(t, args)
		times = append(times, seconds)
	}
	return times.at(0.5)
}

// memory returns the own memory of the master's agent.
func (l *manyLab) memory(t *testing.T) float64 {
	return parseUsage(l.nodes[0].must(t, "cat /proc/$(systemctl show -P MainPID relevo)/status")).own
}

func (l *manyLab) waitAllArmed(t *testing.T) {
	ok(t, hosts.Until(within(t, 5*time.Minute), "all to be ready for a failover", func(ctx context.Context) error {
		listed, err := l.console.workloads(ctx)
		for _, w := range listed {
			if strings.HasPrefix(w.Namespace, "home") && w.Forecast.Outcome != api.OutcomeMoves {
				return fmt.Errorf("%+v", w)
			}
		}
		return err
	}))
}

func (l *manyLab) measure(t *testing.T, f *manyFigures) {
	f.before = l.memory(t)
	l.protect(t, f)
	l.waitAllArmed(t)
	f.workloads = l.list(t, "workloads")
	f.volumes = l.list(t, "volume")
	if l.count == 100 {
		f.lists = l.countRequests(t, `verb="LIST"`, func() {
			f.serviceLists = l.countRequests(t, listOfServices, func() {
				for range 6 {
					time.Sleep(20 * time.Second)
					l.console.must(t, "relevo status || true")
				}
			})
		})
		f.after = l.memory(t)
	}
	t.Logf("result: %+v, load %s", *f, load())
	l.countRequests(t, "", func() {
		cut := l.powerOff(l.nodes[1])
		l.waitPods(t, l.nodes[1].Name)
		f.failover = time.Since(cut).Seconds()
	})
	t.Logf("result: %+v, load %s", *f, load())
	if trouble := l.nodes[0].must(t, "journalctl -q -u relevo | grep 'the lease has ended' || true"); trouble != "" {
		t.Errorf("the work has cost the master its lease:\n%s", trouble)
	}
}
