package web

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net/netip"

	"relevo.dev/relevo/agent/util/wait"
)

// Site is a running page as a browser sees it.
type Site struct {
	Host string // for which its certificate is valid
	// Fingerprints of its certificate and of its CA, as browsers show them (SHA-256).
	Certificate, CA string
}

// Visit looks at the page that listens on this board. hosts are the board's addresses and names, the best first.
// It waits for a page that has no certificate yet.
func Visit(ctx context.Context, listens netip.AddrPort, hosts []string) (Site, error) {
	if listens.Addr().IsUnspecified() {
		listens = netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 0, 1}), listens.Port())
	} else {
		hosts = []string{listens.Addr().String()}
	}
	ctx, cancel := context.WithTimeout(ctx, 3*askAfter)
	defer cancel()
	d := tls.Dialer{Config: &tls.Config{InsecureSkipVerify: true}} // nothing is sent, and it does not leave the board
	c, err := d.DialContext(ctx, "tcp", listens.String())
	if err != nil {
		wait.For(ctx, askAfter) // then the page asks its agent again
		if c, err = d.DialContext(ctx, "tcp", listens.String()); err != nil {
			return Site{}, err
		}
	}
	defer c.Close()
	chain := c.(*tls.Conn).ConnectionState().PeerCertificates
	if len(chain) != 2 || len(hosts) == 0 {
		return Site{}, errors.New("what answers there is not relevo's web UI")
	}
	return Site{certifiedHost(chain[0], hosts), fmt.Sprintf("% X", sha256.Sum256(chain[0].Raw)), fmt.Sprintf("% X", sha256.Sum256(chain[1].Raw))}, nil
}

// certifiedHost returns the first host that a certificate names, or else the first.
func certifiedHost(cert *x509.Certificate, hosts []string) string {
	for _, h := range hosts {
		if cert.VerifyHostname(h) == nil {
			return h
		}
	}
	return hosts[0]
}
