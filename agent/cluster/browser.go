package cluster

import (
	"context"
	"fmt"

	"relevo.dev/relevo/agent/api"
)

// PathWebCertificate is the call that has another server sign a certificate for browsers.
const PathWebCertificate = "/v1/web/certificate"

// WebCertificateRequest is the message of PathWebCertificate.
type WebCertificateRequest struct {
	api.PageKey
	Hosts []string `json:"hosts"`
}

// CertifyPage signs the key of a web server for some local names and addresses. A host with the CA's key signs by
// itself, since people need the web UI most when there is no quorum.
func (d *Directory) CertifyPage(ctx context.Context, key api.PageKey, hosts []string) (api.PageCertificate, error) {
	if err := d.RequireServer(); err != nil {
		return api.PageCertificate{}, err
	}
	return CallSigner(ctx, d, PathWebCertificate, WebCertificateRequest{PageKey: key, Hosts: hosts}, d.HandleWebCertificate)
}

// HandleWebCertificate signs a certificate for browsers with the key of the cluster's CA, which this host must have.
func (d *Directory) HandleWebCertificate(_ context.Context, _ string, request WebCertificateRequest) (api.PageCertificate, error) {
	ca, err := d.Authority()
	if err != nil {
		return api.PageCertificate{}, fmt.Errorf("%s cannot sign a certificate for browsers: %w", d.Config.Node, err)
	}
	chain, err := ca.CertifyPage(request.PublicKey, request.Hosts)
	return api.PageCertificate{Chain: chain, Hosts: request.Hosts, CA: ca.Certificate().Raw}, err
}

// BrowserCAID returns the authority key ID of the certificates that CertifyPage issues now.
func (d *Directory) BrowserCAID() []byte { return d.Identity.BrowserCAID() }
