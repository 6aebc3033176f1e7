package peer

import (
	"bytes"
	"crypto/ed25519"
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"relevo.dev/relevo/agent/util/durable"
	"relevo.dev/relevo/agent/util/sanitize"
)

// CAKeyFile is the file in the trust directory that only servers have.
const CAKeyFile = "ca.key"

// The other files in the trust directory.
const (
	caCertFile   = "ca.crt"
	nodeCertFile = "node.crt"
	nodeKeyFile  = "node.key"
)

const (
	maxFile       = 16 << 10 // bytes of a certificate or key file; they have under 1 KiB
	gossipKeySize = 32       // AES-256
)

// trustFiles returns the paths of all trust files, the node's key last: without it no agent starts.
func trustFiles(dir string) []string {
	return []string{filepath.Join(dir, caCertFile), filepath.Join(dir, CAKeyFile), filepath.Join(dir, nodeCertFile), filepath.Join(dir, nodeKeyFile)}
}

// existing returns the paths at which a file exists, or may exist: an error counts as a file.
func existing(paths ...string) []string {
	var there []string
	for _, p := range paths {
		if _, err := os.Lstat(p); !os.IsNotExist(err) {
			there = append(there, p)
		}
	}
	return there
}

// checkPrivate fails if other users than its owner can read a file.
func checkPrivate(path string) error {
	st, err := os.Stat(path)
	if err != nil {
		return err
	}
	if st.Mode().Perm()&0o077 != 0 {
		return fmt.Errorf("other users can read %s (mode %04o): chmod 600 it; if that was so for long, somebody may have copied it", path, st.Mode().Perm())
	}
	return nil
}

// maxBlocks limits how many certificates or keys one file holds.
const maxBlocks = 8

func readPEMs(path, kind string) (out [][]byte, err error) {
	b, err := durable.ReadBounded(path, maxFile)
	if err != nil {
		return nil, err
	}
	for {
		var block *pem.Block
		if block, b = pem.Decode(b); block == nil {
			break
		}
		if block.Type != kind || len(out) >= maxBlocks {
			return nil, fmt.Errorf("%s: holds a PEM block %.40q, or more than %d: restore it from a backup", path, block.Type, maxBlocks)
		}
		out = append(out, block.Bytes)
	}
	if len(out) == 0 {
		return nil, fmt.Errorf("%s: holds no PEM block %q: restore it from a backup", path, kind)
	}
	return out, nil
}

func readCerts(path string) (out []*x509.Certificate, err error) {
	ders, err := readPEMs(path, "CERTIFICATE")
	if err != nil {
		return nil, err
	}
	for _, der := range ders {
		c, err := x509.ParseCertificate(der)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", path, err)
		}
		out = append(out, c)
	}
	return out, nil
}

// readCert reads the first certificate of a file.
func readCert(path string) (*x509.Certificate, error) {
	cs, err := readCerts(path)
	if err != nil {
		return nil, err
	}
	return cs[0], nil
}

func readKeys(path string) (out []ed25519.PrivateKey, err error) {
	if err := checkPrivate(path); err != nil {
		return nil, err
	}
	ders, err := readPEMs(path, "PRIVATE KEY")
	if err != nil {
		return nil, err
	}
	for _, der := range ders {
		k, err := parseKey(path, der)
		if err != nil {
			return nil, err
		}
		out = append(out, k)
	}
	return out, nil
}

// readKey reads the first key of a file.
func readKey(path string) (ed25519.PrivateKey, error) {
	ks, err := readKeys(path)
	if err != nil {
		return nil, err
	}
	return ks[0], nil
}

func parseKey(what string, der []byte) (ed25519.PrivateKey, error) {
	k, err := x509.ParsePKCS8PrivateKey(der)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", what, err)
	}
	key, ok := k.(ed25519.PrivateKey)
	if !ok {
		return nil, fmt.Errorf("%s: not an ed25519 key", what)
	}
	return key, nil
}

// readGossipKey reads the key that gossip is encrypted with.
func readGossipKey(path string) ([]byte, error) {
	keys, err := ReadGossipKeys(path)
	if err != nil {
		return nil, err
	}
	return keys[0], nil
}

// maxGossipKeys limits the keys in the file.
const maxGossipKeys = 4

// ReadGossipKeys reads the keys of the gossip pool, one a line: 32 bytes in base64. The first
// encrypts; the others only decrypt, while the key is rotated.
func ReadGossipKeys(path string) ([][]byte, error) {
	if err := checkPrivate(path); err != nil {
		return nil, fmt.Errorf("the gossip key: %w", err)
	}
	b, err := durable.ReadBounded(path, maxFile)
	if err != nil {
		return nil, fmt.Errorf("the gossip key: %w", err)
	}
	var keys [][]byte
	for line := range bytes.FieldsSeq(b) {
		key, err := base64.StdEncoding.DecodeString(string(line))
		if err != nil || len(key) != gossipKeySize || len(keys) >= maxGossipKeys {
			return nil, fmt.Errorf("the gossip key %s is not %d bytes in base64: copy it from another member", path, gossipKeySize)
		}
		keys = append(keys, key)
	}
	if len(keys) == 0 {
		return nil, fmt.Errorf("the gossip key %s is not %d bytes in base64: copy it from another member", path, gossipKeySize)
	}
	return keys, nil
}

// WriteGossipKeys writes the keys of the gossip pool in the form that [ReadGossipKeys] reads.
func WriteGossipKeys(path string, keys [][]byte) error {
	var b bytes.Buffer
	for _, k := range keys {
		b.WriteString(base64.StdEncoding.EncodeToString(k) + "\n")
	}
	if err := writeFile(path, b.Bytes()); err != nil {
		return fmt.Errorf("write the gossip key: %w", err)
	}
	return nil
}

func writeGossipKey(path string, key []byte) error { return WriteGossipKeys(path, [][]byte{key}) }

func writeKey(path string, key ed25519.PrivateKey) error {
	return writeKeys(path, []ed25519.PrivateKey{key})
}

func writeKeys(path string, keys []ed25519.PrivateKey) error {
	var text []byte
	for _, k := range keys {
		der, err := x509.MarshalPKCS8PrivateKey(k)
		if err != nil {
			return err
		}
		text = append(text, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der})...)
	}
	return writeFile(path, text)
}

func writeCert(path string, c *x509.Certificate) error {
	return writeCerts(path, []*x509.Certificate{c})
}

func writeCerts(path string, cs []*x509.Certificate) error {
	var text []byte
	for _, c := range cs {
		text = append(text, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: c.Raw})...)
	}
	return writeFile(path, text)
}

// writeFile writes a secret with mode 0600. After a power cut the file is complete or does not
// exist.
func writeFile(path string, b []byte) error {
	dir := filepath.Dir(path)
	if err := os.MkdirAll(filepath.Dir(dir), 0o755); err != nil {
		return err
	}
	if err := os.Mkdir(dir, 0o700); err != nil && !os.IsExist(err) {
		return err
	}
	return durable.Replace(path, b, 0o600)
}

// oneLine makes a text from another host safe to show: one line of at most most bytes, without
// control characters.
func oneLine(b []byte, most int) string {
	return strings.TrimSpace(sanitize.Line(string(b), most))
}
