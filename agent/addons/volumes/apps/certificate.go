package apps

import (
	"bytes"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"slices"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/apps/folder"
	"relevo.dev/relevo/agent/addons/volumes/storage"
	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/api"
)

const (
	// renewAhead is how long before its end a certificate is replaced. The owner has that long to mend a failure.
	renewAhead = 60 * 24 * time.Hour
	// signTimeout limits the wait for another server's signature.
	signTimeout = 10 * time.Second

	certificateKey = "tls.crt"
	privateKeyKey  = "tls.key"
)

// Authority is the cluster's CA for browsers, which also certifies the web UI. Its key stays on the servers.
type Authority interface {
	CertifyPage(ctx context.Context, key api.PageKey, hosts []string) (api.PageCertificate, error)
	BrowserCAID() []byte
	// Changed is closed at the next change of the voters' state, which may be one of the CA.
	Changed() <-chan struct{}
}

// verdict is what [judgeCertificate] finds.
type verdict int

const (
	certificateValid   verdict = iota
	certificateForeign         // it is missing, or is of another name or CA
	certificateDue             // it ends within renewAhead
	certificateEarly           // it has not begun, so a clock is or was wrong
)

// judgeCertificate compares a certificate, which may be nil, with the hosts, the CA and the time for which it has to hold.
// The hosts are a name, and perhaps an address. The CA leaves that out if it is public.
func judgeCertificate(certificate *x509.Certificate, hosts []string, caID []byte, now time.Time) verdict {
	switch {
	case certificate == nil || certificate.VerifyHostname(hosts[0]) != nil || !bytes.Equal(certificate.AuthorityKeyId, caID):
		return certificateForeign
	case len(certificate.IPAddresses) > 0 && !slices.Contains(hosts, certificate.IPAddresses[0].String()):
		return certificateForeign
	case now.Before(certificate.NotBefore):
		return certificateEarly
	case now.Add(renewAhead).After(certificate.NotAfter):
		return certificateDue
	}
	return certificateValid
}

// certificatePath returns the API path of the Secret with an application's certificate.
func certificatePath(name string) string { return namespacePath(name, "/secrets/"+folder.Certificate) }

// loadCertificate returns an application's certificate, or nil if its Secret is missing or damaged.
func loadCertificate(ctx context.Context, client storage.Kubernetes, name string) (*x509.Certificate, error) {
	var stored secret
	if err := client.Get(ctx, certificatePath(name), &stored); err != nil {
		return nil, err
	}
	pair, _ := tls.X509KeyPair(stored.Data[certificateKey], stored.Data[privateKeyKey]) // After an error it has no Leaf.
	return pair.Leaf, nil
}

// ensureCertificate gives an application a certificate for NAME.local, unless it has a valid one. It returns the
// certificate that the application has afterwards, also with an error.
func (w *workload) ensureCertificate(ctx context.Context, name string, address plan.Address) (*x509.Certificate, error) {
	hosts := []string{address.Host + ".local"}
	if !address.HasIngress() { // A node port also answers at the virtual IP, which a sensor without mDNS needs.
		hosts = append(hosts, w.env.VIP)
	}
	present, err := loadCertificate(ctx, w.env.Kube, name)
	if err != nil {
		return nil, err
	}
	switch judgeCertificate(present, hosts, w.authority.BrowserCAID(), w.env.Hosts.Now()) {
	case certificateValid:
		return present, nil
	case certificateEarly: // Hosts without a clock boot in the past. What they signed then could be expired already.
		return present, fmt.Errorf("it begins on %s, and the cluster's clock shows %s; if that clock is right, type `kubectl -n %s delete secret %s`",
			present.NotBefore.Format(time.DateOnly), w.env.Hosts.Now().Format(time.DateOnly), folder.Namespace(name), folder.Certificate)
	}
	issued, data, err := w.issueCertificate(ctx, hosts...)
	if err == nil {
		fields := folder.Object{"type": "kubernetes.io/tls", "data": data}
		err = w.env.Kube.Apply(ctx, certificatePath(name), folder.NewObject(name, "v1", "Secret", folder.Certificate, fields))
	}
	if err != nil {
		return present, fmt.Errorf("issue a certificate for %s: %w", hosts[0], err)
	}
	return issued, nil
}

// issueCertificate has a new key signed, and returns its certificate and the data of its Secret. It fails if that
// certificate would have to be replaced too, so that a wrong clock neither harms the present one nor wears the disk.
func (w *workload) issueCertificate(ctx context.Context, hosts ...string) (*x509.Certificate, map[string][]byte, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, nil, err
	}
	publicKey, errPublic := key.PublicKey.Bytes()
	privateKey, errPrivate := x509.MarshalPKCS8PrivateKey(key)
	if err := errors.Join(errPublic, errPrivate); err != nil {
		return nil, nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, signTimeout)
	defer cancel()
	signed, err := w.authority.CertifyPage(ctx, api.PageKey{PublicKey: publicKey}, hosts)
	if err != nil {
		return nil, nil, err
	}
	data := map[string][]byte{privateKeyKey: pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: privateKey})}
	for _, der := range signed.Chain {
		data[certificateKey] = append(data[certificateKey], pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})...)
	}
	pair, err := tls.X509KeyPair(data[certificateKey], data[privateKeyKey])
	if err != nil {
		return nil, nil, err
	}
	switch judgeCertificate(pair.Leaf, hosts, w.authority.BrowserCAID(), w.env.Hosts.Now()) {
	case certificateValid:
		return pair.Leaf, data, nil
	case certificateForeign:
		return nil, nil, errors.New("another CA has signed it: `relevo rotate status` shows whether the CA is being changed")
	}
	return nil, nil, errors.New("the clock of the host that has signed it differs from the cluster's")
}

// checkServed fails unless the server at an address presents a certificate.
func checkServed(ctx context.Context, address string, certificate *x509.Certificate) error {
	ctx, cancel := context.WithTimeout(ctx, controllerTimeout)
	defer cancel()
	// The comparison below takes the place of the verification, and nothing is sent.
	dialer := tls.Dialer{Config: &tls.Config{ServerName: certificate.DNSNames[0], InsecureSkipVerify: true}}
	conn, err := dialer.DialContext(ctx, "tcp", address)
	if err != nil {
		return err
	}
	defer conn.Close()
	if !conn.(*tls.Conn).ConnectionState().PeerCertificates[0].Equal(certificate) {
		return errors.New("waiting for the ingress controller to load its certificate")
	}
	return nil
}
