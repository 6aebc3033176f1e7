package testcluster

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"math/big"
	"os"
	"time"

	"relevo.dev/relevo/agent/cluster/peer"
)

// AsOfRelease9 gives the hosts, which are off, a CA of the kind that release 9 has made. All of them are servers then.
func (w *World) AsOfRelease9() {
	w.T.Helper()
	public, key, err := ed25519.GenerateKey(nil)
	w.Check(err)
	ca := &x509.Certificate{
		SerialNumber:          big.NewInt(1),
		Subject:               pkix.Name{CommonName: "home", Organization: []string{"relevo"}},
		NotBefore:             time.Now(),
		NotAfter:              time.Now().AddDate(100, 0, 0),
		IsCA:                  true,
		BasicConstraintsValid: true,
		KeyUsage:              x509.KeyUsageCertSign,
	}
	certDER, certErr := x509.CreateCertificate(rand.Reader, ca, ca, public, key)
	keyDER, keyErr := x509.MarshalPKCS8PrivateKey(key)
	first := w.Hosts[0]
	gossipKey, readErr := os.ReadFile(first.Config.Gossip.KeyFile)
	w.Check(certErr, keyErr, readErr)
	keys := peer.Keys{
		CACert: pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certDER}),
		CAKey:  pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: keyDER}),
		Gossip: gossipKey,
	}
	w.Check(peer.Restore(first.Config.Peer.PKIDir, first.Config.Gossip.KeyFile, first.Name, keys, func([]byte) error { return nil }))
	for _, h := range w.Hosts[1:] {
		h.Wipe()
		h.AcceptInvitation(first)
	}
}
