package ops

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/peer"
)

// Page returns what the web page on this host has to know of the cluster.
func (h *Handler) Page(context.Context) (api.Page, error) {
	c := h.cluster
	if c.Identity.Guest() {
		return api.Page{}, fmt.Errorf("%s is a guest, and a guest cannot have the web UI: install relevo-web on another host", h.node)
	}
	ca, err := peer.IssuingCA(c.Config.Peer.PKIDir)
	if err != nil {
		return api.Page{}, err
	}
	members := c.PeerAddrs()
	if len(members) > 1 {
		slices.Sort(members[1:]) // the page stores them when they change
	}
	return api.Page{Cluster: c.Identity.Cluster(), Node: h.node, CA: ca.Raw, Addresses: members, Hosts: h.pageHosts(), MDNS: string(c.Config.MDNS.Backend)}, nil
}

// pageHosts returns the addresses and names by which browsers reach this host.
func (h *Handler) pageHosts() []string {
	hosts := []string{h.cluster.Addr.Load().String(), h.node + ".local"}
	if name, err := os.Hostname(); err == nil {
		name, _, _ = strings.Cut(strings.ToLower(name), ".")
		hosts = append(hosts, name+".local")
	}
	if c := h.cluster.Config.Candidate; c != nil && c.VIP != nil {
		hosts = append(hosts, c.VIP.Address.Addr().String())
	}
	return slices.Compact(hosts)
}

// pageOrder asks the arbiter for the certificate of a page.
type pageOrder struct {
	api.PageKey
	Hosts []string `json:"hosts"`
}

// PageCertificate signs the key of this host's page. The page does not choose the names. A host with the CA's key
// signs by itself, since people need the page most when there is no quorum.
func (h *Handler) PageCertificate(ctx context.Context, k api.PageKey) (api.PageCertificate, error) {
	in := pageOrder{k, h.pageHosts()}
	if peer.HasAuthority(h.cluster.Config.Peer.PKIDir) {
		return h.handlePageCertificate(ctx, h.node, in)
	}
	return cluster.CallArbiter(ctx, h.cluster.Arbiter, PathPage, in, h.handlePageCertificate)
}

func (h *Handler) handlePageCertificate(_ context.Context, _ string, in pageOrder) (api.PageCertificate, error) {
	ca, err := peer.LoadAuthority(h.cluster.Config.Peer.PKIDir)
	if err != nil {
		return api.PageCertificate{}, fmt.Errorf("%s cannot sign the certificate of the web UI: %w", h.node, err)
	}
	chain, err := ca.CertifyPage(in.PublicKey, in.Hosts)
	return api.PageCertificate{Chain: chain, Hosts: in.Hosts, CA: ca.Certificate().Raw}, err
}

// maxLogins limits the logins that wait for their browser.
const maxLogins = 32

// logins holds them by the digest of their code, in memory.
type logins struct {
	mu      sync.Mutex
	waiting map[[sha256.Size]byte]login
}

type login struct {
	order AccessOrder
	made  time.Time
}

func (l login) over() bool { return time.Since(l.made) >= api.LoginLasts }

func (l *logins) put(code string, x login) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.waiting == nil {
		l.waiting = map[[sha256.Size]byte]login{}
	}
	maps.DeleteFunc(l.waiting, func(_ [sha256.Size]byte, x login) bool { return x.over() })
	if len(l.waiting) >= maxLogins {
		return fmt.Errorf("%d links wait for their browser already: use one of them, or wait ten minutes", maxLogins)
	}
	l.waiting[sha256.Sum256([]byte(code))] = x
	return nil
}

func (l *logins) take(code string) (login, bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	key := sha256.Sum256([]byte(code))
	x, ok := l.waiting[key]
	delete(l.waiting, key)
	return x, ok && !x.over()
}

// Login returns a code for an access. The access is created when a browser brings the code, so an unused link
// leaves nothing behind. What would prevent that is said now, where the person can read it.
func (h *Handler) Login(ctx context.Context, r api.AccessRequest) (api.Login, error) {
	r.PublicKey = make([]byte, ed25519.PublicKeySize) // the browser brings the real one
	if err := CheckAccess(r); err != nil {
		return api.Login{}, err
	}
	if err := peer.ValidAccess(r.Name); err != nil {
		return api.Login{}, err
	}
	if err := h.cluster.Arbiter.Await(ctx); err != nil {
		return api.Login{}, fmt.Errorf("the voters have to agree on a new login: %w", err)
	}
	given, err := h.AccessList(ctx)
	if err != nil {
		return api.Login{}, err
	}
	if slices.ContainsFunc(given.Access, func(x api.Access) bool { return x.Name == r.Name && h.cluster.Now().Before(x.Expires) }) {
		return api.Login{}, fmt.Errorf("there is an access called %s already: choose another name, or end it with `sudo relevo access revoke %[1]s`", r.Name)
	}
	code := rand.Text()
	return api.Login{Code: code}, h.logins.put(code, login{AccessOrder{r, h.sender(ctx)}, time.Now()})
}

// sessionLimit ends the wait for an arbiter that has just lost its power.
const sessionLimit = 8 * time.Second

// Session creates the access of a login, in the name of the person who made that.
func (h *Handler) Session(ctx context.Context, l api.Login) (api.AccessCreated, error) {
	code := strings.ToUpper(strings.TrimSpace(l.Code))
	x, ok := h.logins.take(code)
	if !ok {
		return api.AccessCreated{}, api.ErrLoginOver
	}
	x.order.Request.PublicKey = l.PublicKey
	ctx, cancel := context.WithTimeout(ctx, sessionLimit)
	defer cancel()
	made, err := h.createAccess(ctx, x.order)
	if err != nil {
		return made, errors.Join(err, h.logins.put(code, x)) // the browser tries again
	}
	return made, nil
}
