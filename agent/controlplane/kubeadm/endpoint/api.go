package endpoint

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"path/filepath"
	"time"

	utilnet "k8s.io/apimachinery/pkg/util/net"

	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/util/durable"
)

// api speaks with the API server on this host, as its administrator.
type api struct {
	url  string
	http *http.Client
}

const (
	requestTimeout = 10 * time.Second
	maxAnswer      = 4 << 20 // bytes; Kubernetes' own limit for an object is 1.5 MiB
)

// openAPI uses the certificate in admin.conf, and not its server, which is going to change. A proxy in the
// environment is for the internet, and is not used.
func openAPI(dir, url string) (*api, error) {
	ca, err := durable.ReadBounded(filepath.Join(dir, "pki", "ca.crt"), maxFile)
	if err != nil {
		return nil, fmt.Errorf("prepare the client of %s: %w", url, err)
	}
	conf := &tls.Config{MinVersion: tls.VersionTLS12, RootCAs: x509.NewCertPool(), GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
		return kube.KubeconfigCertificate(filepath.Join(dir, "admin.conf"))
	}}
	conf.RootCAs.AppendCertsFromPEM(ca)
	return &api{url, &http.Client{Timeout: requestTimeout, Transport: &http.Transport{TLSClientConfig: conf}}}, nil
}

// ask sends a request, and decodes the answer into a value. The error is fs.ErrNotExist for an object that does
// not exist.
func (a *api) ask(ctx context.Context, method, path string, patch, into any) error {
	var body bytes.Buffer
	if patch != nil {
		if err := json.NewEncoder(&body).Encode(patch); err != nil {
			return err
		}
	}
	req, err := http.NewRequestWithContext(ctx, method, a.url+path, &body)
	if err != nil {
		return err
	}
	req.Header.Set("Accept", "application/json")
	req.Header.Set("Content-Type", "application/merge-patch+json")
	res, err := a.http.Do(req)
	if err != nil {
		return err // it names the request
	}
	defer res.Body.Close()
	text, err := io.ReadAll(io.LimitReader(res.Body, maxAnswer))
	if err != nil {
		return fmt.Errorf("%s %s%s: %w", method, a.url, path, err)
	}
	switch {
	case res.StatusCode == http.StatusNotFound:
		return fs.ErrNotExist
	case res.StatusCode != http.StatusOK:
		var status struct{ Message string }
		_ = json.Unmarshal(text, &status) // a proxy's error page is no JSON, and the code is enough then
		return fmt.Errorf("%s %s%s: %s: %s", method, a.url, path, res.Status, status.Message)
	}
	if err := json.Unmarshal(text, into); err != nil {
		return fmt.Errorf("%s %s%s: the answer: %w", method, a.url, path, err)
	}
	return nil
}

// configMap is the part of a ConfigMap that is read here.
type configMap struct {
	Metadata struct {
		ResourceVersion string            `json:"resourceVersion"`
		Annotations     map[string]string `json:"annotations"`
	} `json:"metadata"`
	Data map[string]string `json:"data"`
}

func (a *api) configMap(ctx context.Context, path string) (m configMap, err error) {
	return m, a.ask(ctx, http.MethodGet, path, nil, &m)
}

// change writes texts of a ConfigMap, unless somebody has changed it since it was read. An annotation of nil is
// removed.
func (a *api) change(ctx context.Context, path string, was configMap, data map[string]string, annotations map[string]any) error {
	return a.patch(ctx, path, map[string]any{
		"metadata": map[string]any{"resourceVersion": was.Metadata.ResourceVersion, "annotations": annotations},
		"data":     data,
	})
}

func (a *api) patch(ctx context.Context, path string, patch any) error {
	return a.ask(ctx, http.MethodPatch, path, patch, new(struct{}))
}

func (a *api) close() { utilnet.CloseIdleConnectionsFor(a.http.Transport) }

// serves tries whether a server shows a certificate of the cluster's CA for a name, which may be an address.
func serves(ctx context.Context, server, name string, roots *x509.CertPool) error {
	d := tls.Dialer{NetDialer: &net.Dialer{Timeout: requestTimeout}, Config: &tls.Config{RootCAs: roots, ServerName: name}}
	c, err := d.DialContext(ctx, "tcp", server)
	if err != nil {
		return fmt.Errorf("connect to the API at %s: %w", server, err)
	}
	return c.Close()
}

// until repeats an attempt until it succeeds, for at most a minute: other programs notice a change later.
func until(ctx context.Context, try func(ctx context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	t := time.NewTicker(200 * time.Millisecond)
	defer t.Stop()
	var last error
	for {
		err := try(ctx)
		if err == nil {
			return nil
		}
		if last == nil || ctx.Err() == nil { // the error before tells more than "deadline exceeded"
			last = err
		}
		select {
		case <-ctx.Done():
			return last
		case <-t.C:
		}
	}
}
