package peer

import (
	"bytes"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
)

// bundle is the content of an invitation: everything that one new host needs, its private key
// included. Whoever has it is that host, so it has to travel like a password. Joining with a
// token ends in the same install, but there the key never leaves the new host.
type bundle struct {
	Version   int    `json:"version"`
	Cluster   string `json:"cluster"`
	ClusterID string `json:"cluster_id"`
	Node      string `json:"node"`
	CA        []byte `json:"ca"`     // DER
	Cert      []byte `json:"cert"`   // DER
	Key       []byte `json:"key"`    // PKCS #8
	Gossip    []byte `json:"gossip"` // the pool's key
}

const (
	invitationType    = "RELEVO INVITATION"
	invitationVersion = 1
	// MaxInvitation limits the text of an invitation, in bytes; invitations have about 2 KiB.
	MaxInvitation = 32 << 10
)

// bundle makes a key and a certificate for node, and packs them with the rest.
func (a *Authority) bundle(node string, gossip []byte) (*bundle, error) {
	pub, key, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		return nil, err
	}
	cert, err := a.issue(node, pub)
	if err != nil {
		return nil, err
	}
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, err
	}
	return &bundle{invitationVersion, a.cert.Subject.CommonName, ClusterID(a.cert), node, a.cert.Raw, cert.Raw, der, gossip}, nil
}

// Invite makes an invitation for node, of a rank, signed by the CA in dir: armoured text, a secret. The
// members decide whether they accept a host with it: a name is bound to the key with which it was
// enrolled.
func Invite(dir, gossipKeyFile, node string, rank Rank) ([]byte, error) {
	a, err := LoadAuthority(dir)
	if err != nil {
		return nil, fmt.Errorf("invite %.80s: %w", node, err)
	}
	gossip, err := readGossipKey(gossipKeyFile)
	if err != nil {
		return nil, fmt.Errorf("invite %.80s: %w", node, err)
	}
	b, err := a.For(rank).bundle(node, gossip)
	if err != nil {
		return nil, fmt.Errorf("invite: %w", err)
	}
	body, err := json.Marshal(b)
	if err != nil {
		return nil, err
	}
	return pem.EncodeToMemory(&pem.Block{Type: invitationType, Bytes: body}), nil
}

// ReadInvitation verifies an invitation and returns the membership that it offers, which is no
// secret.
func ReadInvitation(text []byte) (Membership, error) {
	_, id, err := parseInvitation(text)
	if err != nil {
		return Membership{}, fmt.Errorf("read the invitation: %w", err)
	}
	return Membership{id.cluster, id.id, id.node, id.KeySum()}, nil
}

// parseInvitation verifies an invitation as far as that is possible without the cluster.
func parseInvitation(text []byte) (*bundle, *Identity, error) {
	if len(text) > MaxInvitation {
		return nil, nil, errors.New("too long for an invitation")
	}
	body := armoured(text, invitationType)
	if body == nil {
		return nil, nil, fmt.Errorf("this is no invitation, or not all of it: the text has to go from -----BEGIN %s----- to -----END %[1]s-----", invitationType)
	}
	// Check the version first: a later one may have unknown fields.
	var v struct {
		Version int `json:"version"`
	}
	if err := json.Unmarshal(body, &v); err != nil {
		return nil, nil, fmt.Errorf("it is damaged: %w", err)
	}
	if v.Version != invitationVersion {
		return nil, nil, fmt.Errorf("it has version %d, and this relevo understands %d: use the same version of relevo on both hosts", v.Version, invitationVersion)
	}
	var b bundle
	dec := json.NewDecoder(bytes.NewReader(body))
	dec.DisallowUnknownFields()
	if err := dec.Decode(&b); err != nil {
		return nil, nil, fmt.Errorf("it is damaged: %w", err)
	}
	ca, cert, key, err := b.parts()
	if err != nil {
		return nil, nil, fmt.Errorf("it is damaged: %w", err)
	}
	if !keyMatches(key, cert) {
		return nil, nil, errors.New("its key and certificate do not belong together")
	}
	id, err := newIdentity([]*x509.Certificate{ca}, cert, key)
	if err != nil {
		return nil, nil, err
	}
	if id.node != b.Node || id.cluster != b.Cluster || id.id != b.ClusterID || len(b.Gossip) != gossipKeySize {
		return nil, nil, errors.New("it is damaged: its fields contradict its certificates")
	}
	return &b, id, nil
}

// parts parses the certificates and the key.
func (b *bundle) parts() (ca, cert *x509.Certificate, key ed25519.PrivateKey, err error) {
	if ca, err = x509.ParseCertificate(b.CA); err != nil {
		return nil, nil, nil, fmt.Errorf("CA: %w", err)
	}
	if cert, err = x509.ParseCertificate(b.Cert); err != nil {
		return nil, nil, nil, fmt.Errorf("certificate: %w", err)
	}
	key, err = parseKey("key", b.Key)
	return ca, cert, key, err
}

// Accept installs an invitation. It refuses with [ErrExists] to overwrite a membership in another
// cluster or under another name. Another invitation for the same node replaces its certificate
// and key.
func Accept(invitation []byte, dir, gossipKeyFile string) (*Identity, error) {
	b, id, err := parseInvitation(invitation)
	if err != nil {
		return nil, fmt.Errorf("accept the invitation: %w", err)
	}
	if err := id.mayReplace(dir, gossipKeyFile); err != nil {
		return nil, fmt.Errorf("accept the invitation for %s to %s (%.8s…): %w", id.node, id.cluster, id.id, err)
	}
	if err := b.install(dir, gossipKeyFile); err != nil {
		return nil, fmt.Errorf("accept the invitation: %w", err)
	}
	return Load(dir)
}

// mayReplace fails if the files in dir must not be overwritten with those of i.
func (i *Identity) mayReplace(dir, gossipKeyFile string) error {
	there := existing(append(trustFiles(dir), gossipKeyFile)...)
	if len(there) == 0 {
		return nil
	}
	cas, err := readCerts(filepath.Join(dir, caCertFile))
	if err != nil {
		return fmt.Errorf("%w, or did: there is %v, but %v; if nobody needs these files, `relevo join --leave-old` moves them aside", ErrExists, there, err)
	}
	switch same := slices.ContainsFunc(cas, func(ca *x509.Certificate) bool { return Fingerprint(ca) == i.IssuingCA() }); {
	case !same && ClusterID(cas[0]) == i.id:
		return fmt.Errorf("%w, %.63q (%.8s…) in %s, by another CA: nothing was changed; if the CA was changed while this host was away, `relevo join --leave-old` goes on, and keeps the files by the old one aside", ErrExists, cas[0].Subject.CommonName, i.id, dir)
	case !same:
		return fmt.Errorf("%w, %.63q (%.8s…) in %s: nothing was changed; to leave that cluster use `relevo join --leave-old`, which keeps its files aside", ErrExists, cas[0].Subject.CommonName, ClusterID(cas[0]), dir)
	}
	cert, err := readCert(filepath.Join(dir, nodeCertFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil // a power cut interrupted an earlier installation
	}
	if err == nil && cert.Subject.CommonName != i.node {
		return fmt.Errorf("%w as %.80q: nothing was changed; a node keeps its name", ErrExists, cert.Subject.CommonName)
	}
	return nil
}

// install writes everything but the CA's key. The CA's certificate goes first: after an
// interruption it tells to which cluster the rest belongs. The node's certificate goes last.
func (b *bundle) install(dir, gossipKeyFile string) error {
	ca, cert, key, err := b.parts()
	if err == nil {
		err = b.installCA(dir, ca)
	}
	if err == nil && RankOf(cert) < Server && HasAuthority(dir) { // from an earlier membership
		err = DropAuthority(dir)
	}
	if err == nil {
		err = writeGossipKey(gossipKeyFile, b.Gossip)
	}
	if err == nil {
		err = writeKey(filepath.Join(dir, nodeKeyFile), key)
	}
	if err == nil {
		err = writeCert(filepath.Join(dir, nodeCertFile), cert)
	}
	if err != nil {
		return fmt.Errorf("install the trust files: %w", err)
	}
	return nil
}

// installCA writes the CA's certificate. If this host trusts that CA already, it keeps the whole
// list of its CAs.
func (b *bundle) installCA(dir string, ca *x509.Certificate) error {
	path := filepath.Join(dir, caCertFile)
	if was, err := readCerts(path); err == nil && slices.ContainsFunc(was, ca.Equal) {
		return nil
	}
	return writeCert(path, ca)
}
