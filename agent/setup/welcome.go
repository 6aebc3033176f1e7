package setup

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/util/sanitize"
	"relevo.dev/relevo/agent/util/wait"
)

const (
	welcomeWait  = 30 * time.Second // until the agent and the first master work
	welcomeHosts = 8                // how many hosts may join with the first token
)

// Welcome waits for the agent, prints its status as show words it, and the command with which other hosts join.
func (f *Init) Welcome(ctx context.Context, a Agent, show func(api.Status) string) error {
	f.Say("The agent was started, and starts at every boot.\n")
	limited, cancel := context.WithTimeout(ctx, welcomeWait)
	defer cancel()
	neighboursNow := f.looking(ctx)
	defer neighboursNow() // stops the search if this function returns early
	s, err := settled(limited, a.Client)
	if err != nil {
		return fmt.Errorf("the cluster was created, but its agent does not answer: %w; `journalctl -u relevo -n 50` shows why", err)
	}
	fmt.Fprint(f.Out, show(s))
	if !f.NoToken {
		if err := f.sayJoinCommand(ctx, a); err != nil {
			return err
		}
	}
	if f.backend != "" {
		wait.For(ctx, f.again)
	}
	f.warnOfSecond(neighboursNow(), s.ClusterID)
	return nil
}

// sayJoinCommand creates a token, and prints how the other hosts use it.
func (f *Init) sayJoinCommand(ctx context.Context, a Agent) error {
	token, err := createSetupToken(ctx, a, false)
	if err != nil {
		return err
	}
	if f.tells {
		forServers, err := createSetupToken(ctx, a, true)
		if err != nil {
			return err
		}
		f.Say("\nRun this on each host that should be able to take over, within one hour. It gets all keys:\n\n  sudo relevo join %s --candidate", forServers)
	}
	f.Say("\nRun this on every other host, within one hour:\n\n  sudo relevo join %s", token)
	if f.deploys {
		f.Say("\nThen run this once, on this host:\n\n  sudo relevo deploy k3s")
	}
	return nil
}

func createSetupToken(ctx context.Context, a Agent, server bool) (string, error) {
	spec := api.TokenSpec{Uses: welcomeHosts, TTL: time.Hour.Seconds(), Server: server, Setup: true}
	done, err := a.order(ctx, api.Order{Verb: api.VerbTokenCreate, Token: &spec})
	if err != nil {
		return "", fmt.Errorf("the cluster was created, but there is no token for the other hosts yet: %w; `sudo relevo token create` creates one", err)
	}
	return sanitize.Printable(done.Token), nil
}

// warnOfSecond prints a warning if another cluster was created at the same moment: neither `relevo
// init` could see the other's cluster then. own is the ID of the new cluster on this host.
func (f *Init) warnOfSecond(near []api.Neighbour, own string) {
	for _, n := range near {
		known := slices.ContainsFunc(f.near, func(o api.Neighbour) bool { return o.ClusterID == n.ClusterID })
		if n.ClusterID == own || known {
			continue
		}
		keep := "the other"
		if own < n.ClusterID { // both hosts give the same advice
			keep = "this one"
		}
		f.Say("\nAt the same moment the cluster %s (%.8s…) was created on this network, with %s. relevo does not merge clusters.", sanitize.Printable(n.Cluster), sanitize.Printable(n.ClusterID), sanitize.Printable(strings.Join(n.Nodes, ", ")))
		f.Say("If you want only one cluster, keep the one whose control plane has data; if neither has any, keep %s.", keep)
		f.Say("Then run `sudo relevo join --leave-old TOKEN` on each host of the other one, with a token of the cluster that you keep.")
	}
}
