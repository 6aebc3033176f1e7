package kubeconfig

import (
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"fmt"
	"path/filepath"
	"strings"
)

// Reader reads a file. It is [ReadFile], except on a standby, which has the master's files elsewhere.
type Reader func(path string) ([]byte, error)

// Credentials holds what a client needs to verify an API server and to log in.
type Credentials struct {
	CA, Cert, Key []byte // PEM
	Token         string
}

// Files names the files of credentials. Each may be "".
type Files struct {
	CA, Cert, Key, Token string
}

// HoldsKeyPair reports whether the file of a client certificate is a kubeconfig, such as kubeadm's admin.conf.
func HoldsKeyPair(certFile string) bool {
	return strings.HasSuffix(certFile, ".conf")
}

// Load reads the files.
func (f Files) Load(read Reader) (Credentials, error) {
	ca, err := load("", f.CA, "", read)
	if err != nil {
		return Credentials{}, err
	}
	token, err := load("", f.Token, "", read)
	if err != nil {
		return Credentials{}, err
	}
	c := Credentials{CA: ca, Token: strings.TrimSpace(string(token))}
	if HoldsKeyPair(f.Cert) {
		c.Cert, c.Key, err = KeyPair(f.Cert, read)
		return c, err
	}
	c.Cert, c.Key, err = User{CertFile: f.Cert, KeyFile: f.Key}.keyPair("", read)
	return c, err
}

// Load returns the credentials of the current context in the kubeconfig at path.
func Load(path string, read Reader) (Credentials, error) {
	f, err := Open(path, read)
	if err != nil {
		return Credentials{}, err
	}
	user, err := f.CurrentUser()
	if err != nil {
		return Credentials{}, fmt.Errorf("%s: %w", path, err)
	}
	cluster, err := f.CurrentCluster()
	if err != nil {
		return Credentials{}, fmt.Errorf("%s: %w", path, err)
	}
	ca, err := cluster.CA(path, read)
	if err != nil {
		return Credentials{}, err
	}
	cert, key, err := user.keyPair(path, read)
	return Credentials{CA: ca, Cert: cert, Key: key, Token: user.Token}, err
}

// Open reads and parses the kubeconfig at path.
func Open(path string, read Reader) (*File, error) {
	text, err := read(path)
	if err != nil {
		return nil, err
	}
	f, err := Parse(text)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return f, nil
}

// KeyPair returns the certificate and key of the first user that has a certificate. It ignores the current context,
// which an operator may switch at any time.
func KeyPair(path string, read Reader) (cert, key []byte, err error) {
	f, err := Open(path, read)
	if err != nil {
		return nil, nil, err
	}
	for _, entry := range f.Users {
		if entry.User.CertData == "" && entry.User.CertFile == "" {
			continue
		}
		cert, key, err = entry.User.keyPair(path, read)
		if err != nil {
			return nil, nil, fmt.Errorf("read the certificate in %s: %w", path, err)
		}
		return cert, key, nil
	}
	return nil, nil, fmt.Errorf("%s has no user with a certificate: name other credentials under candidate.control_plane.api", path)
}

// CA returns the certificate authority of a cluster in the kubeconfig at path.
func (c Cluster) CA(path string, read Reader) ([]byte, error) {
	return load(c.CAData, c.CAFile, path, read)
}

func (u User) keyPair(path string, read Reader) (cert, key []byte, err error) {
	cert, err = load(u.CertData, u.CertFile, path, read)
	if err != nil {
		return nil, nil, err
	}
	key, err = load(u.KeyData, u.KeyFile, path, read)
	return cert, key, err
}

// load returns embedded data, or else reads a file. Like kubectl, it resolves a relative name from the kubeconfig's directory.
func load(embedded, file, kubeconfig string, read Reader) ([]byte, error) {
	switch {
	case embedded != "":
		return base64.StdEncoding.DecodeString(embedded)
	case file == "":
		return nil, nil
	case filepath.IsAbs(file):
		return read(file)
	}
	return read(filepath.Join(filepath.Dir(kubeconfig), file))
}

// Embed returns a cluster and a user that name no files, so that their kubeconfig works on any machine.
func (c Credentials) Embed(server, serverName string) (Cluster, User) {
	encode := base64.StdEncoding.EncodeToString
	cluster := Cluster{Server: server, ServerName: serverName, CAData: encode(c.CA)}
	user := User{CertData: encode(c.Cert), KeyData: encode(c.Key), Token: c.Token}
	return cluster, user
}

// Certificates returns the valid certificates in PEM text.
func Certificates(text []byte) []*x509.Certificate {
	var all []*x509.Certificate
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if cert, err := x509.ParseCertificate(block.Bytes); err == nil {
			all = append(all, cert)
		}
	}
	return all
}
