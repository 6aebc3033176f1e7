package hotstandby

import (
	"strings"
	"testing"
)

func TestPlan(t *testing.T) {
	const ro = "?mode=ro&_query_only=1&_kine_disable_compact_wal_checkpoint&_kine_disable_wal_autocheckpoint&_kine_disable_startup_vacuum"
	api := command{unit: "api.service", argv: []string{"/bin/api", "--secure-port=6443", "--etcd-servers", "http://127.0.0.1:2379"}}
	for _, c := range []struct {
		name  string
		units []command
		kine  string // the last argument of the kine that reads the copy
		fails string
	}{
		{name: "with parameters", units: []command{{unit: "kine.service", argv: []string{"/bin/kine", "--endpoint", "sqlite:///db/state.db?_journal=WAL&mode=rwc&cache=shared"}}, api},
			kine: "sqlite://file:/copy.db" + ro + "&_journal=WAL&cache=shared"},
		{name: "one argument", units: []command{{unit: "kine.service", argv: []string{"/bin/kine", "--endpoint=sqlite:///db/state.db"}}, api},
			kine: "--endpoint=sqlite://file:/copy.db" + ro},
		{name: "another database", units: []command{{unit: "kine.service", argv: []string{"/bin/kine", "--endpoint=sqlite:///db/state.db2"}}, api}, fails: "no unit starts kine with sqlite:///db/state.db"},
		{name: "a datastore elsewhere", units: []command{{argv: []string{"/bin/kine", "sqlite:///db/state.db"}}, {unit: "api.service", argv: []string{"/bin/api", "--etcd-servers=http://10.0.0.7:2379"}}}, fails: "not a kine on this host"},
		{name: "two datastores", units: []command{{argv: []string{"/bin/kine", "sqlite:///db/state.db"}}, {unit: "api.service", argv: []string{"/bin/api", "--etcd-servers=http://127.0.0.1:2379,http://10.0.0.7:2379"}}}, fails: "not a kine on this host"},
		{name: "no API server", units: []command{{argv: []string{"/bin/kine", "sqlite:///db/state.db"}}}, fails: "--etcd-servers"},
	} {
		p, err := makePlan(c.units, "/db/state.db", "/copy.db")
		if c.fails != "" {
			if err == nil || !strings.Contains(err.Error(), c.fails) {
				t.Errorf("%s: %v, want %q", c.name, err, c.fails)
			}
			continue
		}
		if err != nil || p.command[len(p.command)-1] != c.kine || p.unit != "api.service" || p.datastore != "127.0.0.1:2379" {
			t.Errorf("%s: %+v, %v", c.name, p, err)
		}
	}
}
