package testcluster

import "relevo.dev/relevo/agent"

// Addons holds the fakes that a host's add-ons use. Their tests supply it, so that this package imports no add-on.
type Addons interface {
	// Wire adds the components to each new agent of the host.
	Wire(*agent.Core)
}

// Addons returns what World.NewAddons has made for h. It outlives the agents.
func (h *Host) Addons() Addons {
	h.addonsOnce.Do(func() { h.addons = h.World.NewAddons(h) })
	return h.addons
}
