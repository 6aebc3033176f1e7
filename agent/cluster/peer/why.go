package peer

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"
)

// ProtoWhy is the protocol by which a refused node learns whether it was removed. It shows the
// certificate that is refused and receives a [Verdict]: a length (4 bytes, big endian) and JSON. A
// refusal alone gives no reason, and anybody on the network path can forge one; so the CA signs the
// statement.
const ProtoWhy = "relevo-why/1"

const (
	maxVerdict = 64 << 10
	whyTimeout = 5 * time.Second
)

// Verdict is the answer to a node that asks why it is refused.
type Verdict struct {
	// Removed reports that the host which answers takes the node for removed. Statement proves it;
	// only hosts with the CA's key can add it.
	Removed   bool     `json:"removed,omitempty"`
	Statement []byte   `json:"statement,omitempty"`
	Sigs      [][]byte `json:"sigs,omitempty"` // see [Authority.Sign]; two while the CA is changed
	// Since holds the keys of the later CAs, each signed by the CA before it (DER, the oldest
	// first). A node that was away during changes follows them from the CA that it knows.
	Since [][]byte `json:"since,omitempty"`
}

// whyTLS returns the configuration towards a node that asks why it is refused. It accepts every
// certificate of the CA, and every certificate on the key of a removed node.
func (i *Identity) whyTLS() *tls.Config {
	c := i.mutualTLS("", ProtoWhy)
	c.VerifyConnection = func(s tls.ConnectionState) error {
		_, err := i.identifyRefused(s)
		return err
	}
	return c
}

// identifyRefused returns the node at the other end, even if it was removed.
func (i *Identity) identifyRefused(s tls.ConnectionState) (node string, err error) {
	if len(s.PeerCertificates) == 0 {
		return "", errors.New("the peer has no certificate")
	}
	cert := s.PeerCertificates[0]
	node = cert.Subject.CommonName
	if r := i.rules.Load(); r != nil && r.Removed[node] && bytes.Equal(r.RemovedKeys[node], KeySum(cert)) {
		return node, nil // the CA that signed its certificate may be gone
	}
	if _, err := i.verifyNodeAt(cert, i.floor, s.PeerCertificates[1:]); err != nil && !errors.Is(err, ErrRemoved) {
		return "", err
	}
	return node, nil
}

// askWhyTLS returns the configuration of the node that asks. It accepts any server, whose CA may be
// unknown here: only the signature of the answer counts.
func (i *Identity) askWhyTLS() *tls.Config {
	c := i.mutualTLS("", ProtoWhy)
	c.VerifyConnection = nil
	return c
}

// offersOnly reports whether a client offers one protocol and no other.
func offersOnly(h *tls.ClientHelloInfo, proto string) bool {
	return slices.Equal(h.SupportedProtos, []string{proto})
}

// serveWhy answers a node that asks why it is refused. The caller gives the place at back.
func (p *Port) serveWhy(c *tls.Conn, at *slot) error {
	if err := at.promoteJoiner(); err != nil {
		return err
	}
	s := c.ConnectionState()
	node, err := p.cfg.Identity.identifyRefused(s)
	if err != nil {
		return err
	}
	v := p.cfg.Why(node, KeySum(s.PeerCertificates[0]))
	c.SetDeadline(time.Now().Add(handshakeTimeout))
	if err := writeFrame(c, &v); err != nil {
		return fmt.Errorf("tell %s why it is refused: %w", node, err)
	}
	return c.CloseWrite()
}

// Why asks node why it refuses this host. The caller has to check that the CA signed the answer.
func (p *Port) Why(ctx context.Context, node string) (v Verdict, err error) {
	asked := p.refusing.Load()
	c, err := p.dialOrInherit(ctx, node, ProtoWhy)
	if err != nil {
		return v, err
	}
	defer c.Close()
	c.SetDeadline(time.Now().Add(whyTimeout))
	if err := readFrame(c, maxVerdict, &v); err != nil {
		return v, fmt.Errorf("ask %s why it refuses this host: %w", node, explain(err))
	}
	p.refusing.CompareAndSwap(asked, nil)
	return v, nil
}

// WhyAt asks whoever has an address in this network whether this host was removed. The caller has to check that the CA
// signed the answer.
func (p *Port) WhyAt(ctx context.Context, addr string) (v Verdict, err error) {
	near, cancel := context.WithTimeout(ctx, time.Second) // a kernel answers at once, however busy its host is
	defer cancel()
	plain, err := p.cfg.Dial(near, "tcp", addr)
	if err != nil {
		return v, err
	}
	c := tls.Client(plain, p.cfg.Identity.askWhyTLS())
	defer c.Close()
	defer context.AfterFunc(ctx, func() { plain.Close() })()
	c.SetDeadline(time.Now().Add(whyTimeout))
	err = readFrame(c, maxVerdict, &v)
	return v, err
}

// isRefusal reports whether the other side ended the handshake. (The type of a TLS alert from there
// is not exported.)
func isRefusal(err error) bool { return strings.Contains(err.Error(), "remote error: tls: ") }

// noteRefusal remembers that node may have refused this host. The alert that says so is lost if the
// connection was reset behind it. So every error counts but silence and an unreachable host.
func (p *Port) noteRefusal(node string, err error) {
	if errors.Is(err, ErrUnknownCA) {
		now := time.Now()
		p.unknownCA.Store(&now)
	}
	var ne net.Error
	var op *net.OpError
	switch {
	case isRefusal(err):
	case errors.Is(err, context.Canceled), errors.Is(err, context.DeadlineExceeded), errors.As(err, &ne) && ne.Timeout():
		return
	case errors.As(err, &op) && op.Op == "dial":
		return
	}
	p.refusing.Store(&node)
}

// MissedCA reports whether a called host showed, within that time, a certificate for this cluster
// by a CA that is unknown here. If no other member answers, the CA was changed while this host was
// away; or the certificate is forged.
func (p *Port) MissedCA(within time.Duration) bool {
	t := p.unknownCA.Load()
	return t != nil && time.Since(*t) < within
}

// noteRejected remembers that a host called this one and refused its certificate.
func (p *Port) noteRejected(err error) {
	if isRefusal(err) {
		p.refusing.CompareAndSwap(nil, new(string))
	}
}

// Refusing returns a node that may have refused this host since one last answered why. node is ""
// if it is not known: then a host called, and hung up when it saw this host's certificate.
func (p *Port) Refusing() (node string, refused bool) {
	if n := p.refusing.Load(); n != nil {
		return *n, true
	}
	return "", false
}
