package peer

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// ProtoJoin is the protocol by which a host without a certificate asks for one: one request and
// one answer, each a length (4 bytes, big endian) and JSON.
//
// The member shows its certificate and the CA's; the host goes on only if the CA is the one in
// its token. With the token's key it signs the request and the connection (TLS's exported key
// material), so that the message is useless on any other connection. Its private key stays where
// it was made: the member signs a certificate request.
const ProtoJoin = "relevo-join/1"

const (
	joinVersion    = 1
	maxJoinRequest = 4 << 10
	maxJoinReply   = 32 << 10
	maxJoinPeers   = 16
	joinTimeout    = 20 * time.Second // for one exchange: the voters write to SD cards
	exporterLabel  = "EXPORTER-relevo-join-1"
	joinKeyFile    = "join.key" // the node's key while it has no certificate
)

// JoinRequest is the request of a host that wants to join.
type JoinRequest struct {
	Version int    `json:"version"`
	Token   string `json:"token"` // ID of the token
	Node    string `json:"node"`
	CSR     []byte `json:"csr"` // PKCS #10
	Proof   []byte `json:"proof"`

	exporter []byte            // key material of the connection
	pub      ed25519.PublicKey // the key in CSR
	from     net.Addr
}

// JoinReply is the answer to a [JoinRequest].
type JoinReply struct {
	// Code and Error give the reason of a refusal; for codes see quorum.TokenCode and below.
	Code  string `json:"code,omitempty"`
	Error string `json:"error,omitempty"`
	// See lists addresses (host:port) of members that can answer, if this one cannot.
	See []string `json:"see,omitempty"`

	CA     []byte   `json:"ca,omitempty"`     // DER
	Cert   []byte   `json:"cert,omitempty"`   // DER
	Gossip []byte   `json:"gossip,omitempty"` // the pool's key
	Peers  []string `json:"peers,omitempty"`  // gossip addresses of members
	// Former holds old keys of the pool that some members still encrypt with during a rotation.
	Former [][]byte `json:"former,omitempty"`
	// Candidacy is there if the control plane consists of own units.
	Candidacy *Candidacy `json:"candidacy,omitempty"`
	// LeaseTTL is the cluster's lease_ttl.
	LeaseTTL time.Duration `json:"lease_ttl,omitempty"`
}

// Codes of a JoinReply, beside quorum.TokenCode.
const (
	JoinBadProof   = "bad-proof"  // the host does not hold the token's secret
	JoinElsewhere  = "elsewhere"  // other members can answer, see [JoinReply.See]
	JoinBusy       = "busy"       // too many hosts ask at the same time
	JoinNotNow     = "not-now"    // no quorum, or no room on the disk
	joinBadRequest = "not-joined" // the request is not understood
)

// JoinError reports that a member refused to let this host join.
type JoinError struct{ Code, Why string }

func (e *JoinError) Error() string { return e.Why }

// ErrNobody means that no member answered, or that none could let this host join at the moment.
var ErrNobody = errors.New("no member could let this host in")

// ErrImpostor means that the CA of the host that answered is not the one in the token.
var ErrImpostor = errors.New("it does not belong to the cluster that the token is for")

// statement returns what the host signs with the token's key.
func (r *JoinRequest) statement() []byte {
	h := sha256.New()
	for _, part := range [][]byte{[]byte("relevo join 1"), r.exporter, []byte(r.Token), []byte(r.Node), r.CSR} {
		var n [4]byte
		binary.BigEndian.PutUint32(n[:], uint32(len(part)))
		h.Write(n[:])
		h.Write(part)
	}
	return h.Sum(nil)
}

// check validates a request from the network, and sets its public key.
func (r *JoinRequest) check() error {
	if r.Version != joinVersion {
		return fmt.Errorf("it has version %d, and this relevo understands %d: use the same version of relevo on both hosts", r.Version, joinVersion)
	}
	if len(r.Token) != groupSize {
		return errors.New("it names no token")
	}
	if err := ValidNode(r.Node); err != nil {
		return err
	}
	csr, err := x509.ParseCertificateRequest(r.CSR)
	if err != nil {
		return fmt.Errorf("the certificate request: %w", err)
	}
	pub, ok := csr.PublicKey.(ed25519.PublicKey)
	if !ok || csr.CheckSignature() != nil || csr.Subject.CommonName != r.Node {
		return errors.New("the certificate request does not belong to the host that asks")
	}
	r.pub = pub
	return nil
}

// Proves reports whether the request was signed with the token whose public key is given.
func (r *JoinRequest) Proves(public []byte) bool {
	return len(public) == ed25519.PublicKeySize && ed25519.Verify(public, r.statement(), r.Proof)
}

// KeySum returns the SHA-256 of the key to certify (SPKI).
func (r *JoinRequest) KeySum() []byte {
	der, err := x509.MarshalPKIXPublicKey(r.pub)
	if err != nil {
		return nil // impossible: the key came from a parsed request
	}
	sum := sha256.Sum256(der)
	return sum[:]
}

// Key returns the key to certify.
func (r *JoinRequest) Key() ed25519.PublicKey { return r.pub }

// From returns the address that the request came from.
func (r *JoinRequest) From() net.Addr { return r.from }

// JoinConfig holds the settings of [Join].
type JoinConfig struct {
	Token Token
	Node  string // name of this host in the cluster
	// Addresses lists peer ports (host:port) to try, in this order.
	Addresses []string
	Dir       string // trust directory
	Gossip    string // file of the gossip key
	Leave     bool   // join even if there are trust files of another cluster: the caller moves them
	// Dial opens a plain connection; nil = TCP.
	Dial func(ctx context.Context, network, addr string) (net.Conn, error)
}

// Joined holds what a host received when it was let in. [Joined.Install] writes it to the disk.
type Joined struct {
	bundle bundle
	former [][]byte // gossip keys
	Peers  []string // gossip addresses of members
	// Candidacy is what this host needs to become a candidate; nil = the members did not tell.
	Candidacy *Candidacy
	LeaseTTL  time.Duration // the cluster's, not validated; 0 = the members did not tell
}

// Cluster returns the name of the cluster.
func (j *Joined) Cluster() string { return j.bundle.Cluster }

// ClusterID returns the ID of the cluster.
func (j *Joined) ClusterID() string { return j.bundle.ClusterID }

// Rank returns the rank with which the host was let in.
func (j *Joined) Rank() Rank {
	cert, _ := x509.ParseCertificate(j.bundle.Cert) // It was verified.
	return RankOf(cert)
}

// Install writes the trust files.
func (j *Joined) Install(dir, gossipKeyFile string) (*Identity, error) {
	if err := j.bundle.install(dir, gossipKeyFile); err != nil {
		return nil, err
	}
	if len(j.former) > 0 {
		if err := WriteGossipKeys(gossipKeyFile, append([][]byte{j.bundle.Gossip}, j.former...)); err != nil {
			return nil, fmt.Errorf("install the trust files: %w", err)
		}
	}
	if err := RemoveJoinKey(dir); err != nil {
		return nil, fmt.Errorf("install the trust files: %w", err)
	}
	// This host may keep the key of a CA that was replaced while it was away.
	if err := PruneAuthority(dir); err != nil {
		return nil, fmt.Errorf("install the trust files: %w", err)
	}
	return Load(dir)
}

// Join asks members, one after the other, to let this host in. It makes the node's key here and
// keeps it in Dir, so that a second try after a lost answer counts as the same host. Before
// [Joined.Install] it writes nothing else.
func Join(ctx context.Context, cfg JoinConfig) (*Joined, error) {
	if err := ValidNode(cfg.Node); err != nil {
		return nil, err
	}
	elsewhere, err := mayJoin(cfg)
	if err != nil {
		return nil, err
	}
	key, err := joinKey(cfg.Dir)
	if err != nil {
		return nil, err
	}
	var errs []error
	asked := map[string]bool{}
	for todo := slices.Clone(cfg.Addresses); len(todo) > 0 && len(asked) < maxJoinPeers; {
		addr := todo[0]
		todo = todo[1:]
		if asked[addr] {
			continue
		}
		asked[addr] = true
		j, see, err := askToJoin(ctx, cfg, key, addr, elsewhere)
		if err == nil {
			return j, nil
		}
		if errors.Is(err, ErrExists) {
			return nil, err
		}
		var refused *JoinError
		if errors.As(err, &refused) && refused.Code != JoinElsewhere && refused.Code != JoinBusy && refused.Code != JoinNotNow || errors.Is(err, ErrImpostor) {
			return nil, fmt.Errorf("join by %s: %w", addr, err)
		}
		errs = append(errs, fmt.Errorf("%s: %w", addr, err))
		todo = append(see[:min(len(see), maxJoinPeers)], todo...)
	}
	if len(errs) == 0 {
		return nil, errors.New("join: no member's address is known")
	}
	return nil, fmt.Errorf("join: %w: %w", ErrNobody, errors.Join(errs...))
}

// mayJoin keeps this host from leaving another cluster by accident. If the token names a CA that
// is unknown here, only that CA's certificate can tell whether it belongs to this host's cluster:
// the CA may have been changed while this host was away. So mayJoin returns a check for it.
func mayJoin(cfg JoinConfig) (elsewhere func(ca *x509.Certificate) error, err error) {
	there := existing(append(trustFiles(cfg.Dir), cfg.Gossip)...)
	same := func(*x509.Certificate) error { return nil }
	if len(there) == 0 || cfg.Leave {
		return same, nil
	}
	cas, err := readCerts(filepath.Join(cfg.Dir, caCertFile))
	if err != nil {
		return nil, fmt.Errorf("%w, or did: there is %v, but %v; if nobody needs these files, `relevo join --leave-old` moves them aside", ErrExists, there, err)
	}
	if slices.ContainsFunc(cas, cfg.Token.names) {
		return same, nil
	}
	return func(ca *x509.Certificate) error {
		if ClusterID(ca) == ClusterID(cas[0]) {
			return nil
		}
		return fmt.Errorf("%w, %.63q (%.8s…) in %s, and the token is for another, %.63q (%.8s…): nothing was changed; to leave the old cluster use `relevo join --leave-old`, which keeps its files aside",
			ErrExists, cas[0].Subject.CommonName, ClusterID(cas[0]), cfg.Dir, ca.Subject.CommonName, ClusterID(ca))
	}, nil
}

// joinKey returns the key that this host joins with, and makes it if there is none.
func joinKey(dir string) (ed25519.PrivateKey, error) {
	path := filepath.Join(dir, joinKeyFile)
	if key, err := readKey(path); err == nil {
		return key, nil
	} else if !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("read the key of an earlier try to join: %w; remove it and try again", err)
	}
	_, key, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		return nil, err
	}
	if err := writeKey(path, key); err != nil {
		return nil, fmt.Errorf("make a key for this host: %w", err)
	}
	return key, nil
}

// RemoveJoinKey removes the key that [Join] keeps for another attempt, if there is one.
func RemoveJoinKey(dir string) error {
	if err := os.Remove(filepath.Join(dir, joinKeyFile)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// askToJoin asks one member. It sends nothing unless the member's CA is the one in the token and
// elsewhere accepts it.
func askToJoin(ctx context.Context, cfg JoinConfig, key ed25519.PrivateKey, addr string, elsewhere func(*x509.Certificate) error) (*Joined, []string, error) {
	ctx, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()
	dial := cfg.Dial
	if dial == nil {
		dial = (&net.Dialer{Timeout: dialTimeout}).DialContext
	}
	c, err := dial(ctx, "tcp", addr)
	if err != nil {
		return nil, nil, err
	}
	defer c.Close()
	stop := context.AfterFunc(ctx, func() { c.Close() })
	defer stop()
	var ca *x509.Certificate
	tc := tls.Client(c, &tls.Config{
		MinVersion: tls.VersionTLS13, NextProtos: []string{ProtoJoin},
		InsecureSkipVerify: true, // VerifyConnection replaces the library's verification
		VerifyConnection: func(s tls.ConnectionState) error {
			if ca, err = cfg.Token.verifyChain(s.PeerCertificates); err != nil {
				return err
			}
			return elsewhere(ca)
		},
		SessionTicketsDisabled: true,
	})
	if err := tc.HandshakeContext(ctx); err != nil {
		if strings.Contains(err.Error(), "remote error: tls: ") {
			err = fmt.Errorf("%w (it does not take hosts that join with a token: does it run another version of relevo?)", err)
		}
		return nil, nil, err
	}
	s := tc.ConnectionState()
	if s.NegotiatedProtocol != ProtoJoin {
		return nil, nil, fmt.Errorf("it does not speak %s: does it run another version of relevo?", ProtoJoin)
	}
	r := JoinRequest{Version: joinVersion, Token: cfg.Token.ID(), Node: cfg.Node}
	if r.CSR, err = x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{Subject: pkix.Name{CommonName: cfg.Node}}, key); err != nil {
		return nil, nil, err
	}
	if r.exporter, err = s.ExportKeyingMaterial(exporterLabel, nil, 32); err != nil {
		return nil, nil, err
	}
	r.Proof = ed25519.Sign(cfg.Token.signer(), r.statement())
	if err := writeFrame(tc, &r); err != nil {
		return nil, nil, err
	}
	var a JoinReply
	if err := readFrame(tc, maxJoinReply, &a); err != nil {
		return nil, nil, fmt.Errorf("read the response: %w", err)
	}
	if a.Code != "" || a.Error != "" {
		return nil, a.See, &JoinError{oneLine([]byte(a.Code), 40), oneLine([]byte(a.Error), maxErrorText)}
	}
	j, err := a.joined(cfg.Node, ca, key)
	return j, nil, err
}

// verifyChain verifies that a server's certificate is by the CA that the token names, and returns
// that CA. It ignores the time, which this host may not know.
func (t Token) verifyChain(chain []*x509.Certificate) (*x509.Certificate, error) {
	if len(chain) == 0 {
		return nil, fmt.Errorf("it shows no certificate: %w", ErrImpostor)
	}
	for _, ca := range chain[1:] {
		pub, ok := ca.PublicKey.(ed25519.PublicKey)
		if !ok || !t.names(ca) || !ca.IsCA {
			continue
		}
		if leaf := chain[0]; !ed25519.Verify(pub, leaf.RawTBSCertificate, leaf.Signature) || leaf.SignatureAlgorithm != x509.PureEd25519 || leaf.IsCA {
			break
		}
		return ca, nil
	}
	return nil, fmt.Errorf("%w (%s…): its CA does not have the fingerprint in the token. Either the token is for another cluster, or another host on the way pretends to be yours: nothing was sent to it", ErrImpostor, t.ClusterPrefix()[:8])
}

// joined verifies an answer: its certificate must be for the name and the key that this host asked
// with, by the CA that the member showed.
func (a *JoinReply) joined(node string, ca *x509.Certificate, key ed25519.PrivateKey) (*Joined, error) {
	cert, err := x509.ParseCertificate(a.Cert)
	if err != nil {
		return nil, fmt.Errorf("parse the issued certificate: %w", err)
	}
	id, err := newIdentity([]*x509.Certificate{ca}, cert, key)
	switch {
	case err != nil:
		return nil, fmt.Errorf("the issued certificate is invalid: %w", err)
	case !keyMatches(key, cert) || id.node != node:
		return nil, fmt.Errorf("the issued certificate, for %.80q, does not match this host's name and key", id.node)
	case len(a.Gossip) != gossipKeySize:
		return nil, fmt.Errorf("the gossip key in the response has %d bytes instead of %d", len(a.Gossip), gossipKeySize)
	}
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, err
	}
	j := &Joined{bundle: bundle{invitationVersion, id.cluster, id.id, node, ca.Raw, cert.Raw, der, a.Gossip}}
	for _, k := range a.Former[:min(len(a.Former), 2)] {
		if len(k) == gossipKeySize {
			j.former = append(j.former, k)
		}
	}
	for _, p := range a.Peers[:min(len(a.Peers), maxJoinPeers)] {
		if _, _, err := net.SplitHostPort(p); err == nil && len(p) < 100 {
			j.Peers = append(j.Peers, p)
		}
	}
	j.Candidacy = a.Candidacy.received()
	j.LeaseTTL = a.LeaseTTL
	return j, nil
}

// writeFrame writes one message: its length and JSON.
func writeFrame(w io.Writer, v any) error {
	b, err := json.Marshal(v)
	if err != nil {
		return err
	}
	_, err = w.Write(append(binary.BigEndian.AppendUint32(nil, uint32(len(b))), b...))
	return err
}

// readFrame reads one message of up to most bytes. It ignores unknown fields: a newer relevo may
// send them.
func readFrame(r io.Reader, most uint32, v any) error {
	var head [4]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return err
	}
	n := binary.BigEndian.Uint32(head[:])
	if n > most {
		return fmt.Errorf("a message of %d bytes, and %d are allowed", n, most)
	}
	b := make([]byte, n)
	if _, err := io.ReadFull(r, b); err != nil {
		return err
	}
	return json.Unmarshal(b, v)
}
