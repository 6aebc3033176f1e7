package command

import (
	"strings"
	"testing"

	"relevo.dev/relevo/agent/api"
)

func TestVolumeOrders(t *testing.T) {
	var list api.Volumes
	for _, line := range []string{ // service, workload, record
		"ns.home.vault vault ns.home.vault", "ns.home.db-0 db ns.home.db-0", "ns.home.db-1 db ns.home.db-1", "ns.home.old old ",
		"ns.old.db db ns.old", "ns.old.blog blog ns.old.blog",
	} {
		f := strings.Split(line, " ")
		list.Volumes = append(list.Volumes, api.Volume{Namespace: api.AppNamespace(f[0]), Claim: api.AppService(f[0]), Service: f[0], Workloads: f[1:2], App: f[2]})
		if f[2] != "" {
			list.Namespaces = append(list.Namespaces, api.App{Name: f[2]})
		}
	}
	for _, c := range []struct {
		verb     api.Verb
		to, want string
		spec     api.AppSpec
	}{
		{verb: api.VerbAppMove, to: "Vault", want: "home/vault"},
		{verb: api.VerbAppMove, to: "ns.home.vault", want: "home/vault"},
		{verb: api.VerbAppMove, to: "home/db", want: "home/db-0 home/db-1"},
		{verb: api.VerbAppMove, to: "db", want: "several services are called db: write home/db or old/db"},
		{verb: api.VerbAppMove, to: "ns/old", want: "old old/blog"},
		{verb: api.VerbAppMove, to: "unknown", want: "unknown"},
		{verb: api.VerbAppRestore, to: "old", want: "old"},
		{verb: api.VerbAppRestore, to: "old/db", want: "old/db"},
		{verb: api.VerbAppRestore, to: "home", want: "home/vault home/db-0 home/db-1"},
		{verb: api.VerbVolumeProtect, to: "home", want: "home/vault home/db-0 home/db-1 home"},
		{verb: api.VerbVolumeProtect, to: "home", spec: api.AppSpec{Exclude: []string{"*-1"}}, want: "home/vault home/db-0 home/db-1 *-1 home"},
	} {
		orders, err := volumeOrdersFor(list, api.Order{Verb: c.verb, To: c.to, App: &c.spec}, false)
		var got []string
		for _, order := range orders {
			got = append(append(got, api.AppPath(order.To)), order.App.Exclude...)
		}
		if err != nil {
			got = []string{err.Error()}
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("%s %s: %q, want %q", c.verb, c.to, got, c.want)
		}
	}
}
