package api

import (
	"context"
	"time"
)

// Verbs about other domains. To is the name that the other domain has here; "" = its own.
const (
	// VerbDomainInvite makes an invitation, which Done has as its Token.
	VerbDomainInvite Verb = "domain-invite"
	// VerbDomainAccept begins a peering with the domain that made an invitation.
	VerbDomainAccept Verb = "domain-accept"
	// VerbDomainRevoke ends a peering or an invitation. To may also be its ID.
	VerbDomainRevoke Verb = "domain-revoke"
)

// DomainSpec has the details of an order about domains.
type DomainSpec struct {
	TTL  float64  `json:"ttl_seconds,omitempty"` // of a new invitation; 0 = a day
	At   []string `json:"at,omitempty"`          // where the other domain reaches this one; empty = at its members
	Line string   `json:"line,omitempty"`        // the invitation to accept
}

// PathDomains is the question that [Domains] answers.
const PathDomains = "/v1/domains"

// Domains lists the other domains that this one knows.
type Domains struct {
	Domain    string    `json:"domain"`    // this one
	Published int       `json:"published"` // how many of its services the others see
	Peerings  []Peering `json:"peerings"`
}

// The states of a peering.
const (
	PeeringInvited   = "invited"
	PeeringConnected = "connected"
	PeeringSilent    = "silent" // its last list has ended
	PeeringEnded     = "ended"
)

// Peering describes another domain, or an invitation for one.
type Peering struct {
	ID       string    `json:"id"` // the same in both domains
	Domain   string    `json:"domain"`
	State    string    `json:"state"`
	Services int       `json:"services"`
	Heard    time.Time `json:"heard,omitzero"` // when its newest list was asked for
	Until    time.Time `json:"until,omitzero"` // the end of an invitation
	Why      string    `json:"why,omitempty"`
}

// Domains returns the peerings with other domains.
func (c *Client) Domains(ctx context.Context) (Domains, error) {
	return get[Domains](ctx, c, "domains")
}
