package ops

import (
	"cmp"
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
	"relevo.dev/relevo/agent/cluster/peer"
)

// Page returns what the web UI on this host has to know of the cluster.
func (h *Handler) Page(context.Context) (api.Page, error) {
	directory := h.cluster
	if rank := directory.Identity.Rank(); rank < peer.Server {
		return api.Page{}, fmt.Errorf("%s is a %s, and only a server can have the web UI: install relevo-web on one that `relevo members` shows", h.node, rank)
	}
	ca, err := peer.IssuingCA(directory.Config.Peer.PKIDir)
	if err != nil {
		return api.Page{}, err
	}
	members := directory.PeerAddrs()
	if len(members) > 1 {
		slices.Sort(members[1:]) // a stable order, since the web UI stores them whenever they change
	}
	return api.Page{
		Cluster:   directory.Identity.Cluster(),
		Node:      h.node,
		CA:        ca.Raw,
		Addresses: members,
		Hosts:     h.webHosts(),
		MDNS:      string(directory.Config.MDNS.Backend),
	}, nil
}

// webHosts returns the addresses and names by which browsers reach this host.
func (h *Handler) webHosts() []string {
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

// PageCertificate signs the key of this host's web UI, for names that the agent chooses.
func (h *Handler) PageCertificate(ctx context.Context, key api.PageKey) (api.PageCertificate, error) {
	return h.cluster.CertifyPage(ctx, key, h.webHosts())
}

// maxLogins limits the logins that wait for their browser.
const maxLogins = 32

// logins holds the logins that wait for their browser, by the digest of their code, in memory.
type logins struct {
	mu      sync.Mutex
	waiting map[[sha256.Size]byte]login
}

// login is a credential that is to be created when a browser presents its one-time code.
type login struct {
	request     IssueRequest
	created     time.Time
	provisional bool // see [provisionalCredentials]
}

func (l login) expired() bool { return time.Since(l.created) >= api.LoginLasts }

// put stores a login under its code, after dropping the expired ones. It fails if maxLogins are waiting.
func (l *logins) put(code string, pending login) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.waiting == nil {
		l.waiting = map[[sha256.Size]byte]login{}
	}
	maps.DeleteFunc(l.waiting, func(_ [sha256.Size]byte, other login) bool { return other.expired() })
	if len(l.waiting) >= maxLogins {
		return fmt.Errorf("%d links wait for their browser already: use one of them, or wait ten minutes", maxLogins)
	}
	l.waiting[sha256.Sum256([]byte(code))] = pending
	return nil
}

// take removes the login for a code and returns it. The result is false if there is none, or if it has expired.
func (l *logins) take(code string) (login, bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	key := sha256.Sum256([]byte(code))
	pending, ok := l.waiting[key]
	delete(l.waiting, key)
	return pending, ok && !pending.expired()
}

// Login returns a one-time code for a browser. The credential is created only when the browser presents the code, so an
// unused link leaves nothing behind. Whatever would prevent its creation is reported now, where the person can read it.
func (h *Handler) Login(ctx context.Context, request api.AccessRequest) (api.Login, error) {
	request.PublicKey = make([]byte, ed25519.PublicKeySize) // the browser brings the real one
	if err := cmp.Or(h.cluster.RequireServer(), ValidateCredentialRequest(request)); err != nil {
		return api.Login{}, err
	}
	if err := peer.ValidAccess(request.Name); err != nil {
		return api.Login{}, err
	}
	provisional := false
	if err := h.cluster.Arbiter.Await(ctx); err != nil {
		if !h.cluster.ReceivesRaftLog() || !peer.HasAuthority(h.cluster.Config.Peer.PKIDir) {
			return api.Login{}, fmt.Errorf("%s cannot make a login by itself, so type this on a candidate: %w", h.node, err)
		}
		provisional = true
		request.Seconds = min(request.Seconds, int64(api.ProvisionalLasts/time.Second))
	}
	existing, err := h.AccessList(ctx)
	if err != nil {
		return api.Login{}, err
	}
	holdsName := func(other api.Access) bool {
		return other.Name == request.Name && h.cluster.Now().Before(other.Expires)
	}
	if slices.ContainsFunc(existing.Access, holdsName) {
		return api.Login{}, fmt.Errorf("there is an access called %s already: "+
			"choose another name, or end it with `sudo relevo access revoke %[1]s`", request.Name)
	}
	code := rand.Text()
	pending := login{request: IssueRequest{Request: request, By: h.sender(ctx)}, created: time.Now(), provisional: provisional}
	return api.Login{Code: code, Provisional: provisional}, h.logins.put(code, pending)
}

// sessionTimeout ends the wait for an arbiter that has just lost its power.
const sessionTimeout = 8 * time.Second

// Session redeems the code that a browser presents. It creates the login's credential for the browser's key, in the
// name of the person who asked for the code.
func (h *Handler) Session(ctx context.Context, presented api.Login) (api.AccessCreated, error) {
	code := strings.ToUpper(strings.TrimSpace(presented.Code))
	pending, ok := h.logins.take(code)
	if !ok {
		return api.AccessCreated{}, api.ErrLoginOver
	}
	pending.request.Request.PublicKey = presented.PublicKey
	if pending.provisional {
		return h.createProvisional(pending.request)
	}
	ctx, cancel := context.WithTimeout(ctx, sessionTimeout)
	defer cancel()
	created, err := h.createCredential(ctx, pending.request)
	if err != nil {
		return created, errors.Join(err, h.logins.put(code, pending)) // so that the browser can try again
	}
	return created, nil
}
