package kubeadm

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/base64"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"relevo.dev/relevo/agent/kube/kubeconfig"
	"relevo.dev/relevo/agent/util/durable"
)

// kubeletDir is where kubeadm puts the settings of the kubelet.
const kubeletDir = "/var/lib/kubelet"

// KubeletSettings lists the files that `kubeadm join` writes for the kubelet, without its credentials.
func KubeletSettings() []string {
	return []string{kubeletDir + "/config.yaml", kubeletDir + "/instance-config.yaml", kubeletDir + "/kubeadm-flags.env"}
}

// AdmitKubelet writes the credentials that `kubeadm join` would get from the API for the kubelet of a new host: the CA,
// a client certificate for the Node called name, and kubelet.conf. masterFiles has the contents of the master's files
// by path. root is "/" except in tests.
func AdmitKubelet(root, name string, masterFiles map[string][]byte) error {
	fail := func(err error) error { return fmt.Errorf("make the credentials of the kubelet: %w", err) }
	caPath := filepath.Join(Dir, "pki/ca.crt")
	keyPath := filepath.Join(Dir, "pki/ca.key")
	ca, err := parseCertificate(caPath, masterFiles[caPath])
	if err != nil {
		return fail(err)
	}
	caKey, err := parseKey(keyPath, masterFiles[keyPath])
	if err != nil {
		return fail(err)
	}
	server := serverIn(masterFiles[filepath.Join(Dir, "admin.conf")])
	if server == "" {
		return fail(errors.New("admin.conf names no server"))
	}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return fail(err)
	}
	user := "system:node:" + name
	cert, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{
		Subject: pkix.Name{CommonName: user, Organization: []string{"system:nodes"}}, NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().AddDate(1, 0, 0),
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}, BasicConstraintsValid: true,
	}, ca, key.Public(), caKey)
	if err != nil {
		return fail(err)
	}
	der, err := x509.MarshalECPrivateKey(key)
	if err != nil {
		return fail(err)
	}
	// The kubelet renews its certificate by moving this link, and refuses to if it is a file.
	const currentLink = kubeletDir + "/pki/kubelet-client-current.pem"
	const pairPath = kubeletDir + "/pki/kubelet-client-restored.pem"
	cluster := kubeconfig.Cluster{Server: server, CAData: base64.StdEncoding.EncodeToString(masterFiles[caPath])}
	conf, err := kubeconfig.Marshal("kubernetes", cluster, user, kubeconfig.User{CertFile: currentLink, KeyFile: currentLink})
	if err != nil {
		return fail(err)
	}
	write := func(path string, text []byte) error {
		path = filepath.Join(root, path)
		return errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), durable.Replace(path, text, 0o600))
	}
	pair := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert})
	pair = append(pair, pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: der})...)
	if err := errors.Join(write(caPath, masterFiles[caPath]), write(pairPath, pair)); err != nil {
		return fail(err)
	}
	link := filepath.Join(root, currentLink)
	if err := os.Remove(link); err != nil && !errors.Is(err, os.ErrNotExist) {
		return fail(err)
	}
	if err := errors.Join(os.Symlink(pairPath, link), durable.Sync(filepath.Dir(link))); err != nil {
		return fail(err)
	}
	// This file comes last, because it counts as the proof that the kubelet has credentials.
	if err := write(filepath.Join(Dir, "kubelet.conf"), conf); err != nil {
		return fail(err)
	}
	return nil
}
