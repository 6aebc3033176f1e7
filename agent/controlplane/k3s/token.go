package k3s

import (
	"bytes"
	"cmp"
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"strings"
)

// Tokens holds the secrets in the settings of a server: its own, which also encrypts its
// certificates in the datastore, and that of the agents. "" = none is set. They are compared
// and never shown. Only the places that set them may be shown.
type Tokens struct {
	Server, Agents         string
	ServerFrom, AgentsFrom string
}

// Tokens returns the secrets, including those in files, which win. k3s waits at its start until
// such a file is there.
func (s *Settings) Tokens(root string) (t Tokens, err error) {
	for _, f := range []struct {
		flag        string
		token, from *string
	}{{"token", &t.Server, &t.ServerFrom}, {"agent-token", &t.Agents, &t.AgentsFrom}} {
		*f.token, *f.from = s.Get(f.flag), s.From(f.flag)
		name := s.Get(f.flag + "-file")
		if name == "" {
			continue
		}
		*f.from = s.From(f.flag + "-file")
		text, failed := readSmallFile(hostPath(root, name))
		switch {
		case errors.Is(failed, fs.ErrNotExist):
			err = errors.Join(err, fmt.Errorf("%s: there is no file %s, and k3s waits for it", *f.from, Truncated(name)))
		case failed != nil:
			err = errors.Join(err, fmt.Errorf("%s: %s: %w", *f.from, Truncated(name), withoutPath(failed)))
		}
		*f.token = string(bytes.TrimSpace(text))
	}
	if t.Server == "" { // the name of the flag before 1.0
		t.Server, t.ServerFrom = s.Get("cluster-secret"), s.From("cluster-secret")
	}
	return t, err
}

// StoredSecrets holds the secrets that a server has stored, which are those of the cluster.
type StoredSecrets struct {
	server, agents string
}

// ReadStoredSecrets reads the files server/token and server/cred/passwd. Without the second one the
// secret of the agents is unknown.
func ReadStoredSecrets(token, passwd []byte) (StoredSecrets, error) {
	var k StoredSecrets
	var ok bool
	if k.server, ok = secretOf(string(bytes.TrimSpace(token))); !ok {
		return k, errors.New("server/token contains no token of k3s")
	}
	for r := csv.NewReader(bytes.NewReader(passwd)); ; {
		r.FieldsPerRecord = -1
		l, err := r.Read()
		if errors.Is(err, io.EOF) {
			return k, nil
		}
		if err != nil || len(l) < 2 {
			return k, errors.New("server/cred/passwd is no list of passwords") // without err, which may quote a password
		}
		if l[1] == "node" {
			k.agents = l[0]
		}
	}
}

// HasAgentToken reports whether the secret of the agents differs from that of the server.
func (k StoredSecrets) HasAgentToken() bool { return k.agents != "" && k.agents != k.encryptionKey() }

// encryptionKey returns the key of the datastore. A server that was started with the token of
// an agent has stored the whole token, and encrypts with the secret in it.
func (k StoredSecrets) encryptionKey() string {
	key, ok := secretOf(k.server)
	if !ok {
		return k.server
	}
	return key
}

// Opens reports whether a server with these tokens could read the datastore. Without a token it
// takes the stored one.
func (t Tokens) Opens(k StoredSecrets) bool {
	own, ok := k.server, true
	if t.Server != "" {
		own, ok = secretOf(t.Server)
	}
	return ok && own == k.encryptionKey()
}

// Admits reports whether a server with these tokens would accept agents that know the agents'
// secret.
func (t Tokens) Admits(k StoredSecrets) bool {
	if t.Agents != "" {
		own := t.Agents
		if _, s, whole := strings.Cut(own, "::node:"); whole && strings.HasPrefix(own, longTokenPrefix) {
			own = s
		}
		return k.agents == "" || own == k.agents
	}
	own := cmp.Or(t.Server, k.server)
	if s, ok := secretOf(own); ok {
		own = s
	}
	return k.agents == "" || own == k.agents
}

// longTokenPrefix begins the long form of a token: K10<hash of the CA>::<user>:<secret>.
const longTokenPrefix = "K10"

// secretOf returns the secret in a token: all of a short one, the end of a long one. false =
// k3s does not accept it as a token.
func secretOf(token string) (string, bool) {
	long, is := strings.CutPrefix(token, longTokenPrefix)
	if !is {
		return token, token != ""
	}
	if hash, user, has := strings.Cut(long, "::"); has {
		if len(hash) != 0 && len(hash) != 64 {
			return "", false
		}
		long = user
	}
	_, s, _ := strings.Cut(long, ":")
	return s, s != ""
}

// redacted returns the value of a flag for an error message, or "…" if it is or may contain a
// secret.
func redacted(flag, value string) string {
	for _, word := range []string{"token", "secret", "key", "auth", "endpoint", "proxy", "-arg"} {
		if strings.Contains(flag, word) {
			return "…"
		}
	}
	return Truncated(value)
}
