// Package endpointtest is a cluster as `kubeadm init` makes it without controlPlaneEndpoint, for tests: its files in
// a directory, and on loopback an API server that has its ConfigMaps and nothing else.
package endpointtest

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"log"
	"maps"
	"math/big"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"relevo.dev/relevo/test/ports"
)

// Cluster is a cluster with one master.
type Cluster struct {
	Dir string     // kubeadm's directory
	VIP netip.Addr // nobody has it before HoldVIP
	// Refuse makes the API server refuse a request; nil = none.
	Refuse func(method, path string) bool

	t       *testing.T
	port    uint16
	server  *http.Server
	mu      sync.Mutex
	objects map[string]map[string]any // by path
}

// The objects that name the endpoint.
const (
	Settings    = "/api/v1/namespaces/kube-system/configmaps/kubeadm-config"
	ProxyConfig = "/api/v1/namespaces/kube-system/configmaps/kube-proxy"
	ClusterInfo = "/api/v1/namespaces/kube-public/configmaps/cluster-info"
	ProxyPods   = "/apis/apps/v1/namespaces/kube-system/daemonsets/kube-proxy"
)

const masterAddress = "127.0.0.2" // the master's address

const (
	kubeconfig = `apiVersion: v1
clusters:
- cluster:
    certificate-authority-data: %s
    server: %s
  name: kubernetes
contexts:
- context:
    cluster: kubernetes
    user: x
  name: x@kubernetes
current-context: x@kubernetes
kind: Config
users:
- name: x
  user: {client-certificate: pki/ca.crt, client-key: pki/ca.key}
`
	manifest = `apiVersion: v1
kind: Pod
spec:
  containers:
  - name: kube-apiserver
    image: registry.k8s.io/kube-apiserver:v1.34.3
    command: [kube-apiserver, --advertise-address=` + masterAddress + `, --secure-port=%d]
`
)

// New makes a cluster whose API server runs until the test ends.
func New(t *testing.T) *Cluster {
	t.Helper()
	c := &Cluster{Dir: t.TempDir(), VIP: netip.MustParseAddr("127.0.0.1"), t: t} // also called localhost
	l := c.listen()
	for _, d := range []string{"pki", "manifests"} {
		c.must(os.Mkdir(filepath.Join(c.Dir, d), 0o755))
	}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	c.must(err)
	ca := &x509.Certificate{Subject: pkix.Name{CommonName: "kubernetes"}, IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign}
	c.writeCertificate("ca", ca, ca, key)
	c.writeCertificate("apiserver", &x509.Certificate{Subject: pkix.Name{CommonName: "kube-apiserver"}, DNSNames: []string{"kubernetes", "n1"}, IPAddresses: []net.IP{net.ParseIP(masterAddress)}}, ca, key)
	c.Write("manifests/kube-apiserver.yaml", fmt.Sprintf(manifest, c.port))
	conf := fmt.Sprintf(kubeconfig, base64.StdEncoding.EncodeToString([]byte(c.Read("pki/ca.crt"))), c.Own())
	c.Write("admin.conf", conf)
	c.Write("super-admin.conf", conf)
	c.objects = map[string]map[string]any{
		Settings:    configMap("ClusterConfiguration", "apiServer: {}\nclusterName: kubernetes\ncontrollerManager: {}\nkind: ClusterConfiguration\n"),
		ProxyConfig: configMap("kubeconfig.conf", conf),
		ClusterInfo: configMap("kubeconfig", "clusters:\n- cluster:\n    server: "+c.Own()+"\n  name: \"\"\ncontexts: null\n"),
		ProxyPods:   {"spec": map[string]any{}},
	}
	for _, list := range []string{"/api/v1/configmaps", "/apis/apps/v1/daemonsets", "/apis/apps/v1/deployments"} {
		c.objects[list] = map[string]any{"items": []any{}}
	}
	c.signClusterInfo()
	quiet := log.New(io.Discard, "", 0) // failed handshakes are expected: clients probe for names
	c.server = &http.Server{ErrorLog: quiet, Handler: http.HandlerFunc(c.serveHTTP), TLSConfig: &tls.Config{
		GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) { // the real API server watches the files
			pair, err := tls.LoadX509KeyPair(filepath.Join(c.Dir, "pki/apiserver.crt"), filepath.Join(c.Dir, "pki/apiserver.key"))
			return &pair, err
		}}}
	t.Cleanup(func() { c.server.Close() })
	go c.server.ServeTLS(l, "", "")
	return c
}

// listen opens the API server's port at the master's address. It takes a port that is free at the virtual IP as well.
func (c *Cluster) listen() net.Listener {
	c.t.Helper()
	c.port = uint16(ports.Must(c.t))
	l, err := net.Listen("tcp", fmt.Sprintf("%s:%d", masterAddress, c.port))
	c.must(err)
	return l
}

// HoldVIP makes the API answer at the virtual IP, as relevo's agent does.
func (c *Cluster) HoldVIP() {
	c.t.Helper()
	l, err := net.Listen("tcp", netip.AddrPortFrom(c.VIP, c.port).String())
	c.must(err)
	go c.server.ServeTLS(l, "", "")
}

// Own returns the URL of the API server at the master's own address, as a kubeconfig has it.
func (c *Cluster) Own() string { return fmt.Sprintf("https://%s:%d", masterAddress, c.port) }

// AtVIP returns the URL of the API server at the virtual IP.
func (c *Cluster) AtVIP() string { return fmt.Sprintf("https://%s:%d", c.VIP, c.port) }

// Read returns a file of kubeadm's directory.
func (c *Cluster) Read(name string) string {
	c.t.Helper()
	text, err := os.ReadFile(filepath.Join(c.Dir, name))
	c.must(err)
	return string(text)
}

// Write writes a file of kubeadm's directory.
func (c *Cluster) Write(name, text string) {
	c.t.Helper()
	c.must(os.WriteFile(filepath.Join(c.Dir, name), []byte(text), 0o600))
}

// Object returns an object as JSON, without its version; "" = there is none.
func (c *Cluster) Object(path string) string {
	c.mu.Lock()
	defer c.mu.Unlock()
	o, ok := c.objects[path]
	if !ok {
		return ""
	}
	shown := map[string]any{}
	maps.Copy(shown, o)
	if m, ok := o["metadata"].(map[string]any); ok && len(m) == 1 {
		delete(shown, "metadata")
	}
	text, err := json.Marshal(shown)
	c.must(err)
	return string(text)
}

// SetEndpoint gives the cluster a controlPlaneEndpoint with the port of the API server.
func (c *Cluster) SetEndpoint(host string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.objects[Settings] = configMap("ClusterConfiguration", fmt.Sprintf("controlPlaneEndpoint: %s:%d\nkind: ClusterConfiguration\n", host, c.port))
}

// AddToList adds an object with a text in it to a list. The object itself cannot be read.
func (c *Cluster) AddToList(list, namespace, name, text string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	item := map[string]any{"metadata": map[string]any{"namespace": namespace, "name": name}, "data": map[string]any{"text": text}}
	c.objects[list]["items"] = append(c.objects[list]["items"].([]any), item)
}

// Delete removes an object.
func (c *Cluster) Delete(path string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.objects, path)
}

func (c *Cluster) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

// writeCertificate signs template with ca, and writes it to pki/NAME.crt with its key. All certificates share one key.
func (c *Cluster) writeCertificate(name string, template, ca *x509.Certificate, key *ecdsa.PrivateKey) {
	c.t.Helper()
	template.SerialNumber = big.NewInt(time.Now().UnixNano())
	template.NotAfter = time.Now().Add(24 * time.Hour)
	der, err := x509.CreateCertificate(rand.Reader, template, ca, key.Public(), key)
	c.must(err)
	c.Write("pki/"+name+".crt", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})))
	der, err = x509.MarshalECPrivateKey(key)
	c.must(err)
	c.Write("pki/"+name+".key", string(pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: der})))
}

func configMap(key, text string) map[string]any {
	return map[string]any{"metadata": map[string]any{"resourceVersion": "1"}, "data": map[string]any{key: text}}
}

// signClusterInfo updates the signature in the ConfigMap cluster-info, as the controller manager does.
func (c *Cluster) signClusterInfo() {
	if data, ok := c.objects[ClusterInfo]["data"].(map[string]any); ok {
		data["jws-kubeconfig-abcdef"] = fmt.Sprintf("%x", sha256.Sum256([]byte(data["kubeconfig"].(string))))
	}
}

// serveHTTP answers a request for one of the objects. PATCH applies a merge patch first; any other method only reads.
func (c *Cluster) serveHTTP(w http.ResponseWriter, r *http.Request) {
	c.mu.Lock()
	defer c.mu.Unlock()
	o, ok := c.objects[r.URL.Path]
	fail := func(code int, message string) {
		w.WriteHeader(code)
		_ = json.NewEncoder(w).Encode(map[string]any{"message": message})
	}
	switch {
	case c.Refuse != nil && c.Refuse(r.Method, r.URL.Path):
		fail(http.StatusForbidden, "the test refuses it")
		return
	case !ok:
		fail(http.StatusNotFound, "not found")
		return
	case r.Method == http.MethodPatch:
		var patch map[string]any
		if err := json.NewDecoder(r.Body).Decode(&patch); err != nil {
			fail(http.StatusBadRequest, err.Error())
			return
		}
		merge(o, patch)
		c.signClusterInfo()
	}
	_ = json.NewEncoder(w).Encode(o)
}

// merge applies a JSON merge patch to object. It also removes a nested object that becomes empty.
func merge(object, patch map[string]any) {
	for key, value := range patch {
		inner, isMap := value.(map[string]any)
		switch {
		case value == nil:
			delete(object, key)
		case !isMap:
			object[key] = value
		default:
			into, ok := object[key].(map[string]any)
			if !ok {
				into = map[string]any{}
				object[key] = into
			}
			merge(into, inner)
			if len(into) == 0 {
				delete(object, key)
			}
		}
	}
}
