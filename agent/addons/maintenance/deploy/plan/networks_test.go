package plan

import (
	"encoding/json"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"relevo.dev/relevo/agent/api"
)

func TestNetworks(t *testing.T) {
	lan := func(text string) func(*Board) {
		return func(b *Board) { b.Networks = append(b.Networks, netip.MustParsePrefix(text)) }
	}
	route := func(text string) func(*Board) {
		return func(b *Board) { b.Routes = append(b.Routes, netip.MustParsePrefix(text)) }
	}
	pods := func(text string) func(*Board) {
		return func(b *Board) { b.Pods = &Network{Prefix: netip.MustParsePrefix(text), Set: true} }
	}
	for name, c := range map[string]struct {
		first, second Board
		shown, told   string // the networks in the plan, and those for the first server; shown "" = it is refused
		says          string
	}{
		"no overlap":              {pi(1), pi(2), "10.42.0.0/16 10.43.0.0/16", "", ""},
		"a shared connection":     {pi(1, lan("10.42.0.7/24")), pi(2), "10.52.0.0/16 10.43.0.0/16", "10.52.0.0/16", "overlaps the network 10.42.0.0/24 of pi1"},
		"the LAN of a voter":      {pi(1), pi(2, zero, lan("10.43.9.2/24"), route("10.52.0.0/16")), "10.42.0.0/16 10.53.0.0/16", "10.53.0.0/16", "of pi2"},
		"a community network":     {pi(1, route("10.0.0.0/8")), pi(2), "172.31.0.0/16 172.30.0.0/16", "172.31.0.0/16 172.30.0.0/16", "10.0.0.0/8"},
		"all is routed":           {pi(1, route("10.0.0.0/8"), route("172.16.0.0/12")), pi(2), "10.42.0.0/16 10.43.0.0/16", "", ""},
		"nothing is free":         {pi(1, lan("10.1.1.1/8"), route("172.16.0.0/12")), pi(2), "", "", "set cluster-cidr"},
		"a setting stays":         {pi(1, pods("10.52.0.0/16"), lan("10.43.0.7/24")), pi(2), "10.52.0.0/16 10.53.0.0/16", "10.53.0.0/16", ""},
		"a setting that overlaps": {pi(1, pods("192.168.0.0/16")), pi(2), "", "", "overlaps the network 192.168.1.0/24"},
		"a cluster that exists":   {pi(1, server, route("10.42.0.0/16")), pi(2, lan("10.43.0.7/24")), "10.42.0.0/16 10.43.0.0/16", "", "the cluster's service network"},
	} {
		t.Run(name, func(t *testing.T) {
			job := complete(Cast(clusterOf(c.first, c.second), api.DeploySpec{}))
			_, _, texts := tell(job)
			if !strings.Contains(texts, c.says) || (len(job.Obstacles) > 0) != (c.shown == "") {
				t.Fatalf("want %q in: %s", c.says, texts)
			}
			if c.shown == "" {
				return
			}
			var args Args
			units := slices.IndexFunc(job.Steps, func(s api.JobStep) bool { return s.Name == Units && s.Node == "pi1" })
			if err := json.Unmarshal(job.Steps[units].Args, &args); err != nil {
				t.Fatal(err)
			}
			told := strings.TrimSpace(string(args.Pods.AppendTo(nil)) + " " + string(args.Services.AppendTo(nil)))
			if shown := job.PodNetwork + " " + job.ServiceNetwork; shown != c.shown || told != c.told {
				t.Errorf("the plan shows %q and sets %q, want %q and %q", shown, told, c.shown, c.told)
			}
		})
	}
}
