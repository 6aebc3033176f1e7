package steps

import (
	"cmp"
	"context"
	"io"
	"net/url"
	"path/filepath"
	"strings"

	"relevo.dev/relevo/agent/addons/maintenance/jobs/step"
	"relevo.dev/relevo/agent/addons/volumes/storage/blocktrace"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/config"
)

// Local returns this host, which reaches the others through its agent.
func Local() Host {
	h := newHost(Root, step.Dir)
	h.Node = kubernetesNode
	h.Dial = dialAgent
	h.Pipe = []string{"/usr/bin/relevo", "app-pipe"}
	h.Traces = &blocktrace.Host{
		Tracefs: blocktrace.Tracefs,
		Dir:     filepath.Join(filepath.Dir(step.Dir), "traces"),
		ID:      strings.TrimSpace(step.ReadText("/etc/machine-id")),
	}
	return h
}

// kubernetesNode returns the name of this host's Node, from the configuration.
func kubernetesNode() (string, error) {
	cfg, err := config.Load(config.DefaultPath)
	if err != nil {
		return "", err
	}
	return cmp.Or(cfg.Kubernetes.Node, cfg.Node), nil
}

// dialAgent connects, through the local agent, to the step that offers data under a ticket on another host.
func dialAgent(ctx context.Context, host, ticket string, request io.Reader) (io.ReadCloser, error) {
	cfg, err := config.Load(config.DefaultPath)
	if err != nil {
		return nil, err
	}
	return api.NewClient(cfg.Socket).Stream(ctx, api.PathAppData, url.Values{
		api.ParamNode:   {host},
		api.ParamTicket: {ticket},
	}, request)
}
