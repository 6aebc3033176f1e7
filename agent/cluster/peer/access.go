package peer

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/hex"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"math/big"
	"net"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"relevo.dev/relevo/agent/util/durable"
)

// ProtoClient is the protocol of people's programs outside the cluster: HTTP/1.1 with the
// routes of the agent's local socket. Their certificate names an access, never a node, and
// opens nothing else on the port.
const ProtoClient = "relevo-client/1"

// accessScheme is the scheme of the URI in an access's certificate:
// relevo-access://CLUSTER-ID/NAME.
const accessScheme = "relevo-access"

// Access identifies the client of a [ProtoClient] connection by its certificate. Whether the
// access is still valid, and what it permits, stands in the replicated state.
type Access struct {
	Name   string
	Serial string // [AccessSerial]
}

// AccessSerial identifies an access by its certificate's serial number and its key. The key
// is included because a holder of the CA's key could issue another certificate with the same
// number.
func AccessSerial(cert *x509.Certificate) string {
	return cert.SerialNumber.Text(16) + "." + hex.EncodeToString(KeySum(cert)[:16])
}

// verifyAccess verifies a client's certificate and returns the access that it names.
func (i *Identity) verifyAccess(cert *x509.Certificate, now time.Time) (Access, error) {
	if now.Before(i.floor) {
		now = i.floor // the clock was never set
	}
	if err := i.verify(cert, now, "make another access"); err != nil {
		return Access{}, err
	}
	name := cert.Subject.CommonName
	if len(cert.URIs) == 1 && !slices.Contains(cert.ExtKeyUsage, x509.ExtKeyUsageServerAuth) {
		if u := cert.URIs[0]; u.Scheme == accessScheme && u.Host == i.id && u.Path == "/"+name && ValidAccess(name) == nil {
			return Access{name, AccessSerial(cert)}, nil
		}
	}
	return Access{}, fmt.Errorf("the certificate of %.80q is for no access to the cluster %s", name, i.cluster)
}

// clientAccess verifies the client of a connection.
func (i *Identity) clientAccess(s tls.ConnectionState) (Access, error) {
	if len(s.PeerCertificates) == 0 {
		return Access{}, errors.New("the client has no certificate")
	}
	return i.verifyAccess(s.PeerCertificates[0], i.Clock.Now())
}

// grantSerial returns the serial number of the certificate of an access that permits what grant describes.
func grantSerial(grant []byte) *big.Int {
	sum := sha256.Sum256(grant)
	return new(big.Int).SetBytes(sum[:15]) // An [AccessSerial] has 64 characters at most.
}

// IsSerialOf reports whether the certificate with an [AccessSerial] was issued for grant.
func IsSerialOf(serial string, grant []byte) bool {
	return strings.HasPrefix(serial, grantSerial(grant).Text(16)+".")
}

// IssueAccess signs the public key of an access with the CA in dir. It fails if this host does
// not keep the CA's key. The certificate begins when the CA does, like a node's. Its serial number
// binds it to grant, which describes what the access permits.
func IssueAccess(dir, name string, pub ed25519.PublicKey, until time.Time, grant []byte) (cert *x509.Certificate, ca *x509.Certificate, err error) {
	if err := ValidAccess(name); err != nil {
		return nil, nil, err
	}
	if len(pub) != ed25519.PublicKeySize {
		return nil, nil, errors.New("the key is no ed25519 key")
	}
	a, err := LoadAuthority(dir)
	if err != nil {
		return nil, nil, err
	}
	if !until.After(a.cert.NotBefore) {
		return nil, nil, fmt.Errorf("the access would end on %s, before the cluster was founded: is the clock of this host right?", day(until))
	}
	tmpl := &x509.Certificate{
		SerialNumber: grantSerial(grant), Subject: pkix.Name{CommonName: name}, NotBefore: a.cert.NotBefore, NotAfter: until,
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
		URIs: []*url.URL{{Scheme: accessScheme, Host: ClusterID(a.cert), Path: "/" + name}},
	}
	der, err := x509.CreateCertificate(rand.Reader, tmpl, a.cert, pub, a.key)
	if err != nil {
		return nil, nil, err
	}
	cert, err = x509.ParseCertificate(der)
	return cert, a.cert, err
}

// Context holds everything that a program needs to reach the cluster; its file is the access,
// for anybody who has it.
type Context struct {
	Ahead time.Duration `json:"-"` // how far the clock of this host is known to be ahead of the cluster's

	Version   int       `json:"version"`
	Cluster   string    `json:"cluster"`
	Name      string    `json:"name"`
	Role      string    `json:"role"` // at the time of creation, for people to read
	Expires   time.Time `json:"expires"`
	Addresses []string  `json:"addresses"` // host:port of the members' peer ports
	CA        []byte    `json:"ca"`        // DER
	Cert      []byte    `json:"cert"`      // DER
	Key       []byte    `json:"key"`       // PKCS #8

	// Via opens a plain connection; nil = TCP.
	Via func(ctx context.Context, network, addr string) (net.Conn, error) `json:"-"`

	mu   sync.Mutex
	last string // address that answered last
	tls  *tls.Config
}

const (
	contextType    = "RELEVO ACCESS"
	contextVersion = 1
	maxAddresses   = 64
)

// Text returns the content of the file.
func (c *Context) Text() ([]byte, error) {
	c.Version = contextVersion
	body, err := json.Marshal(c)
	if err != nil {
		return nil, err
	}
	head := fmt.Sprintf("%s: the access of a relevo %s to the cluster %s, until %s.\nIt is a secret, like a key. Use it with: relevo --context FILE status\n",
		c.Name, c.Role, c.Cluster, day(c.Expires))
	return append([]byte(head), pem.EncodeToMemory(&pem.Block{Type: contextType, Bytes: body})...), nil
}

// LoadContext reads the file of an access. It refuses a file that other users can read.
func LoadContext(path string) (*Context, error) {
	if err := checkPrivate(path); err != nil {
		return nil, fmt.Errorf("the access: %w", err)
	}
	text, err := durable.ReadBounded(path, maxFile)
	if err != nil {
		return nil, fmt.Errorf("the access: %w", err)
	}
	c, err := ParseContext(text)
	if err != nil {
		return nil, fmt.Errorf("the access in %s: %w", path, err)
	}
	return c, nil
}

// ParseContext parses and verifies the content of an access's file.
func ParseContext(text []byte) (*Context, error) {
	if len(text) > maxFile {
		return nil, errors.New("too long for an access")
	}
	body := armoured(text, contextType)
	if body == nil {
		return nil, fmt.Errorf("this is no access, or not all of it: the text has to go from -----BEGIN %s----- to -----END %[1]s-----; `relevo access create` makes one", contextType)
	}
	c := &Context{}
	dec := json.NewDecoder(bytes.NewReader(body))
	if err := dec.Decode(c); err != nil {
		return nil, fmt.Errorf("it is damaged: %w", err)
	}
	if c.Version != contextVersion {
		return nil, fmt.Errorf("it has version %d, and this relevo understands %d", c.Version, contextVersion)
	}
	if err := c.Open(); err != nil {
		return nil, err
	}
	return c, nil
}

// Open verifies the fields of c, and prepares it for [Context.Dial].
func (c *Context) Open() error {
	ca, err := x509.ParseCertificate(c.CA)
	if err != nil {
		return fmt.Errorf("it is damaged: CA: %w", err)
	}
	if err := CheckCA(ca); err != nil {
		return fmt.Errorf("it is damaged: %w", err)
	}
	cert, err := x509.ParseCertificate(c.Cert)
	if err != nil {
		return fmt.Errorf("it is damaged: certificate: %w", err)
	}
	key, err := parseKey("key", c.Key)
	if err != nil {
		return fmt.Errorf("it is damaged: %w", err)
	}
	if !keyMatches(key, cert) {
		return errors.New("its key and certificate do not belong together")
	}
	if len(c.Addresses) == 0 || len(c.Addresses) > maxAddresses {
		return fmt.Errorf("it has %d addresses, 1 to %d are needed", len(c.Addresses), maxAddresses)
	}
	for _, a := range c.Addresses {
		if _, _, err := net.SplitHostPort(a); err != nil {
			return fmt.Errorf("its address %.80q: %w", a, err)
		}
	}
	i := &Identity{cluster: ca.Subject.CommonName, id: ClusterID(ca), key: key, files: []*x509.Certificate{ca}, floor: ca.NotBefore}
	is, err := i.verifyAccess(cert, ca.NotBefore)
	switch {
	case err != nil:
		return err
	case is.Name != c.Name || i.cluster != c.Cluster || c.Role != "" && validLabel("role", c.Role) != nil:
		return errors.New("it is damaged: its fields contradict its certificates")
	}
	i.setCertificate(cert)
	c.tls = i.mutualTLS("", ProtoClient) // any node may answer
	return nil
}

// Dial connects to a member. It tries the address that answered last first.
func (c *Context) Dial(ctx context.Context) (net.Conn, error) {
	if end := c.tls.Certificates[0].Leaf.NotAfter; time.Now().Add(-c.Ahead).After(end) {
		return nil, fmt.Errorf("the access %s ended on %s, by the clock of this host: an admin of %s can make another with `relevo access create`", c.Name, day(end), c.Cluster)
	}
	c.mu.Lock()
	addrs := slices.Clone(c.Addresses)
	if i := slices.Index(addrs, c.last); i > 0 {
		addrs[0], addrs[i] = addrs[i], addrs[0]
	}
	c.mu.Unlock()
	var errs []string
	for _, a := range addrs {
		conn, err := c.dial(ctx, a)
		if err == nil {
			c.mu.Lock()
			c.last = a
			c.mu.Unlock()
			return conn, nil
		}
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		errs = append(errs, fmt.Sprintf("%s: %v", a, err))
	}
	return nil, fmt.Errorf("no member of %s can be reached: %s", c.Cluster, strings.Join(errs, "; "))
}

// tryFor limits the attempt at one address, so that the others get their turn: a board that is
// off does not refuse a connection, it stays silent.
const tryFor = 2 * time.Second

func (c *Context) dial(ctx context.Context, addr string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, tryFor)
	defer cancel()
	via := c.Via
	if via == nil {
		via = (&net.Dialer{}).DialContext
	}
	conn, err := via(ctx, "tcp", addr)
	if err != nil {
		return nil, err
	}
	tc := tls.Client(conn, c.tls)
	if err := tc.HandshakeContext(ctx); err != nil {
		conn.Close()
		if errors.Is(err, ErrUnknownCA) {
			return nil, fmt.Errorf("%w: the cluster's CA was changed (`relevo rotate ca`), and the access %s ended with the one before: an admin of %s can make another with `relevo access create`", err, c.Name, c.Cluster)
		}
		return nil, explain(err)
	}
	if tc.ConnectionState().NegotiatedProtocol != ProtoClient {
		conn.Close()
		return nil, fmt.Errorf("it does not speak %s: check that this is the port of a relevo agent", ProtoClient)
	}
	// Any other host could read the requests and forge the answers. A member sees all that a viewer does anyway.
	if rank := RankOf(tc.ConnectionState().PeerCertificates[0]); rank == Guest || (rank == Member && c.Role != "viewer") {
		conn.Close()
		return nil, fmt.Errorf("it is a %s of the cluster, and only servers answer this access", rank)
	}
	return tc, nil
}
