package peer

import (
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
