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
// certificates in the datastore, and that of the k3s agents. "" = none is set. They are compared
// and never shown. Only the places that set them may be shown.
type Tokens struct {
	Server, Agents         string
	ServerFrom, AgentsFrom string
}

// Tokens returns the tokens in the settings. The file of token-file or agent-token-file overrides the flag itself. A
// missing file is an error, because k3s waits at its start until the file is there.
func (s *Settings) Tokens(root string) (t Tokens, err error) {
	var serverErr, agentsErr error
	t.Server, t.ServerFrom, serverErr = s.readToken(root, "token")
	t.Agents, t.AgentsFrom, agentsErr = s.readToken(root, "agent-token")
	if t.Server == "" { // the name of the flag before k3s 1.0
		t.Server = s.Get("cluster-secret")
		t.ServerFrom = s.From("cluster-secret")
	}
	return t, errors.Join(serverErr, agentsErr)
}

// readToken returns the token that a flag sets, or that is in the file named by FLAG-file, and where that setting is
// written.
func (s *Settings) readToken(root, flag string) (token, from string, err error) {
	file := s.Get(flag + "-file")
	if file == "" {
		return s.Get(flag), s.From(flag), nil
	}
	from = s.From(flag + "-file")
	text, err := readSmallFile(hostPath(root, file))
	switch {
	case errors.Is(err, fs.ErrNotExist):
		err = fmt.Errorf("%s: there is no file %s, and k3s waits for it", from, Truncated(file))
	case err != nil:
		err = fmt.Errorf("%s: %s: %w", from, Truncated(file), withoutPath(err))
	}
	return string(bytes.TrimSpace(text)), from, err
}

// StoredSecrets holds the secrets that a server has stored, which are those of the cluster.
type StoredSecrets struct {
	server, agents string
}

// ReadStoredSecrets parses the contents of the files server/token and server/cred/passwd. If passwd is empty, the
// secret of the k3s agents stays unknown.
func ReadStoredSecrets(token, passwd []byte) (StoredSecrets, error) {
	var stored StoredSecrets
	var ok bool
	if stored.server, ok = secretOf(string(bytes.TrimSpace(token))); !ok {
		return stored, errors.New("server/token contains no token of k3s")
	}
	for reader := csv.NewReader(bytes.NewReader(passwd)); ; {
		reader.FieldsPerRecord = -1
		record, err := reader.Read()
		if errors.Is(err, io.EOF) {
			return stored, nil
		}
		if err != nil || len(record) < 2 {
			return stored, errors.New("server/cred/passwd is no list of passwords") // without err, which may quote a password
		}
		if record[1] == "node" { // a record begins with the password and the user
			stored.agents = record[0]
		}
	}
}

// HasAgentToken reports whether the cluster has a secret for k3s agents that differs from the server's.
func (s StoredSecrets) HasAgentToken() bool { return s.agents != "" && s.agents != s.encryptionKey() }

// encryptionKey returns the secret with which k3s has encrypted its keys in the datastore. That is normally the stored
// server secret. But a k3s server that was started with a k3s agent's token has stored that whole token, and encrypts
// with the secret inside it.
func (s StoredSecrets) encryptionKey() string {
	key, ok := secretOf(s.server)
	if !ok {
		return s.server
	}
	return key
}

// CanDecrypt reports whether a k3s server with these tokens could decrypt the datastore. A server without a token uses
// the stored one.
func (t Tokens) CanDecrypt(stored StoredSecrets) bool {
	secret := stored.server
	ok := true
	if t.Server != "" {
		secret, ok = secretOf(t.Server)
	}
	return ok && secret == stored.encryptionKey()
}

// AcceptsAgents reports whether a k3s server with these tokens would accept the cluster's k3s agents, which know the
// stored secret for agents. A server without an agent token expects its own secret from them. The result is true if the
// stored secret is unknown.
func (t Tokens) AcceptsAgents(stored StoredSecrets) bool {
	if t.Agents != "" {
		expected := t.Agents
		if _, secret, hasUser := strings.Cut(expected, "::node:"); hasUser && strings.HasPrefix(expected, longTokenPrefix) {
			expected = secret
		}
		return stored.agents == "" || expected == stored.agents
	}
	expected := cmp.Or(t.Server, stored.server)
	if secret, ok := secretOf(expected); ok {
		expected = secret
	}
	return stored.agents == "" || expected == stored.agents
}

// longTokenPrefix begins the long form of a token: K10<hash of the CA>::<user>:<secret>.
const longTokenPrefix = "K10"

// secretOf returns the secret in a token: the whole of a short token, or the last part of a long one, K10<hash of the
// CA>::<user>:<secret>. It returns false if k3s would not accept the token.
func secretOf(token string) (string, bool) {
	rest, isLong := strings.CutPrefix(token, longTokenPrefix)
	if !isLong {
		return token, token != ""
	}
	if hash, credentials, hasHash := strings.Cut(rest, "::"); hasHash {
		if len(hash) != 0 && len(hash) != 64 { // a SHA-256 in hex
			return "", false
		}
		rest = credentials
	}
	_, secret, _ := strings.Cut(rest, ":")
	return secret, secret != ""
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
