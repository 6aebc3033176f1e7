package web

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/sha256"
	"crypto/subtle"
	"crypto/x509"
	"encoding/base64"
	"errors"
	"net/http"
	"slices"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster/peer"
)

// A browser keeps the key of its access in two halves. Scripts cannot read the cookie. But browsers send it to
// every port of the board, where other people's services run. So the other half is in the page's own storage, and
// comes in a header.
const (
	cookieName = "__Host-relevo"
	halfHeader = "Relevo-Session"
	// maxSessions is as many accesses as a cluster can have.
	maxSessions = 32
)

var errNoSession = errors.New("this browser is not logged in: `sudo relevo web login` prints a link")

// credentials is what a browser shows.
type credentials struct{ cookie, half string }

func split(key ed25519.PrivateKey, certificate []byte) credentials {
	half, rest := make([]byte, ed25519.SeedSize), key.Seed()
	rand.Read(half)
	subtle.XORBytes(rest, rest, half)
	return credentials{base64.RawURLEncoding.EncodeToString(append(rest, certificate...)), base64.RawURLEncoding.EncodeToString(half)}
}

// access puts the halves together, and checks that the cluster's CA has signed the key. Whether the access is
// still valid, the agent decides with each request.
func (c credentials) access(p api.Page) (*peer.Context, error) {
	rest, errRest := base64.RawURLEncoding.DecodeString(c.cookie)
	seed, errHalf := base64.RawURLEncoding.DecodeString(c.half)
	if errRest != nil || errHalf != nil || len(seed) != ed25519.SeedSize || len(rest) < len(seed) {
		return nil, errNoSession
	}
	subtle.XORBytes(seed, seed, rest)
	cert, err := x509.ParseCertificate(rest[len(seed):])
	if err != nil {
		return nil, err
	}
	key, err := x509.MarshalPKCS8PrivateKey(ed25519.NewKeyFromSeed(seed))
	if err != nil {
		return nil, err
	}
	x := &peer.Context{Cluster: p.Cluster, Name: cert.Subject.CommonName, Expires: cert.NotAfter, Addresses: p.Addresses, CA: p.CA, Cert: cert.Raw, Key: key}
	return x, x.Open()
}

// session has the connection of one browser to an agent.
type session struct {
	id       [sha256.Size]byte // of its credentials
	state    *state            // for which it was opened
	access   *peer.Context
	agent    *api.Client
	requests *rate.Limiter
}

// sessions keeps those that were opened last, since a handshake is dear on a small board.
type sessions struct {
	mu   sync.Mutex
	open []*session
}

func (s *sessions) find(id [sha256.Size]byte, st *state) *session {
	s.mu.Lock()
	defer s.mu.Unlock()
	if i := slices.IndexFunc(s.open, func(x *session) bool { return x.id == id && x.state == st }); i >= 0 {
		return s.open[i]
	}
	return nil
}

// add keeps x in the place of another session of its access, or else of the oldest.
func (s *sessions) add(x *session) {
	s.mu.Lock()
	defer s.mu.Unlock()
	i := slices.IndexFunc(s.open, func(y *session) bool { return y.access.Name == x.access.Name })
	if i < 0 && len(s.open) >= maxSessions {
		i = 0
	}
	if i >= 0 {
		s.open[i].agent.Close()
		s.open = slices.Delete(s.open, i, i+1)
	}
	s.open = append(s.open, x)
}

func (s *sessions) close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, x := range s.open {
		x.agent.Close()
	}
	s.open = nil
}

// withSession passes the requests of browsers that have an access to h.
func (s *Server) withSession(h func(http.ResponseWriter, *http.Request, *session)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		cookie, err := r.Cookie(cookieName)
		if err != nil {
			fail(w, http.StatusUnauthorized, errNoSession.Error())
			return
		}
		st, err := s.identity.current(r.Context())
		if err != nil {
			fail(w, http.StatusServiceUnavailable, err.Error())
			return
		}
		c := credentials{cookie.Value, r.Header.Get(halfHeader)}
		id := sha256.Sum256([]byte(c.cookie + ";" + c.half))
		x := s.sessions.find(id, st)
		if x == nil {
			if !allowed(w, s.strangers) {
				return
			}
			access, agent, err := s.connect(c, st)
			if err != nil {
				fail(w, http.StatusUnauthorized, errNoSession.Error())
				return
			}
			x = &session{id, st, access, agent, rate.NewLimiter(10, 60)}
			s.sessions.add(x)
		}
		if !time.Now().Add(-s.cfg.Agent.Ahead()).Before(x.access.Expires) {
			fail(w, http.StatusUnauthorized, errNoSession.Error())
		} else if allowed(w, x.requests) {
			h(w, r, x)
		}
	}
}

// connect returns the access that a browser shows, and a client that uses it.
func (s *Server) connect(c credentials, st *state) (*peer.Context, *api.Client, error) {
	access, err := c.access(st.Page)
	if err != nil {
		return nil, nil, err
	}
	access.Via = s.cfg.Via
	access.Ahead = s.cfg.Agent.Ahead()
	return access, api.NewRemoteClient("the cluster "+access.Cluster, access.Dial), nil
}

// setCookie sets the cookie for a time; less than a second removes it.
func setCookie(w http.ResponseWriter, value string, lasts time.Duration) {
	seconds := int(lasts / time.Second)
	if seconds < 1 {
		seconds = -1
	}
	http.SetCookie(w, &http.Cookie{Name: cookieName, Value: value, Path: "/", MaxAge: seconds, HttpOnly: true, Secure: true, SameSite: http.SameSiteStrictMode})
}
