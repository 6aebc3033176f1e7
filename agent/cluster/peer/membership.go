package peer

import (
	"context"
	"crypto/tls"
	"fmt"
	"path/filepath"
	"slices"
)

// Membership describes a host's membership in a cluster. Unknown fields are empty.
type Membership struct {
	Cluster, ClusterID, Node string
	Key                      []byte // [KeySum] of its certificate
}

// Earlier returns the membership that the trust files in dir belong to. there is true if any of
// the files exists, even if it is only a gossip key.
func Earlier(dir, gossipKeyFile string) (m Membership, there bool) {
	there = len(existing(append(trustFiles(dir), gossipKeyFile)...)) > 0
	if ca, err := readCert(filepath.Join(dir, caCertFile)); err == nil {
		m.Cluster, m.ClusterID = ca.Subject.CommonName, ClusterID(ca)
	}
	if cert, err := readCert(filepath.Join(dir, nodeCertFile)); err == nil {
		m.Node, m.Key = cert.Subject.CommonName, KeySum(cert)
	}
	return m, there
}

// MemberAt returns who answers at a peer port (host:port), by the certificates that it shows to a host that wants
// to join. They are not verified, so the result proves nothing and may hold any text.
func MemberAt(ctx context.Context, addr string) (Membership, error) {
	dialer := tls.Dialer{Config: &tls.Config{MinVersion: tls.VersionTLS13, NextProtos: []string{ProtoJoin}, InsecureSkipVerify: true}}
	conn, err := dialer.DialContext(ctx, "tcp", addr)
	if err != nil {
		return Membership{}, err
	}
	defer conn.Close()
	state := conn.(*tls.Conn).ConnectionState()
	if state.NegotiatedProtocol != ProtoJoin {
		return Membership{}, fmt.Errorf("%s does not speak %s", addr, ProtoJoin)
	}
	chain := state.PeerCertificates
	cert, ca := chain[0], chain[len(chain)-1]
	return Membership{Cluster: cert.Issuer.CommonName, ClusterID: ClusterID(ca), Node: cert.Subject.CommonName, Key: KeySum(cert)}, nil
}

// Present returns the trust files that exist in dir, the node's key first: without it no agent
// starts.
func Present(dir string) []string {
	l := trustFiles(dir)
	slices.Reverse(l)
	return existing(l...)
}

// MayAccept returns the error with which [Accept] would refuse an invitation because of the files
// in dir.
func MayAccept(invitation []byte, dir, gossipKeyFile string) error {
	_, id, err := parseInvitation(invitation)
	if err != nil {
		return err
	}
	return id.mayReplace(dir, gossipKeyFile)
}
