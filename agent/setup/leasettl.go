package setup

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"regexp"
	"time"

	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/util/durable"
	"relevo.dev/relevo/agent/util/plaintext"
	"relevo.dev/relevo/agent/util/sanitize"
	"relevo.dev/relevo/agent/util/yamledit"
)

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

// adoptLeaseTTL writes the cluster's lease_ttl into a configuration that sets none. Members may differ in it, so a
// failure is only reported.
func (p *target) adoptLeaseTTL(out io.Writer, ttl time.Duration) {
	own := config.DefaultLeaseTTL
	if p.existing != nil {
		own = p.existing.LeaseTTL
	}
	if ttl == 0 || ttl == own {
		return
	}
	err := durable.Edit(p.Config, func(text []byte) ([]byte, error) { return textWithLeaseTTL(text, ttl) })
	if err != nil {
		fmt.Fprintf(out, "The cluster's lease_ttl is %s, and this host keeps %s: %s. To use the same, set it in %s, then run `sudo systemctl restart relevo`.\n\n",
			config.Short(ttl), config.Short(own), sanitize.Printable(err.Error()), p.Config)
		return
	}
	p.ttlAdded = true
}

func textWithLeaseTTL(text []byte, ttl time.Duration) ([]byte, error) {
	text = config.Editable(text)
	if yamledit.Has(text, "lease_ttl") {
		return nil, errors.New("its configuration sets that value")
	}
	text, err := yamledit.Merge(text, "# The length of the master's lease, as on the other hosts.\nlease_ttl: "+config.Short(ttl)+"\n")
	if err != nil {
		return nil, err
	}
	if _, err := config.Parse(bytes.NewReader(text), "the file with that value"); err != nil {
		return nil, err
	}
	return text, nil
}
