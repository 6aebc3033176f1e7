package api

import (
	"context"
	"time"
)

// TokenSpec describes a token to be made.
type TokenSpec struct {
	TTL  float64 `json:"ttl_seconds,omitempty"` // 0 = a day
	Uses int     `json:"uses,omitempty"`        // number of hosts that may join with it; 0 = one
	Node string  `json:"node,omitempty"`        // only a host of this name may join with it
	// Replace lets Node take the place of a member of that name, whose certificates then end.
	Replace bool `json:"replace,omitempty"`
	// Guest makes the host that joins a guest: it sees the cluster and decides nothing in it.
	Guest bool `json:"guest,omitempty"`
	// Server makes the host that joins a server. With Replace it is one anyway if the former host was.
	Server bool `json:"server,omitempty"`
	// Setup makes the token end with the first deployment.
	Setup bool `json:"setup,omitempty"`

	// The voters keep these fields. The command line leaves them empty.
	ID        string    `json:"id,omitempty"`
	Key       []byte    `json:"key,omitempty"`
	CA        string    `json:"ca,omitempty"` // fingerprint of the CA that the token names
	Until     time.Time `json:"until,omitzero"`
	Signature []byte    `json:"signature,omitempty"`
}

// Tokens lists the tokens that let hosts join, also the ended ones; newest first.
type Tokens struct {
	Tokens []Token `json:"tokens"`
}

// Values of [Token.State].
const (
	TokenGood    = "good"
	TokenRevoked = "revoked"
)

// Token describes one token. Its secret is not stored anywhere.
type Token struct {
	ID      string    `json:"id"`
	State   string    `json:"state"` // good, expired, used up, revoked
	Until   time.Time `json:"until"`
	Uses    int       `json:"uses"`
	Used    int       `json:"used"`
	Node    string    `json:"node,omitempty"`
	Replace bool      `json:"replace,omitempty"`
	Guest   bool      `json:"guest,omitempty"`  // hosts join as guests
	Server  bool      `json:"server,omitempty"` // hosts join as servers
	Setup   bool      `json:"setup,omitempty"`  // it ends with the first deployment
	By      string    `json:"by,omitempty"`
	At      time.Time `json:"at"` // when it was made
}

func (c *Client) Tokens(ctx context.Context) (Tokens, error) { return get[Tokens](ctx, c, "tokens") }

// Rotation shows the progress of changing the gossip key and the CA.
type Rotation struct {
	GossipKey RotationStep `json:"gossip_key"`
	CA        CARotation   `json:"ca"`
	// Away lists members that are not reachable. They get the new keys when they return.
	Away []string `json:"away,omitempty"`
}

// RotationStep shows the progress of one change.
type RotationStep struct {
	Stage  int      `json:"stage"` // 0 = nothing is being changed
	Stages int      `json:"stages"`
	Behind []string `json:"behind,omitempty"` // reachable members that have not taken this stage yet
}

// CARotation shows the progress of changing the CA.
type CARotation struct {
	RotationStep
	CA    string    `json:"ca"`           // fingerprint of the CA that issues now
	By    string    `json:"by,omitempty"` // who began the change
	Since time.Time `json:"since,omitzero"`
	// Missing lists members without a certificate of the new CA. The old CA stays valid for
	// them only.
	Missing []string `json:"missing,omitempty"`
	// Access lists the accesses whose files stop working when the old CA ends.
	Access []string `json:"access,omitempty"`
}

func (c *Client) Rotation(ctx context.Context) (Rotation, error) {
	return get[Rotation](ctx, c, "rotation")
}
