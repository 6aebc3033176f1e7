package api

import (
	"context"
	"errors"
	"time"
)

// Access describes what a person on another host may do.
type Access struct {
	Name    string     `json:"name"`
	Role    AccessRole `json:"role"`
	Nodes   []string   `json:"nodes,omitempty"`   // limited to these; empty = all
	Actions []string   `json:"actions,omitempty"` // limited to these; empty = all
	Expires time.Time  `json:"expires"`
	By      string     `json:"by,omitempty"`
	Created time.Time  `json:"created,omitzero"`
}

// AccessList lists all accesses by name.
type AccessList struct {
	Access []Access `json:"access"`
}

// AccessRequest asks for a new access. The client makes the key and sends only its public half.
type AccessRequest struct {
	Name      string     `json:"name"`
	Role      AccessRole `json:"role"`
	Seconds   int64      `json:"ttl_seconds"`
	Nodes     []string   `json:"nodes,omitempty"`
	Actions   []string   `json:"actions,omitempty"`
	PublicKey []byte     `json:"public_key"` // ed25519
}

// Target describes the request for the audit.
func (r AccessRequest) Target() string { return r.Name + " as " + string(r.Role) }

// AccessCreated holds what the file of a new access needs.
type AccessCreated struct {
	Access      Access   `json:"access"`
	Cluster     string   `json:"cluster"`
	CA          []byte   `json:"ca"`          // DER
	Certificate []byte   `json:"certificate"` // DER
	Addresses   []string `json:"addresses"`   // host:port of the members
}

// Grants manages the accesses. The server has already checked that the sender may call it.
type Grants interface {
	AccessList(ctx context.Context) (AccessList, error)
	AccessCreate(ctx context.Context, r AccessRequest) (AccessCreated, error)
	AccessRevoke(ctx context.Context, name string) (Done, error)
	// Granted returns what the certificate with this serial number allows now; an error if
	// nothing.
	Granted(name, serial string) (Access, error)
}

// ErrUnchecked means that nobody answers who knows whether an access is valid.
var ErrUnchecked = errors.New("this host cannot check the access")

// AccessList returns all accesses.
func (c *Client) AccessList(ctx context.Context) (AccessList, error) {
	return get[AccessList](ctx, c, "access")
}

// AccessCreate creates an access.
func (c *Client) AccessCreate(ctx context.Context, r AccessRequest) (AccessCreated, error) {
	return post[AccessCreated](ctx, c, "access", r)
}

// AccessRevoke ends an access.
func (c *Client) AccessRevoke(ctx context.Context, name string) (Done, error) {
	return post[Done](ctx, c, "access/revoke", map[string]string{"name": name})
}

// Logout ends the access that this client uses.
func (c *Client) Logout(ctx context.Context) (Done, error) {
	return post[Done](ctx, c, "access/logout", struct{}{})
}
