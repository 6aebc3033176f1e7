package setup

import (
	"errors"
	"fmt"
	"io"
	"regexp"
	"time"

	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/util/durable"
	"relevo.dev/relevo/agent/util/plaintext"
	"relevo.dev/relevo/agent/util/sanitize"
)

func leaseLines(ttl time.Duration) string {
	return `# How long the master may be unheard before a standby takes over; the same on all hosts.
lease_ttl: ` + config.Short(ttl) + "\n"
}

// newLeaseLines returns the part of a new configuration that has lease_ttl, or "" for the default.
func (p *target) newLeaseLines() string {
	if p.ttl == config.DefaultLeaseTTL || p.ttl < lease.MinTTL || p.ttl > lease.MaxTTL {
		return ""
	}
	return leaseLines(p.ttl) + "\n"
}

// warnOfShortLease tells the owner of a joining host that the cluster's lease is shorter than the default.
func warnOfShortLease(out io.Writer, ttl time.Duration) {
	if ttl != 0 && ttl < config.DefaultLeaseTTL {
		fmt.Fprintf(out, "The cluster's lease_ttl is only %s, so a link that renegotiates can cause a failover. `sudo relevo doctor` tells how to change it.\n\n", config.Short(ttl))
	}
}

// withLeaseTTL adds lease_ttl to an invitation, in the way of [withGossipPort].
func withLeaseTTL(invitation []byte, ttl time.Duration) []byte {
	if ttl == config.DefaultLeaseTTL {
		return invitation
	}
	return fmt.Appendf(invitation, "Lease TTL: %v\n", ttl)
}

// leaseTTLOfInvitation returns the lease_ttl in an invitation; 0 = it has none.
func leaseTTLOfInvitation(text []byte) time.Duration {
	m := regexp.MustCompile(`Lease\s+TTL:\s*([\d.m]+s)`).FindSubmatch(plaintext.Decode(text))
	if m == nil {
		return 0
	}
	ttl, _ := time.ParseDuration(string(m[1]))
	return ttl
}

// adoptLeaseTTL writes the cluster's lease_ttl into an existing configuration that sets none. Members may differ in
// it, so a failure is only reported.
func (p *target) adoptLeaseTTL(out io.Writer) {
	warnOfShortLease(out, p.ttl)
	if p.existing == nil || p.ttl == 0 || p.ttl == p.existing.LeaseTTL {
		return
	}
	err := durable.Edit(p.Config, func(text []byte) ([]byte, error) { return textWithLeaseTTL(text, p.Config, p.ttl) })
	if err != nil {
		fmt.Fprintf(out, "The cluster's lease_ttl is %s, and this host keeps %s: %s. To use the same, set it in %s, then run `sudo systemctl restart relevo`.\n\n",
			config.Short(p.ttl), config.Short(p.existing.LeaseTTL), sanitize.Printable(err.Error()), p.Config)
		return
	}
	p.ttlAdded = true
}

func textWithLeaseTTL(text []byte, path string, ttl time.Duration) ([]byte, error) {
	return textWithKey(text, path, "lease_ttl", leaseLines(ttl), errors.New("its configuration sets that value"))
}
