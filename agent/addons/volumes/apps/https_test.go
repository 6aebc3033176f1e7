package apps

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"net/netip"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/apps/folder"
	"relevo.dev/relevo/agent/addons/volumes/storage"
	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/kube"
)

// fakeKube keeps objects as JSON, by their path.
type fakeKube struct {
	storage.Kubernetes
	objects       map[string]string
	reads, writes int
	lacks         string // a kind
}

func (k *fakeKube) Get(_ context.Context, path string, into any) error {
	k.reads++
	return json.Unmarshal([]byte(cmp.Or(k.objects[path], "{}")), into)
}

func (k *fakeKube) Apply(_ context.Context, path string, object any) error {
	k.writes++
	text, err := json.Marshal(object)
	k.objects[path] = string(text)
	return err
}

func (k *fakeKube) Delete(_ context.Context, path string) error {
	delete(k.objects, path)
	return nil
}

func (*fakeKube) Conflicts(context.Context, string, any) ([]string, error) { return nil, nil }

func (k *fakeKube) ListPath(_ context.Context, namespace, _, kind string) (string, error) {
	if kind == k.lacks {
		return "", kube.ErrKind
	}
	return namespace + "/" + kind, nil
}

type fakeHosts struct {
	storage.Hosts
	probeErr error
	device   netip.Addr    // that has every name
	ahead    time.Duration // of the cluster's clock
}

func (h *fakeHosts) Now() time.Time                                        { return time.Now().Add(h.ahead) }
func (*fakeHosts) Member(string) (gossip.Member, bool)                     { return gossip.Member{}, false }
func (h *fakeHosts) ResolveLocal(context.Context, string) netip.Addr       { return h.device }
func (h *fakeHosts) ProbeTCP(context.Context, string, time.Duration) error { return h.probeErr }

func TestPlanOfAddress(t *testing.T) {
	const (
		traefik = `{"metadata": {"name": "traefik"}, "spec": {"controller": "traefik.io/ingress-controller"}}`
		other   = `{"metadata": {"name": "other"}}`
		marked  = `{"metadata": {"name": "marked", "annotations": {"ingressclass.kubernetes.io/is-default-class": "true"}}}`
		owners  = `{"metadata": {"name": "git", "namespace": "default"}, "spec": {"rules": [{"host": "gitea.local"}]}}`
		apps    = `{"metadata": {"name": "relevo-web", "namespace": "app-x", "labels": {"relevo.dev/app": "x"}}, "spec": {"rules": [{"host": "gitea.local"}]}}`
	)
	plain := plan.Address{Scheme: "http", Host: "gitea", Port: 30500}
	secure := plan.Address{Scheme: "https", Host: "gitea", Port: plan.HTTPSPort}
	plainBroker := plan.Address{Scheme: "mqtt", Host: "mosquitto", Port: 31883}
	secureBroker := plan.Address{Scheme: "mqtts", Host: "mosquitto", Port: 31883}
	toHTTPS := api.AppSpec{Plain: new(false)}
	toPlain := api.AppSpec{Plain: new(true)}
	for name, c := range map[string]struct {
		app, classes, ingresses string
		lacks                   string
		installed               plan.Address
		spec                    api.AppSpec
		hosts                   fakeHosts
		undeclared              bool
		url                     string // "" = refused
		says                    string
	}{
		"new":                          {classes: other + "," + traefik, url: "https://gitea.local", says: `"ingressClassName":"traefik"`},
		"a redirect":                   {classes: traefik, url: "https://gitea.local", says: `"redirectScheme"`},
		"no CRDs for it":               {classes: traefik, lacks: "IngressRoute", url: "https://gitea.local", says: "http://gitea.local answers 404"},
		"another default class":        {classes: traefik + "," + marked, url: "https://gitea.local", says: "whether the ingress controller marked keeps"},
		"no controller":                {says: "--plain, where passwords cross the LAN unencrypted"},
		"no answer":                    {classes: traefik, hosts: fakeHosts{probeErr: errors.New("refused")}, says: "192.0.2.1:443, where nothing answers"},
		"plain":                        {classes: traefik, spec: toPlain, url: "http://gitea.local:30081", says: plainRisk},
		"a port":                       {spec: api.AppSpec{Port: 30600}, url: "http://gitea.local:30600", says: plainRisk},
		"a port, and HTTPS":            {classes: traefik, spec: api.AppSpec{Port: 30600, Plain: new(false)}, says: "leave one of the two out"},
		"the port of HTTPS":            {spec: api.AppSpec{Port: 443}, says: "not a node port"},
		"not HTTP":                     {app: "mosquitto", undeclared: true, url: "mqtt://mosquitto.local:31883"},
		"not HTTP, and HTTPS":          {app: "mosquitto", undeclared: true, spec: toHTTPS, says: "not opened by HTTP"},
		"a new broker":                 {app: "mosquitto", url: "mqtts://mosquitto.local:31883", says: `"name":"secure-mqtt"`},
		"a broker's port":              {app: "mosquitto", spec: api.AppSpec{Port: 30883}, url: "mqtts://mosquitto.local:30883"},
		"a plain broker":               {app: "mosquitto", spec: toPlain, url: "mqtt://mosquitto.local:31883", says: plainRisk},
		"an update of a plain broker":  {app: "mosquitto", installed: plainBroker, url: "mqtt://mosquitto.local:31883", says: "update mosquitto --tls"},
		"a broker's conversion":        {app: "mosquitto", installed: plainBroker, spec: toHTTPS, url: "mqtts://mosquitto.local:31883", says: "stops working"},
		"an update of a broker":        {app: "mosquitto", installed: secureBroker, url: "mqtts://mosquitto.local:31883"},
		"a broker's old folder":        {app: "mosquitto", installed: secureBroker, undeclared: true, says: "lacks `https: true`"},
		"a folder without the key":     {classes: traefik, undeclared: true, url: "http://gitea.local:30081", says: plainRisk},
		"an update of a plain one":     {classes: traefik, installed: plain, url: "http://gitea.local:30500", says: "update gitea --https"},
		"conversion":                   {classes: traefik, installed: plain, spec: toHTTPS, url: "https://gitea.local", says: "http://gitea.local:30500 stops working"},
		"an update, controller down":   {classes: traefik, installed: secure, hosts: fakeHosts{probeErr: errors.New("refused")}, url: "https://gitea.local"},
		"an update from an old folder": {classes: traefik, installed: secure, undeclared: true, says: "lacks `https: true`"},
		"back":                         {installed: secure, spec: toPlain, url: "http://gitea.local:30081", says: "https://gitea.local stops working"},
		"a device's name":              {classes: traefik, hosts: fakeHosts{device: netip.MustParseAddr("192.0.2.9")}, says: "already leads to 192.0.2.9"},
		"its own name":                 {classes: traefik, installed: secure, hosts: fakeHosts{device: netip.MustParseAddr("192.0.2.9")}, url: "https://gitea.local"},
		"the owner's name":             {classes: traefik, ingresses: owners, says: "the Ingress default/git"},
		"the owner's name, plain":      {ingresses: owners, spec: toPlain, url: "http://gitea.local:30081"},
		"the owner has added a route":  {classes: traefik, ingresses: owners, installed: secure, url: "https://gitea.local"},
		"an application's name, plain": {ingresses: apps, spec: toPlain, says: "the Ingress app-x/relevo-web"},
	} {
		source, err := folder.Shelf{Catalogue: "../../../../packaging/apps/catalogue"}.Find(cmp.Or(c.app, "gitea"))
		if err != nil {
			t.Fatal(err)
		}
		source.HTTPS = source.HTTPS && !c.undeclared
		client := &fakeKube{lacks: c.lacks, objects: map[string]string{
			ingressClassesPath: `{"items": [` + c.classes + `]}`,
			ingressesPath:      `{"items": [` + c.ingresses + `]}`,
		}}
		stored := &storage.Stored{Name: source.Name}
		if c.installed.Port != 0 {
			stored.ResourceVersion = "1"
			stored.Release = plan.Release{Number: 1, Address: c.installed, Info: api.AppInfo{HTTPS: true}}
		}
		controller := storage.NewController(t.Context(), &c.hosts, client, "192.0.2.1", Kind(nil))
		d := &draft{
			Draft:    controller.NewTask(stored).NewDraft(storage.Request{To: source.Name, App: &c.spec}),
			workload: Kind(nil)(controller.Env()).(*workload),
			source:   source,
		}
		if err := d.planRelease(t.Context()); err != nil {
			t.Fatal(err)
		}
		url := ""
		if !d.Refused() {
			url, _ = d.NextRelease.Address.URLs(d.VIP)
		}
		objects, _ := json.Marshal(d.objects)
		said := strings.Join(append(d.Plan.Obstacles, d.Plan.Warnings...), "\n")
		if url != c.url || !strings.Contains(said+string(objects), c.says) {
			t.Errorf("%s: %q, and %q; want %q, and %q", name, url, said, c.url, c.says)
		}
	}
}

func TestCertificateGoesWithIngress(t *testing.T) {
	client := &fakeKube{objects: map[string]string{certificatePath("wiki"): "{}"}}
	objects := []folder.Object{folder.NewObject("wiki", "networking.k8s.io/v1", "Ingress", folder.Web, folder.Object{})}
	current := &task{&storage.Task{Kube: client, Record: &plan.Record{Name: "wiki", Release: plan.Release{Number: 1}}}}
	err := errors.Join(saveRelease(t.Context(), client, "wiki", 1, objects), current.prune(t.Context(), objects))
	if err != nil || client.objects[certificatePath("wiki")] == "" {
		t.Errorf("an update has deleted the certificate: %v", err)
	}
	if err := current.prune(t.Context(), nil); err != nil || client.objects[certificatePath("wiki")] != "" {
		t.Errorf("a removal has left the certificate: %v", err)
	}
}

func TestRedirectDoesNotHoldUpARestore(t *testing.T) {
	current := &task{&storage.Task{Kube: &fakeKube{lacks: "Middleware"}, Record: &plan.Record{Name: "wiki"}}}
	middleware := new(folder.Folder).Redirection("wiki.local", "traefik")[0]
	if err := current.applyObject(t.Context(), middleware); err != nil {
		t.Error(err)
	}
	if current.applyObject(t.Context(), folder.NewObject("wiki", "traefik.io/v1alpha1", "Middleware", "own", folder.Object{})) == nil {
		t.Error("an object of the manifests is left out")
	}
}
