package setup

import (
	"context"
	"fmt"

	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/controlplane/detect"
)

// Host is the configuration, keys and state of this host, for a command outside this package that makes it a member.
type Host struct{ *target }

// OpenHost fills in the paths that no flag sets, and reads the configuration.
func OpenHost(paths Paths) (Host, error) {
	t, err := paths.resolve()
	return Host{t}, err
}

// Existing returns the configuration; nil = there is none yet.
func (h Host) Existing() *config.Config { return h.existing }

// Settings returns the configuration or, if there is none yet, the defaults with the drop-ins.
func (h Host) Settings() *config.Config { return h.settings() }

// CheckConfig refuses an existing configuration that contradicts the names or the paths.
func (h Host) CheckConfig(cluster, node string) error { return h.checkConfig(cluster, node) }

// CheckPersistent refuses keys or state that the next boot would lose. inMemory is [Here] outside tests.
func (h Host) CheckPersistent(inMemory func(dir string) (string, error)) error {
	if what, _ := h.forgotten(inMemory); what != "" {
		return fmt.Errorf("%s, also the cluster; %s", what, detect.StateAdvice)
	}
	return nil
}

// SetMembershipAside stops the agent, and moves the files of its cluster aside, except one entry of the data directory.
func (h Host) SetMembershipAside(ctx context.Context, except string) error {
	was, _ := peer.Earlier(h.PKI, h.Gossip) // it only names the directory
	if err := AgentUnit(ctx, "stop"); err != nil {
		return err
	}
	_, err := h.setAside(was, func(name string) bool { return name != except }, true)
	return err
}
