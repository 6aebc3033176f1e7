//go:build e2e

package apps

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/apps/folder"
	"relevo.dev/relevo/agent/addons/volumes/storage"
	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/kube"
	testhosts "relevo.dev/relevo/test/hosts"
	"relevo.dev/relevo/test/ports"
)

func ok(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// TestCatalogue gives all applications to one real API server, so their ports and names must differ. No pod runs.
func TestCatalogue(t *testing.T) {
	server := testhosts.StartAPIServer(t)
	client, err := kube.New(kube.Config{URL: server.URL, CAFile: server.CAFile, TokenFile: server.File("token", testhosts.LoopbackToken)})
	ok(t, err)
	defer client.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
	defer cancel()
	ok(t, client.WaitReady(ctx))
	shelf := folder.Shelf{Catalogue: "../../../../packaging/apps/catalogue", Own: os.DevNull}
	if len(shelf.Names()) < 8 {
		t.Fatalf("the catalogue has %v", shelf.Names())
	}
	var all []*tried
	for _, name := range shelf.Names() {
		f, err := shelf.Find(name)
		ok(t, err)
		a := &tried{ctx, f, &task{storage.NewController(ctx, nil, client, "", Kind(nil)).NewTask(&storage.Stored{Name: name})}}
		all = append(all, a)
		t.Run(name, a.installAndUpdate)
	}
	t.Run("redirect", func(t *testing.T) { all[0].redirects(t, server, client) })
	for _, a := range all {
		a.Record.Work = &plan.Work{Verb: api.VerbAppRemove}
		ok(t, a.prune(ctx, nil))
		if left := a.versions(t); len(left) != 2 || !strings.HasPrefix(left[0], "configmap/answers") {
			t.Errorf("%s: want only answers and passwords after its removal, not %v", a.Record.Name, left)
		}
	}
}

type tried struct {
	ctx context.Context
	f   *folder.Folder
	*task
}

func (a *tried) installAndUpdate(t *testing.T) {
	answers, wrong := a.f.ResolveAnswers(nil, nil)
	if len(wrong) > 0 {
		t.Fatalf("the defaults do not do: %v", wrong)
	}
	at := plan.Address{Host: a.Record.Name, Port: a.f.MainPort().NodePort}
	ok(t, a.Kube.Apply(a.ctx, namespacePath(a.Record.Name, ""), folder.NamespaceOf(a.Record.Name, a.f.Level)))
	objects := a.f.Render(answers, at, "10.0.0.1", "")
	a.applyRelease(t, objects)
	first := a.versions(t)
	if a.applyRelease(t, objects); !slices.Equal(a.versions(t), first) || len(first) != len(objects) {
		t.Errorf("the second apply has changed %v to %v", first, a.versions(t))
	}

	// Pod Security judges pods, and only the controllers would make those.
	ok(t, a.Kube.Create(a.ctx, namespacePath(a.Record.Name, "/serviceaccounts"), folder.NewObject(a.Record.Name, "v1", "ServiceAccount", "default", folder.Object{}), nil))
	for _, o := range objects {
		var d struct {
			Spec struct{ Template struct{ Spec folder.Object } }
		}
		if text, _ := json.Marshal(o); o.IsDeployment() && json.Unmarshal(text, &d) == nil {
			try := func() error {
				return a.Kube.Create(a.ctx, namespacePath(a.Record.Name, "/pods?dryRun=All"), folder.NewObject(a.Record.Name, "v1", "Pod", "a", folder.Object{"spec": d.Spec.Template.Spec}), nil)
			}
			ok(t, try())
			d.Spec.Template.Spec["hostPID"] = true
			if err := try(); err == nil || !strings.Contains(err.Error(), "PodSecurity") {
				t.Errorf("the control, a pod that sees the host: %v", err)
			}
		}
	}

	if a.f.HTTPS { // The update below converts it back.
		a.applyRelease(t, a.f.Render(answers, plan.Address{Scheme: "https", Host: at.Host, Port: plan.HTTPSPort}, "10.0.0.1", "traefik"))
		var services kube.APIServiceList
		ok(t, a.Kube.Get(a.ctx, namespacePath(a.Record.Name, "/services"), &services))
		for _, service := range services.Items {
			for _, port := range service.Spec.Ports {
				if port.Name == folder.WebPort && port.NodePort != 0 {
					t.Errorf("the Service %s keeps the node port %d", service.Name, port.NodePort)
				}
			}
		}
	}

	at.Port += 500
	text, _ := json.Marshal(a.f.Render(answers, at, "10.0.0.1", ""))
	objects = nil
	ok(t, json.Unmarshal([]byte(strings.ReplaceAll(string(text), a.f.Version, "99.1")), &objects))
	a.applyRelease(t, objects)
	var d json.RawMessage
	if ok(t, a.Kube.Get(a.ctx, deploymentsPath(a.Record.Name), &d)); !strings.Contains(string(d), "99.1") {
		t.Error("the update has not changed the image")
	}
}

// redirects puts the application behind a real Traefik that has a class, and another that has none.
func (a *tried) redirects(t *testing.T, server *testhosts.APIServer, client *kube.Client) {
	ctx, cancel := context.WithTimeout(a.ctx, 2*time.Minute)
	defer cancel()
	for _, kind := range testhosts.TraefikKinds {
		definition, _ := testhosts.Definition("traefik.io", "v1alpha1", kind)
		ok(t, client.Create(ctx, "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", json.RawMessage(definition), nil))
		ok(t, testhosts.Until(ctx, kind+" to be served", func(ctx context.Context) error {
			_, err := client.ListPath(ctx, "default", "traefik.io/v1alpha1", kind)
			return err
		}))
	}
	answers, _ := a.f.ResolveAnswers(nil, nil)
	for class, setting := range map[string]string{"traefik": "", "lan": "lan"} {
		ok(t, client.Create(ctx, ingressClassesPath, json.RawMessage(`{"metadata": {"name": "`+class+`"}, "spec": {"controller": "`+traefikController+`"}}`), nil))
		plain := ports.Must(t)
		secure := ports.Must(t)
		server.StartTraefik(testhosts.CurrentTraefik, fmt.Sprint("--entryPoints.web.address=127.0.0.1:", plain),
			fmt.Sprint("--entryPoints.websecure.address=127.0.0.1:", secure), "--entryPoints.websecure.http.tls=true",
			"--providers.kubernetescrd.ingressClass="+setting, "--providers.kubernetesingress.allowEmptyServices=true")
		host := class + ".local"
		at := plan.Address{Scheme: "https", Host: class, Port: plan.HTTPSPort}
		a.applyRelease(t, append(a.f.Redirection(host, class), a.f.Render(answers, at, "10.0.0.1", class)...))
		ok(t, testhosts.Until(ctx, "only HTTPS to reach the application", func(ctx context.Context) error {
			status, location, err := testhosts.AskProxy(ctx, plain, "http://"+host+"/a?b")
			if status != http.StatusFound || location != "https://"+host+"/a?b" {
				return fmt.Errorf("HTTP: %d to %q: %v", status, location, err)
			}
			if status, _, err = testhosts.AskProxy(ctx, secure, location); status != http.StatusServiceUnavailable { // It has no pod.
				return fmt.Errorf("HTTPS: %d: %v", status, err)
			}
			return nil
		}))
	}
}

// applyRelease takes the part of an install or update that the API sees.
func (a *tried) applyRelease(t *testing.T, objects []folder.Object) {
	d := &draft{Draft: a.NewDraft(storage.Request{To: a.Record.Name})}
	for _, o := range objects {
		ok(t, d.dryRun(a.ctx, o, a.Record.Release.Number > 0))
	}
	if len(d.Plan.Obstacles)+len(d.Plan.ByHand) > 0 {
		t.Fatalf("refused: %q; changed by hand: %q", d.Plan.Obstacles, d.Plan.ByHand)
	}
	next := &plan.Release{Number: a.Record.Release.Number + 1, Level: a.f.Level}
	a.Record.Work = &plan.Work{Verb: api.VerbAppUpdate, NextRelease: next}
	ok(t, saveRelease(a.ctx, a.Kube, a.Record.Name, next.Number, objects))
	ok(t, a.apply(a.ctx))
	a.Record.Release = *next
}

// versions lists the objects of the release that are there, each with its resource version.
func (a *tried) versions(t *testing.T) (out []string) {
	objects, err := loadRelease(a.ctx, a.Kube, a.Record.Name, &a.Record.Release)
	ok(t, err)
	for _, o := range objects {
		var is struct {
			Metadata struct{ ResourceVersion, DeletionTimestamp string }
		}
		path, err := objectPath(a.ctx, a.Kube, folder.Namespace(a.Record.Name), o)
		ok(t, err)
		if ok(t, a.Kube.Get(a.ctx, path, &is)); is.Metadata.ResourceVersion != "" && is.Metadata.DeletionTimestamp == "" {
			out = append(out, o.Ref()+"@"+is.Metadata.ResourceVersion)
		}
	}
	return out
}
