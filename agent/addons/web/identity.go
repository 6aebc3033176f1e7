package web

import (
	"bytes"
	"cmp"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"path/filepath"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/util/durable"
	"relevo.dev/relevo/agent/util/wait"
)

const (
	stateFile    = "identity.json"
	stateVersion = 1
	maxState     = 64 << 10
	askAfter     = 5 * time.Second // a request makes the page ask its agent again
	agentLimit   = 2 * time.Second
	renewAhead   = 30 * 24 * time.Hour
)

// state is what the page has from its agent. It is stored, so that the page also starts while that agent is away.
type state struct {
	Version     int                 `json:"version"`
	Page        api.Page            `json:"page"`
	Certificate api.PageCertificate `json:"certificate"`
	Key         []byte              `json:"key"` // P-256

	tls *tls.Certificate
}

func (s *state) parse() error {
	if s.Version != stateVersion || len(s.Certificate.Chain) != 2 || len(s.Page.Hosts) == 0 {
		return errors.New("it is not complete, or of another version")
	}
	key, err := ecdsa.ParseRawPrivateKey(elliptic.P256(), s.Key)
	if err != nil {
		return err
	}
	leaf, err := x509.ParseCertificate(s.Certificate.Chain[0])
	s.tls = &tls.Certificate{Certificate: s.Certificate.Chain, PrivateKey: key, Leaf: leaf}
	return err
}

// fits reports whether the certificate can stay. Each new one makes browsers without the CA warn again.
func (s *state) fits(now time.Time) bool {
	return s.tls != nil && bytes.Equal(s.Certificate.CA, s.Page.CA) && slices.Equal(s.Certificate.Hosts, s.Page.Hosts) &&
		now.Add(renewAhead).Before(s.tls.Leaf.NotAfter)
}

// identity keeps the state up to date, while there are requests.
type identity struct {
	cfg   Config
	state atomic.Pointer[state]
	// changed gets a value after each new state.
	changed chan struct{}

	mu     sync.Mutex // one question at a time; guards all below
	asked  time.Time
	err    error
	issued time.Time // when this process got its last certificate
}

func loadIdentity(cfg Config) *identity {
	i := &identity{cfg: cfg, changed: make(chan struct{}, 1)}
	var s state
	err := durable.ReadJSON(filepath.Join(cfg.StateDir, stateFile), maxState, &s)
	if err == nil {
		err = s.parse()
	}
	if err == nil {
		i.state.Store(&s)
	} else if !errors.Is(err, fs.ErrNotExist) {
		cfg.Log.Warn("the stored certificate cannot be used, so the agent is asked for a new one", "err", err)
	}
	return i
}

// current returns the newest state. It fails only if there never was one.
func (i *identity) current(ctx context.Context) (*state, error) {
	if s := i.state.Load(); s == nil {
		i.mu.Lock()
	} else if !i.mu.TryLock() { // an agent that hangs delays one request
		return s, nil
	}
	defer i.mu.Unlock()
	if time.Since(i.asked) >= askAfter {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), agentLimit)
		defer cancel()
		err := i.refresh(ctx)
		if err != nil && fmt.Sprint(i.err) != err.Error() {
			i.cfg.Log.Warn("the web UI could not bring its certificate and its list of members up to date", "err", err)
		}
		i.asked, i.err = time.Now(), err
	}
	if s := i.state.Load(); s != nil {
		return s, nil
	}
	return nil, i.err
}

func (i *identity) refresh(ctx context.Context) (err error) {
	old := cmp.Or(i.state.Load(), &state{Version: stateVersion})
	next := *old
	if next.Page, err = i.cfg.Agent.Page(ctx); err != nil {
		return err
	}
	// With a wrong clock no certificate fits. That must not wear the card.
	same := reflect.DeepEqual(old.Page, next.Page)
	if same && (next.fits(time.Now()) || next.fits(time.Time{}) && time.Since(i.issued) < time.Hour) {
		return nil
	}
	if !next.fits(time.Now()) {
		if err := next.certify(ctx, i.cfg.Agent); err != nil {
			return fmt.Errorf("get a certificate: %w", err)
		}
		i.issued = time.Now()
	}
	i.state.Store(&next)
	wait.Wake(i.changed)
	return durable.WriteJSON(filepath.Join(i.cfg.StateDir, stateFile), next)
}

// certify gives s a new key with its certificate.
func (s *state) certify(ctx context.Context, agent Agent) error {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return err
	}
	if s.Key, err = key.Bytes(); err != nil {
		return err
	}
	pub, err := key.PublicKey.Bytes()
	if err != nil {
		return err
	}
	if s.Certificate, err = agent.PageCertificate(ctx, api.PageKey{PublicKey: pub}); err != nil {
		return err
	}
	return s.parse()
}

// serveCA offers the CA for installing. Each handshake shows it anyway.
func (s *Server) serveCA(w http.ResponseWriter, r *http.Request) {
	st, err := s.identity.current(r.Context())
	if err != nil {
		fail(w, http.StatusServiceUnavailable, err.Error())
		return
	}
	w.Header().Set("Content-Type", "application/x-x509-ca-cert")
	pem.Encode(w, &pem.Block{Type: "CERTIFICATE", Bytes: st.Certificate.Chain[1]})
}
