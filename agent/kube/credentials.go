package kube

import (
	"crypto/tls"
	"encoding/base64"
	"errors"
	"fmt"
	"path/filepath"

	"gopkg.in/yaml.v3"

	"relevo.dev/relevo/agent/util/durable"
)

// maxKubeconfig limits a kubeconfig and the files that it names, in bytes.
const maxKubeconfig = 1 << 20

// KubeconfigCertificate returns the certificate of the first user in a kubeconfig that has one. It is read for
// each connection, since kubeadm renews it.
func KubeconfigCertificate(path string) (*tls.Certificate, error) {
	cert, key, err := KubeconfigPEM(path)
	if err != nil {
		return nil, inconclusive{err}
	}
	pair, err := tls.X509KeyPair(cert, key)
	if err != nil {
		return nil, inconclusive{fmt.Errorf("read the certificate in %s: %w", path, err)}
	}
	return &pair, nil
}

// KubeconfigPEM returns that certificate and its key as they are written.
func KubeconfigPEM(path string) (cert, key []byte, err error) {
	text, err := durable.ReadBounded(path, maxKubeconfig)
	if err != nil {
		return nil, nil, err
	}
	var file struct {
		Users []struct{ User map[string]any }
	}
	if err := yaml.Unmarshal(text, &file); err != nil {
		return nil, nil, fmt.Errorf("%s is no kubeconfig: %w", path, err)
	}
	for _, u := range file.Users {
		part := func(key string) ([]byte, error) {
			if data, ok := u.User[key+"-data"].(string); ok {
				return base64.StdEncoding.DecodeString(data)
			}
			name, ok := u.User[key].(string)
			if !ok {
				return nil, nil
			}
			if !filepath.IsAbs(name) {
				name = filepath.Join(filepath.Dir(path), name)
			}
			return durable.ReadBounded(name, maxKubeconfig)
		}
		cert, certErr := part("client-certificate")
		key, keyErr := part("client-key")
		if cert == nil && certErr == nil {
			continue
		}
		if err := errors.Join(certErr, keyErr); err != nil {
			return nil, nil, fmt.Errorf("read the certificate in %s: %w", path, err)
		}
		return cert, key, nil
	}
	return nil, nil, fmt.Errorf("%s has no user with a certificate: name other credentials under candidate.control_plane.api", path)
}
