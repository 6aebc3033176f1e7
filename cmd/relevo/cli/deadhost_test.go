package cli

import (
	"context"
	"errors"
	"os"
	"strings"
	"testing"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/api/apitest"
	"relevo.dev/relevo/agent/api/server"
)

// orderLog notes the verbs that it carries out. Only n2 can be declared off, and nothing works for v8.
type orderLog struct {
	*fake
	verbs chan api.Verb
}

func (l orderLog) Do(ctx context.Context, o api.Order) (api.Done, error) {
	if o.Verb == api.VerbLost && o.To != "n2" || o.To == "v8" {
		return api.Done{}, errors.New(o.To + " is on")
	}
	l.verbs <- o.Verb
	return l.fake.Do(ctx, o)
}

func TestDeadHostIsDeclaredOffOnlyOnRequest(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("SKIPPED: only root may give orders")
	}
	apps := server.Answer(api.PathApps, func(context.Context) (api.Apps, error) {
		return api.Apps{Apps: []api.App{
			{Name: "gitea", State: api.AppRunning, Board: "n1", CopyBoard: "n4"},
			{Name: "wiki", State: api.AppWaiting, Board: "n2", CopyBoard: "n4"},
		}}, nil
	})
	services := server.Answer(api.PathWorkloads, func(context.Context) (api.Workloads, error) {
		return api.Workloads{Workloads: []api.WorkloadStatus{
			{Title: "flows", Hosts: []string{"n2"}, Forecast: api.Forecast{StartsEmpty: true, AwaitsData: true}},
			{Title: "loose", Hosts: []string{"n3"}, Forecast: api.Forecast{StartsEmpty: true}}, // as under a master of release 9
		}}, nil
	})
	log := orderLog{&fake{status: okStatus()}, make(chan api.Verb, 4)}
	env := map[string]string{"RELEVO_SOCKET": apitest.Serve(t, server.Config{Source: log, Questions: []server.Question{apps, services}})}
	for _, c := range []struct{ args, verbs, says string }{
		{"lost n2", "lost", "flows waits"},
		{"lost n2 --dry-run", "", "flows waits"},
		{"lost n3", "", "scale to zero"},
		{"remove n3 --off", "", "scale to zero"},
		{"token create --replace n3 --off", "", "scale to zero"},
		{"lost n3 --dry-run", "", "loose starts empty"},
		{"remove n2 --off", "lost remove", "later writes are only on n2"},
		{"remove n2 --yes --force", "remove", "pull its plug and type `sudo relevo lost n2`"},
		{"remove n1 --off --force", "", "n1 is on"},
		{"remove v9 --off", "remove", "v9 is not declared off"},
		{"remove v8 --off", "", "v8 is on"},
		{"token create --replace n2 --off", "lost token-create", "later writes are only on n2"},
		{"token create --replace n2", "token-create", " --node n2\n"},
		{"token create --replace n2 --yes", "token-create", "  sudo relevo deploy k3s\n"},
		{"token create --off", "", "add --replace"},
	} {
		_, out, errs := relevo(t, env, strings.Fields(c.args)...)
		var verbs []string
		for len(log.verbs) > 0 {
			verbs = append(verbs, string(<-log.verbs))
		}
		if strings.Join(verbs, " ") != c.verbs || !strings.Contains(out+errs, c.says) || strings.Count(out+errs, " is on\n") > 1 {
			t.Errorf("relevo %s orders %v:\n%s%s", c.args, verbs, out, errs)
		}
	}
}
