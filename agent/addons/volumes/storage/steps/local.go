package steps

import (
	"cmp"
	"context"
	"io"
	"net/url"
	"os"
	"path/filepath"
	"strings"

	"relevo.dev/relevo/agent/addons/maintenance/jobs/step"
	"relevo.dev/relevo/agent/addons/volumes/storage/blocktrace"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/lease/leasefile"
	"relevo.dev/relevo/agent/util/program"
	"relevo.dev/relevo/health/storage"
)

// Local returns this host, which reaches the others through its agent. whereabouts reads the record of a
// workload that a host has saved below root.
func Local(whereabouts func(root, host, name string) (Whereabouts, bool)) Host {
	h := newHost(Root, step.Dir)
	h.Node = kubernetesNode
	h.Dial = dialAgent
	h.Traces = &blocktrace.Host{
		Tracefs: blocktrace.Tracefs,
		Dir:     filepath.Join(filepath.Dir(step.Dir), "traces"),
		ID:      strings.TrimSpace(step.ReadText("/etc/machine-id")),
	}
	h.OwnMounts = !sharesMountsWithInit()
	h.StartUnit = startUnit
	h.Whereabouts = func(name string) (Whereabouts, bool) {
		cfg, err := agentConfig()
		if err != nil {
			return Whereabouts{}, false
		}
		return whereabouts(Root, cfg.Node, name)
	}
	return h
}

// agentConfig returns this host's configuration. The agent goes on with a mistake in its files, and so must the copies:
// they then use what it has started with.
func agentConfig() (*config.Config, error) {
	cfg, err := config.Load(config.DefaultPath)
	if err == nil {
		return cfg, nil
	}
	if good, goodErr := config.Load(filepath.Join(filepath.Dir(leasefile.DefaultPath), config.LastGoodName)); goodErr == nil {
		return good, nil
	}
	return nil, err
}

func sharesMountsWithInit() bool {
	own, _ := os.Readlink("/proc/self/ns/mnt") // Root can read both.
	ofInit, _ := os.Readlink("/proc/1/ns/mnt")
	return own == ofInit
}

// startUnit uses systemctl, which needs no D-Bus early in a boot.
func startUnit(ctx context.Context, unit string) error {
	_, err := program.Run(ctx, "systemctl", "start", "--no-block", unit)
	return err
}

// restoreMountsOutside has systemd run [Host.RestoreMounts], and does not wait. Each call gets a unit of its own: the
// start of relevo-volumes.service would join a run that has already read the former record.
func restoreMountsOutside(ctx context.Context) error {
	_, err := program.Run(ctx, "systemd-run", "--quiet", "--no-block", "--collect", "--property=RuntimeMaxSec=30", "/usr/bin/relevo", "volume-mounts")
	return err
}

// unmountOutside detaches the host's mounts at a path, and so all their copies. systemd hides one of these below the root
// of a unit with its own mounts, where it would keep the directory busy.
func unmountOutside(ctx context.Context, path string) error {
	table, err := storage.ReadTable("/proc/1/mountinfo")
	if err != nil {
		return err
	}
	for range table.Stack(storage.Resolve("/", path)) { // The data lies on a floor.
		if _, err := program.Run(ctx, "nsenter", "--target=1", "--mount", "umount", "--lazy", "--no-canonicalize", path); err != nil {
			return err
		}
	}
	return nil
}

// kubernetesNode returns the name of this host's Node, from the configuration.
func kubernetesNode() (string, error) {
	cfg, err := agentConfig()
	if err != nil {
		return "", err
	}
	return cmp.Or(cfg.Kubernetes.Node, cfg.Node), nil
}

// dialAgent connects, through the local agent, to the step that offers data under a ticket on another host.
func dialAgent(ctx context.Context, host, ticket string, request io.Reader) (io.ReadCloser, error) {
	cfg, err := agentConfig()
	if err != nil {
		return nil, err
	}
	return api.NewClient(cfg.Socket).Stream(ctx, api.PathAppData, url.Values{
		api.ParamNode:   {host},
		api.ParamTicket: {ticket},
	}, request)
}
