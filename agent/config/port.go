package config

import (
	"net/url"
	"strconv"
)

// The ports of gossip.
const (
	// DefaultGossipPort counts if the file names none. Clusters run with such files, so it cannot change.
	DefaultGossipPort = 7946
	// NewGossipPort is written into the file of a new cluster: MetalLB and Docker swarm use the default, too.
	NewGossipPort = 7945
)

// PortOf is the port of an https URL.
func PortOf(raw string) int {
	u, err := url.Parse(raw)
	if err != nil {
		return 443
	}
	if p, err := strconv.Atoi(u.Port()); err == nil {
		return p
	}
	return 443
}
