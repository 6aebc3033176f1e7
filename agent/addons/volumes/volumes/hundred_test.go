package volumes

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net/http"
	"path"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"relevo.dev/relevo/agent/addons/maintenance/jobs/step"
	"relevo.dev/relevo/agent/addons/volumes/storage"
	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/addons/volumes/storage/steps"
	"relevo.dev/relevo/agent/addons/volumes/volumes/claims"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/util/wait"
)

// quietCluster is an API server in which only relevo changes anything, and three hosts with idle data. It counts.
type quietCluster struct {
	storage.Hosts

	mu                  sync.Mutex
	objects             map[string]object // by path
	version             int
	lists               []string
	watches, open, most int // most is the largest number of root steps at once
	steps               map[string]int
}

var (
	quietHosts = []string{"n1", "n2", "n3"}
	quietCopy  = steps.Copy{Sum: "same", Settled: true, Serial: 1}
)

func (q *quietCluster) put(at, format string, args ...any) object {
	var o object
	if err := json.Unmarshal(fmt.Appendf(nil, format, args...), &o); err != nil {
		panic(err)
	}
	meta := object{"name": path.Base(at), "uid": path.Base(at)}
	if _, rest, found := strings.Cut(at, "/namespaces/"); found {
		meta["namespace"], _, _ = strings.Cut(rest, "/")
	}
	given, _ := o["metadata"].(object)
	maps.Copy(meta, given)
	q.version++
	meta["resourceVersion"] = fmt.Sprint(q.version)
	o["metadata"] = meta
	q.objects[at] = o
	return o
}

// addService adds a pod with a claim on n2, and returns its volume.
func (q *quietCluster) addService(namespace, name string) (volume claims.Volume) {
	in := "/api/v1/namespaces/" + namespace
	q.put(in+"/persistentvolumeclaims/"+name, `{"spec": {"volumeName": %q}, "status": {"phase": "Bound"}}`, name)
	q.put(in+"/pods/"+name, `{"metadata": {"ownerReferences": [{"kind": "StatefulSet", "name": %q}]},
		"spec": {"nodeName": "n2", "volumes": [{"persistentVolumeClaim": {"claimName": %[1]q}}]},
		"status": {"podIPs": [{"ip": "10.42.0.1"}], "conditions": [{"type": "Ready", "status": "True"}]}}`, name)
	text, _ := json.Marshal(q.put(volumesPath+"/"+name, `{"spec": {"claimRef": {"namespace": %q, "name": %q, "uid": %[2]q}, "local": {"path": "/data/%[2]s"}}}`,
		namespace, name))
	_ = json.Unmarshal(text, &volume)
	return volume
}

// addProtected adds a service with automatic failover.
func (q *quietCluster) addProtected(namespace, name string) {
	volume := q.addService(namespace, name)
	primary, second := plan.Place{Host: "n2", Node: "n2"}, plan.Place{Host: "n3", Node: "n3"}
	record := plan.Record{
		Name: api.ServiceApp(namespace, name), Primary: primary, CopyTarget: second, Places: []plan.Place{primary, second},
		CopyInterval: time.Minute, Copy: &plan.Copy{Place: second, Copy: quietCopy}, AutoFailover: &plan.AutoFailover{MaxLoss: plan.DefaultMaxLoss},
		Claims: []plan.Claim{{Name: name, Path: volume.Path(), Volume: encodeVolume(volume)}},
	}
	text, _ := json.Marshal(record)
	q.put(recordPath(record.Name), `{"metadata": {"labels": {%q: %q}}, "data": {"record.json": %q}}`, claims.Label, namespace, text)
	q.put(volumesPath+"/"+name, "%s", encodeVolume(volume.Protected(api.AppPath(record.Name), steps.ClaimPath(record.Name, name), nodeLabel(record.Name))))
	q.objects["/api/v1/nodes/n2"]["metadata"].(object)["labels"].(object)[nodeLabel(record.Name)] = plan.Here
}

func (q *quietCluster) RoundTrip(req *http.Request) (*http.Response, error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	at := req.URL.Path
	if duration, err := time.ParseDuration(req.URL.Query().Get("timeoutSeconds") + "s"); err == nil {
		q.watches++
		body, events := io.Pipe()
		go func() {
			wait.For(req.Context(), duration)
			events.Close()
			q.count(&q.watches, -1)
		}()
		return &http.Response{StatusCode: http.StatusOK, Body: body}, nil
	}
	answer := q.objects[at]
	switch parts := strings.Split(at, "/"); {
	case req.Method == http.MethodPatch:
		patch, _ := io.ReadAll(req.Body)
		answer = q.put(at, "%s", patch)
	case len(parts)%2 == map[string]int{"api": 0, "apis": 1}[parts[1]]:
		q.lists = append(q.lists, at)
		items := []object{}
		for key, o := range q.objects {
			if path.Dir(key) == at || (!strings.Contains(at, "/namespaces/") && path.Base(path.Dir(key)) == path.Base(at)) {
				items = append(items, o)
			}
		}
		answer = object{"metadata": object{"resourceVersion": fmt.Sprint(q.version)}, "items": items}
	}
	text, _ := json.Marshal(answer)
	return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(strings.NewReader(string(text)))}, nil
}

func (q *quietCluster) count(counter *int, change int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	*counter += change
	q.most = max(q.most, q.open)
}

func (*quietCluster) Self() string                                         { return "n1" }
func (*quietCluster) Now() time.Time                                       { return time.Now() }
func (*quietCluster) Alive(string) bool                                    { return true }
func (*quietCluster) IsVoter(string) bool                                  { return true }
func (*quietCluster) IsCandidate(string) bool                              { return true }
func (*quietCluster) IsServer(string) bool                                 { return true }
func (*quietCluster) SealingCA() string                                    { return "" }
func (*quietCluster) IsSealed(string, steps.State) bool                    { return true }
func (*quietCluster) Seal(string, steps.State) (steps.Seal, error)         { return steps.Seal{}, nil }
func (*quietCluster) IsGuest(string) bool                                  { return false }
func (*quietCluster) WasRemoved(string) bool                               { return false }
func (*quietCluster) WarnOnce(string, error)                               {}
func (*quietCluster) Marked() <-chan struct{}                              { return nil }
func (*quietCluster) Call(context.Context, string, string, any, any) error { return nil }
func (*quietCluster) PairState() cluster.PairState                         { return cluster.PairState{} }
func (*quietCluster) VoterNames() []string                                 { return quietHosts }
func (*quietCluster) VolumeLease() lease.Timings                           { return lease.Timings{TTL: 24 * time.Second} }
func (*quietCluster) Paused() bool                                         { return false }
func (*quietCluster) WhyNoStandby(context.Context) string                  { return "" }
func (*quietCluster) LastReturn() time.Time                                { return time.Time{} }
func (*quietCluster) PodFailoverEnabled() bool                             { return true }

func (*quietCluster) Member(name string) (gossip.Member, bool) {
	return gossip.Member{Node: name, Status: gossip.Alive}, true
}

func (q *quietCluster) KnownMembers() (all []gossip.Member) {
	for _, name := range quietHosts {
		member, _ := q.Member(name)
		all = append(all, member)
	}
	return all
}

func (q *quietCluster) Do(ctx context.Context, host string, o step.Order, args, result any) ([]string, error) {
	return nil, q.Ask(ctx, host, o.Name, args, result)
}

func (q *quietCluster) Ask(ctx context.Context, host, name string, args, result any) error {
	q.count(&q.open, 1)
	defer q.count(&q.open, -1)
	wait.For(ctx, 100*time.Millisecond)
	q.mu.Lock()
	defer q.mu.Unlock()
	q.steps[name]++
	switch result := result.(type) {
	case *steps.Facts:
		*result = steps.Facts{
			NodeName: host, Now: time.Now(), Room: 1 << 40, Memory: 1 << 40, HasData: true, Sum: quietCopy.Sum, Newest: &quietCopy,
			Staged: true, Records: map[string]bool{},
		}
	case *[]steps.Location:
		*result = []steps.Location{{Path: args.(steps.Args).Claims[0].Path}}
	}
	return ctx.Err()
}

// withQuietCluster runs a test on the master of so many protected services, three minutes after its start.
func withQuietCluster(t *testing.T, protected int, test func(*testing.T, *quietCluster, *storage.Service)) {
	synctest.Test(t, func(t *testing.T) {
		q := &quietCluster{objects: map[string]object{}, steps: map[string]int{}}
		q.put("/api/v1/namespaces/kube-system", "{}")
		for _, name := range quietHosts {
			q.put("/api/v1/nodes/"+name, `{"metadata": {"labels": {}}, "status": {"allocatable": {"memory": "1Gi", "pods": "110"}}}`)
		}
		for i := range protected {
			q.addProtected(fmt.Sprint("home", i%10), fmt.Sprint("web", i))
		}
		for i := range 10 {
			q.addService("new", fmt.Sprint("new", i))
		}
		client, err := kube.New(kube.Config{URL: "http://api.invalid"})
		if err != nil {
			t.Fatal(err)
		}
		client.HTTP.Transport = q
		ctx, cancel := context.WithCancel(t.Context())
		defer client.KeepView(ctx, func() bool { return protected > 0 })()
		service := &storage.Service{Hosts: q, Log: slog.New(slog.DiscardHandler), Kinds: []storage.Kind{NewWorkload}}
		var wg sync.WaitGroup
		defer wg.Wait()
		defer cancel()
		wg.Go(func() { service.RunController(ctx, client, "") })
		time.Sleep(3 * time.Minute)
		synctest.Wait()
		q.lists = nil
		clear(q.steps)
		test(t, q, service)
	})
}

func TestHundredServicesAtRest(t *testing.T) {
	withQuietCluster(t, 100, func(t *testing.T, q *quietCluster, service *storage.Service) {
		time.Sleep(2 * time.Minute)
		list, err := (&Service{storage: service}).handleList(t.Context(), "", listRequest{})
		synctest.Wait()
		if err != nil || len(list.Namespaces) != 100 || !list.AsOf.IsZero() {
			t.Fatalf("it lists %d as of %v: %v", len(list.Namespaces), list.AsOf, err)
		}
		for _, app := range list.Namespaces {
			if app.State != api.AppRunning || time.Since(app.Copied) > 90*time.Second || len(app.Warnings) > 0 {
				t.Fatalf("%+v", app)
			}
		}
		if len(q.lists) > 0 || q.watches > 10 || q.most > 4*len(quietHosts) {
			t.Errorf("it has %d watches and had %d root steps at once, and has made the lists %.5q", q.watches, q.most, q.lists)
		}
	})
}

func TestNoProtectionNeedsNoView(t *testing.T) {
	withQuietCluster(t, 0, func(t *testing.T, q *quietCluster, _ *storage.Service) {
		time.Sleep(time.Hour)
		synctest.Wait()
		if len(q.lists)+len(q.steps) > 0 || q.watches != 1 { // That of the PersistentVolumes finds those without a copy.
			t.Errorf("%d watches, the lists %q, and the steps %v", q.watches, q.lists, q.steps)
		}
	})
}

func planProtection(ctx context.Context, service *storage.Service, batch *storage.Batch, name string) error {
	order := api.Order{Verb: api.VerbVolumeProtect, To: api.ServiceApp("new", name), DryRun: true, App: &api.AppSpec{}}
	found, err := service.Controller().Submit(kube.WithView(ctx), storage.Request{Order: order, Batch: batch})
	if len(found.Obstacles) > 0 {
		err = cmp.Or(err, fmt.Errorf("%q", found.Obstacles))
	}
	return err
}

func TestPlansShareTheirSurveys(t *testing.T) {
	withQuietCluster(t, 0, func(t *testing.T, q *quietCluster, service *storage.Service) {
		var batch storage.Batch
		var looks, lists int
		for i := range 10 {
			if err := planProtection(t.Context(), service, &batch, fmt.Sprint("new", i)); err != nil {
				t.Fatal(err)
			}
			if synctest.Wait(); i == 0 {
				looks = q.steps[steps.Look]
				lists = len(q.lists)
			}
		}
		if q.steps[steps.Look] != looks || q.steps[steps.Load] > 0 || len(q.lists) != lists {
			t.Errorf("one plan takes %d looks and %d lists, and ten take %v and %d", looks, lists, q.steps, len(q.lists))
		}
	})
}

// beginsOnDeletedClaim reports whether a protection gets past its plan although the claim is gone, and no watch has told.
func beginsOnDeletedClaim(t *testing.T) (begins bool) {
	withQuietCluster(t, 0, func(t *testing.T, q *quietCluster, service *storage.Service) {
		if err := planProtection(t.Context(), service, nil, "new0"); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		delete(q.objects, "/api/v1/namespaces/new/persistentvolumeclaims/new0")
		order := api.Order{Verb: api.VerbVolumeProtect, To: api.ServiceApp("new", "new0"), App: &api.AppSpec{}}
		_, err := service.Controller().Submit(kube.WithView(t.Context()), storage.Request{Order: order, AgreedParts: "-"})
		begins = errors.Is(err, storage.ErrPlanChanged) // Only the lack of consent has stopped it.
	})
	return begins
}

func TestProtectionReadsAfresh(t *testing.T) {
	if beginsOnDeletedClaim(t) {
		t.Error("it would move the directory of a deleted claim")
	}
}

func TestLimitOfRecords(t *testing.T) {
	withQuietCluster(t, 24, func(t *testing.T, q *quietCluster, service *storage.Service) {
		c := service.Controller()
		if err := cmp.Or(planProtection(t.Context(), service, nil, "new0"), c.CheckRoom(226, 250)); err != nil {
			t.Error(err)
		}
		if err := c.CheckRoom(227, 251); !strings.Contains(fmt.Sprint(err), "would make 251") {
			t.Errorf("beyond the limit: %v", err)
		}
	})
}
