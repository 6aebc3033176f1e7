package host

import (
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"time"

	"relevo.dev/relevo/agent/replica/files"
)

// CheckCertificates returns an error if clients would not trust a control plane with the replicated identity at the time now.
// The CA must be valid, and so must one of the serving certificates that it signed, if the identity has any. The error
// mentions this host's clock: without a battery, the clock is wrong more often than a certificate.
func (d *Dataset) CheckCertificates(now time.Time) error {
	if d.caFile == "" {
		return nil
	}
	var ca []*x509.Certificate
	var serving []certFile
	err := files.ForEachFile(d.mirrorDir, d.identity.Roots, maxCertificateFileSize, func(path string, data []byte) error {
		certs := parseCertificates(data)
		if path == d.caFile {
			ca = certs
		}
		if len(certs) > 0 && !certs[0].IsCA && slices.Contains(certs[0].ExtKeyUsage, x509.ExtKeyUsageServerAuth) {
			serving = append(serving, certFile{path, certs[0]})
		}
		return nil
	})
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if ca == nil { // the CA's file is not part of the identity
		if data, err := os.ReadFile(d.caFile); err == nil {
			ca = parseCertificates(data)
		}
	}
	if d.DataDir != "" {
		serving = nil // k3s renews its serving certificates when it starts, with the CA's key
	}
	return checkCertificates(d.caFile, ca, serving, now)
}

// maxCertificateFileSize is the size in bytes up to which a file is searched for certificates.
const maxCertificateFileSize = 256 << 10

// certFile is a certificate and the path of its file.
type certFile struct {
	path string
	*x509.Certificate
}

// parseCertificates returns the certificates in PEM data. It skips blocks that it cannot parse.
func parseCertificates(data []byte) (certs []*x509.Certificate) {
	for {
		var block *pem.Block
		if block, data = pem.Decode(data); block == nil {
			return certs
		}
		if block.Type == "CERTIFICATE" {
			if cert, err := x509.ParseCertificate(block.Bytes); err == nil {
				certs = append(certs, cert)
			}
		}
	}
}

// checkCertificates returns an error if none of the CA certificates is valid at now, or if none of the serving
// certificates that they signed is. An empty list is no error.
func checkCertificates(caPath string, ca []*x509.Certificate, serving []certFile, now time.Time) error {
	var errs []error
	caValid := len(ca) == 0
	for _, caCert := range ca {
		if err := checkValidity(caPath, caCert, now); err != nil {
			errs = append(errs, err)
		} else {
			caValid = true
		}
	}
	if !caValid {
		return errors.Join(errs...)
	}
	errs = nil
	for _, servingCert := range serving {
		if !slices.ContainsFunc(ca, func(caCert *x509.Certificate) bool { return servingCert.CheckSignatureFrom(caCert) == nil }) {
			continue // another CA signed it, so the API does not use it
		}
		err := checkValidity(servingCert.path, servingCert.Certificate, now)
		if err == nil {
			return nil
		}
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// checkValidity returns an error that names path if the certificate is not yet or no longer valid at now.
func checkValidity(path string, cert *x509.Certificate, now time.Time) error {
	clock := now.UTC().Format(time.DateTime)
	switch {
	case now.Before(cert.NotBefore):
		return fmt.Errorf("%s is valid from %s on, and this host's clock says %s: set the clock", path, cert.NotBefore.UTC().Format(time.DateTime), clock)
	case now.After(cert.NotAfter):
		return fmt.Errorf("%s was valid until %s, and this host's clock says %s: set the clock if that is wrong, else renew the certificate", path, cert.NotAfter.UTC().Format(time.DateTime), clock)
	}
	return nil
}
