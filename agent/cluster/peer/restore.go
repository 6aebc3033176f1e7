package peer

import (
	"crypto/ed25519"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"relevo.dev/relevo/agent/util/durable"
)

// Keys holds the files with which a cluster can be begun again: those of a server, without its own key.
type Keys struct {
	CACert []byte `json:"ca_crt"`
	CAKey  []byte `json:"ca_key"`
	Gossip []byte `json:"gossip_key"`
}

// ReadKeys reads them on a host that keeps the CA's key.
func ReadKeys(dir, gossipKeyFile string) (k Keys, err error) {
	if _, err := LoadAuthority(dir); err != nil {
		return k, err
	}
	var errs [3]error
	k.CACert, errs[0] = durable.ReadBounded(filepath.Join(dir, caCertFile), maxFile)
	k.CAKey, errs[1] = durable.ReadBounded(filepath.Join(dir, CAKeyFile), maxFile)
	k.Gossip, errs[2] = durable.ReadBounded(gossipKeyFile, maxFile)
	return k, errors.Join(errs[:]...)
}

// Restore writes the keys of a cluster, and makes a key and a certificate for this host. enrol gets the [KeySum] of
// that. Only when it has succeeded is this host a member: until then no agent starts, and Restore may be called again.
func Restore(dir, gossipKeyFile, node string, k Keys, enrol func(key []byte) error) error {
	fail := func(err error) error { return fmt.Errorf("restore the keys of the cluster: %w", err) }
	if err := os.Remove(filepath.Join(dir, nodeCertFile)); err != nil && !os.IsNotExist(err) {
		return fail(err)
	}
	if err := errors.Join(writeFile(filepath.Join(dir, CAKeyFile), k.CAKey), writeFile(filepath.Join(dir, caCertFile), k.CACert), writeFile(gossipKeyFile, k.Gossip)); err != nil {
		return fail(err)
	}
	if _, err := ReadGossipKeys(gossipKeyFile); err != nil {
		return fail(err)
	}
	a, err := LoadAuthority(dir)
	if err != nil {
		return fail(err)
	}
	pub, key, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		return fail(err)
	}
	cert, err := a.For(Server).issue(node, pub)
	if err != nil {
		return fail(err)
	}
	if err := enrol(KeySum(cert)); err != nil {
		return err
	}
	if err := writeKey(filepath.Join(dir, nodeKeyFile), key); err != nil {
		return fail(err)
	}
	return writeCert(filepath.Join(dir, nodeCertFile), cert)
}
