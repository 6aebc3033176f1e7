package setup

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"regexp"
	"time"

	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/controlplane/detect"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/util/durable"
	"relevo.dev/relevo/agent/util/plaintext"
	"relevo.dev/relevo/agent/util/sanitize"
	"relevo.dev/relevo/agent/util/yamledit"
)

// wiredLeaseTTL goes into the first configuration of a cluster on cables. The key's default stays, since existing
// configurations rely on it.
const wiredLeaseTTL = 3 * time.Second

func leaseLines(ttl time.Duration) string {
	return `# How long the master may be unheard before a standby takes over; the same on all hosts.
# Use at least 6s if a voter or a candidate is on Wi-Fi.
lease_ttl: ` + config.Short(ttl) + "\n"
}

// newLeaseLines returns the part of a new configuration that has lease_ttl, or "" for the default.
func (p *target) newLeaseLines() string {
	if p.ttl == config.DefaultLeaseTTL || p.ttl < lease.MinTTL || p.ttl > lease.MaxTTL {
		return ""
	}
	return leaseLines(p.ttl) + "\n"
}

// warnOfShortLease tells the owner of a host without a cable that the cluster has a lease for cables.
func warnOfShortLease(out io.Writer, ttl time.Duration, survey func(string) (detect.Network, error)) {
	if ttl == 0 || ttl >= config.DefaultLeaseTTL {
		return
	}
	if network, err := survey(""); err == nil && !network.Wired {
		fmt.Fprintf(out, "%s has no cable, and the cluster's lease_ttl is only %s, so a short dropout may cause a failover.\n"+
			"If this host votes or is a candidate, set `lease_ttl: %s` on every host, and restart the agents one at a time.\n\n",
			network.Interface, config.Short(ttl), config.Short(config.DefaultLeaseTTL))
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
	warnOfShortLease(out, p.ttl, host.Survey)
	if p.existing == nil || p.ttl == 0 || p.ttl == p.existing.LeaseTTL {
		return
	}
	err := durable.Edit(p.Config, func(text []byte) ([]byte, error) { return textWithLeaseTTL(text, p.ttl) })
	if err != nil {
		fmt.Fprintf(out, "The cluster's lease_ttl is %s, and this host keeps %s: %s. To use the same, set it in %s, then run `sudo systemctl restart relevo`.\n\n",
			config.Short(p.ttl), config.Short(p.existing.LeaseTTL), sanitize.Printable(err.Error()), p.Config)
		return
	}
	p.ttlAdded = true
}

func textWithLeaseTTL(text []byte, ttl time.Duration) ([]byte, error) {
	text = config.Editable(text)
	if yamledit.Has(text, "lease_ttl") {
		return nil, errors.New("its configuration sets that value")
	}
	text, err := yamledit.Merge(text, leaseLines(ttl))
	if err != nil {
		return nil, err
	}
	if _, err := config.Parse(bytes.NewReader(text), "the file with that value"); err != nil {
		return nil, err
	}
	return text, nil
}
