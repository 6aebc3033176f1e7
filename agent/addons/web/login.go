package web

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/sha256"
	"net/http"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/util/wait"
)

const (
	// browserHeader has a secret that the browser has made up, by which it can repeat its login.
	browserHeader = "Relevo-Browser"
	repeatWithin  = time.Minute
)

// lastLogin is for a page that was reloaded before it got the answer, since a code works only once.
type lastLogin struct {
	mu          wait.Mutex        // held during a login, so that its repetition waits for it
	request     [sha256.Size]byte // of the code and the browser's secret
	access      api.Access
	credentials credentials
}

// login turns the code of a link into a session.
func (s *Server) login(w http.ResponseWriter, r *http.Request) {
	var in api.Login
	if !allowed(w, s.strangers) || !decode(w, r, &in) {
		return
	}
	last := &s.lastLogin
	last.mu.Lock()
	defer last.mu.Unlock()
	secret := r.Header.Get(browserHeader)
	request := sha256.Sum256([]byte(in.Code + "\n" + secret))
	if secret == "" || request != last.request {
		access, c, err := s.redeem(r.WithContext(context.WithoutCancel(r.Context())), in.Code)
		if err != nil {
			code := http.StatusServiceUnavailable
			if api.FailureOf(err) == api.FailureLoginOver {
				code = http.StatusGone
			}
			fail(w, code, err.Error())
			return
		}
		last.request, last.access, last.credentials = request, access, c
		time.AfterFunc(repeatWithin, func() { last.forget(request) })
	}
	setCookie(w, last.credentials.cookie, last.access.Expires.Sub(last.access.Created)) // both by the arbiter's clock
	answer(w, http.StatusOK, struct {
		api.Access
		Half string `json:"half"`
	}{last.access, last.credentials.half})
}

// forget drops the key of a login, unless another has followed.
func (l *lastLogin) forget(request [sha256.Size]byte) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.request == request {
		l.request, l.credentials = [sha256.Size]byte{}, credentials{}
	}
}

// redeem has the agent create the access of a code.
func (s *Server) redeem(r *http.Request, code string) (api.Access, credentials, error) {
	pub, key, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		return api.Access{}, credentials{}, err
	}
	ctx, cancel := context.WithTimeout(r.Context(), 2*questionLimit) // The agent may wait for an arbiter.
	defer cancel()
	made, err := s.cfg.Agent.Session(ctx, api.Login{Code: code, PublicKey: pub})
	if err != nil {
		return api.Access{}, credentials{}, err
	}
	s.cfg.Log.Info("a browser has logged in", "access", made.Access.Name, "role", made.Access.Role, "from", r.RemoteAddr)
	s.revokeReplaced(r, made.Access.Name)
	return made.Access, split(key, made.Certificate), nil
}

// revokeReplaced revokes the access that a browser has had until its new login, if any. Nobody could use it again, and
// it would count towards the cluster's limit until it expires.
func (s *Server) revokeReplaced(r *http.Request, successor string) {
	cookie, err := r.Cookie(cookieName)
	if err != nil {
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), questionLimit)
	defer cancel()
	st, err := s.identity.current(ctx)
	if err != nil {
		s.cfg.Log.Warn("cannot revoke the former access of a browser: see `relevo access list`", "err", err)
		return
	}
	access, agent, err := s.connect(credentials{cookie.Value, r.Header.Get(halfHeader)}, st)
	if err != nil { // It had no valid one.
		return
	}
	defer agent.Close()
	if access.Name == successor { // A name is free only when its access has ended.
		return
	}
	if _, err := agent.Logout(ctx); err != nil {
		s.cfg.Log.Warn("cannot revoke the former access of a browser: see `relevo access list`", "access", access.Name, "err", err)
	}
}

// logout makes the browser forget its access, and revokes that. Without a quorum only the first can be done.
func (s *Server) logout(w http.ResponseWriter, r *http.Request, x *session) {
	setCookie(w, "", 0)
	ctx, cancel := context.WithTimeout(r.Context(), questionLimit)
	defer cancel()
	done, err := x.agent.Logout(ctx)
	if err != nil {
		fail(w, http.StatusBadGateway, err.Error())
		return
	}
	answer(w, http.StatusOK, done)
}
