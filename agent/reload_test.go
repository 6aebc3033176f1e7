package agent

import (
	"strings"
	"testing"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/config"
)

func TestRestartPending(t *testing.T) {
	parse := func(text string) *config.Config {
		t.Helper()
		cfg, err := config.Parse(strings.NewReader("cluster: home\nnode: n1\n"+text), "relevo.yaml")
		if err != nil {
			t.Fatal(err)
		}
		return cfg
	}
	applied := appliedConfig{config: parse("")}
	for _, step := range []struct{ text, waiting string }{
		{"max_lag: 20s", ""},
		{"lease_ttl: 9s\ndns: {listen: 0.0.0.0}", "lease_ttl, dns.listen"},
		{"lease_ttl: 9s\nmax_lag: 30s", "lease_ttl"},
		{"", ""},
	} {
		applied.reload(parse(step.text))
		waiting := ""
		for _, p := range applied.Problems() {
			if p.Code == api.CodeRestartPending {
				waiting = p.Values.Name
			}
		}
		if waiting != step.waiting {
			t.Errorf("after %q, these wait: %q", step.text, waiting)
		}
	}
}
