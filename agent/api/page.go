package api

import (
	"context"
	"time"
)

// PageUser is the local user that runs `relevo web`. It has no role, whatever groups it is in: the page sees and
// does things only with the access of a browser. It may make the requests of [Pages], except Login.
const PageUser = "relevo-web"

// LoginLasts is how long the code of a [Login] works.
const LoginLasts = 10 * time.Minute

// ProvisionalLasts limits a login that was made without a quorum.
const ProvisionalLasts = time.Hour

// Page holds what `relevo web` has to know of the cluster. None of it is a secret.
type Page struct {
	Cluster   string   `json:"cluster"`
	Node      string   `json:"node"`
	CA        []byte   `json:"ca"`        // DER
	Addresses []string `json:"addresses"` // host:port of the members, this one first
	Hosts     []string `json:"hosts"`     // by which browsers reach this board, its own address first
	MDNS      string   `json:"mdns"`      // mdns.backend of relevo.yaml
}

// PageKey asks for the certificate of this board's page.
type PageKey struct {
	PublicKey []byte `json:"public_key"` // P-256, uncompressed
}

// PageCertificate answers a PageKey.
type PageCertificate struct {
	Chain [][]byte `json:"chain"` // DER: the page's, and that of the CA for browsers
	Hosts []string `json:"hosts"` // for which it was asked
	CA    []byte   `json:"ca"`    // the cluster's, from which the CA for browsers follows
}

// Login lets one browser get an access.
type Login struct {
	Code string `json:"code"`
	// PublicKey is that of the new access (ed25519). The page adds it.
	PublicKey []byte `json:"public_key,omitempty"`
	// Provisional means that there is no quorum: only this agent will know the access, for at most [ProvisionalLasts].
	Provisional bool `json:"provisional,omitempty"`
}

// Pages serves the web page on this host.
type Pages interface {
	Page(ctx context.Context) (Page, error)
	PageCertificate(ctx context.Context, k PageKey) (PageCertificate, error)
	// Login keeps a request for an access, without its key, for LoginLasts.
	Login(ctx context.Context, r AccessRequest) (Login, error)
	// Session creates the access of a login, once.
	Session(ctx context.Context, l Login) (AccessCreated, error)
}

// ErrLoginOver means that a code is unknown, used or too old.
var ErrLoginOver error = codedError{"this link was used already, or is older than ten minutes: `sudo relevo web login` prints a new one", FailureLoginOver}

// Page returns what the web page has to know of the cluster.
func (c *Client) Page(ctx context.Context) (Page, error) { return get[Page](ctx, c, "web") }

// PageCertificate has the key of the web page signed.
func (c *Client) PageCertificate(ctx context.Context, k PageKey) (PageCertificate, error) {
	return post[PageCertificate](ctx, c, "web/certificate", k)
}

// Login returns a code with which a browser gets the access r.
func (c *Client) Login(ctx context.Context, r AccessRequest) (Login, error) {
	return post[Login](ctx, c, "web/login", r)
}

// Session turns a login into its access.
func (c *Client) Session(ctx context.Context, l Login) (AccessCreated, error) {
	return post[AccessCreated](ctx, c, "web/session", l)
}
