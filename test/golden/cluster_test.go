package golden

import (
	"bytes"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/test/demo/standin"
	"relevo.dev/relevo/test/ports"
)

// cluster runs three agents of test/demo on loopback, each in its own process. n1 founds the
// cluster. The questions go to n3. It is never promoted, so its configuration can have a virtual IP
// that no host ever takes.
type cluster struct {
	t     *testing.T
	dir   string
	hosts []*host
}

type host struct {
	name, dir         string
	gossip, peer, api int // ports
	cmd               *exec.Cmd
}

// newCluster configures and starts the hosts.
func newCluster(t *testing.T) *cluster {
	t.Helper()
	dir, err := os.MkdirTemp("", "rg") // short, for the paths of sockets
	must(t, err)
	c := &cluster{t: t, dir: dir}
	t.Cleanup(func() {
		for _, h := range c.hosts {
			h.kill()
			if log, err := os.ReadFile(filepath.Join(h.dir, "log")); err == nil && t.Failed() {
				t.Logf("the log of %s ends with\n%s", h.name, log[max(0, len(log)-4000):])
			}
		}
		os.RemoveAll(dir)
	})
	c.build()
	for _, name := range []string{"n1", "n2", "n3"} {
		h := &host{name: name, dir: filepath.Join(dir, name), gossip: ports.Must(t), peer: ports.Must(t), api: ports.Must(t)}
		c.hosts = append(c.hosts, h)
		c.writeTrust(h)
	}
	for _, h := range c.hosts {
		c.configure(h)
		c.start(h)
	}
	return c
}

// allAddons replaces test/demo/addons.go, so that the agents answer as those of a release do.
const allAddons = `package main
import "relevo.dev/relevo/agent/addons"
var included = addons.Components(addons.Overrides{})
`

// build builds relevo and the demo with `go run`, which caches the linked program, unlike `go
// build`. Its -exec flag copies the program instead of running it.
func (c *cluster) build() {
	c.t.Helper()
	c.write("addons.go", allAddons)
	c.write("overlay.json", fmt.Sprintf(`{"Replace": {"test/demo/addons.go": %q}}`, filepath.Join(c.dir, "addons.go")))
	for _, p := range []string{"./cmd/relevo", "./test/demo"} {
		cmd := exec.Command("go", "run", "-overlay", filepath.Join(c.dir, "overlay.json"), "-exec", "cp", p, filepath.Join(c.dir, filepath.Base(p)))
		cmd.Dir = "../.."
		if out, err := cmd.CombinedOutput(); err != nil {
			c.t.Fatalf("build %s: %v\n%s", p, err, out)
		}
	}
}

// writeTrust writes a host's certificates and keys for the other members and for clients of its
// API.
func (c *cluster) writeTrust(h *host) {
	c.t.Helper()
	pki, key := filepath.Join(h.dir, "pki"), filepath.Join(h.dir, "gossip.key")
	for _, sub := range []string{"data", "pki-kubernetes", "services.d"} {
		must(c.t, os.MkdirAll(filepath.Join(h.dir, sub), 0o700))
	}
	if h == c.hosts[0] {
		_, err := peer.Init(pki, key, "home", h.name)
		must(c.t, err)
		c.writeAPICertificate()
		c.write("n1/data/bootstrap", "")
		// An empty datastore, like that of a new control plane, which the agent adopts.
		db, err := standin.Open(c.t.Context(), filepath.Join(h.dir, "state.db"))
		must(c.t, errors.Join(err, db.Close()))
	} else {
		first := c.hosts[0].dir
		text, err := peer.Invite(filepath.Join(first, "pki"), filepath.Join(first, "gossip.key"), h.name, peer.Server)
		must(c.t, err)
		_, err = peer.Accept(text, pki, key)
		must(c.t, err)
	}
	for _, f := range []string{"api.crt", "api.key"} {
		must(c.t, os.Link(filepath.Join(c.dir, f), filepath.Join(h.dir, "pki-kubernetes", f)))
	}
}

// writeAPICertificate writes the certificate and the token of the API. Package httptest has a
// certificate for 127.0.0.1.
func (c *cluster) writeAPICertificate() {
	c.t.Helper()
	s := httptest.NewTLSServer(nil)
	defer s.Close()
	pair := s.TLS.Certificates[0]
	key, err := x509.MarshalPKCS8PrivateKey(pair.PrivateKey)
	must(c.t, err)
	c.write("api.crt", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: pair.Certificate[0]})))
	c.write("api.key", string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})))
	c.write("token", "secret\n")
}

func (c *cluster) configure(h *host) {
	c.t.Helper()
	text := fmt.Sprintf(`cluster: home
node: %[1]s
data_dir: %[2]s/data
interface: none # nothing is asked of a real network
advertise: 127.0.0.1
lease_ttl: 3s
gossip: {port: %[3]d, key_file: %[2]s/gossip.key}
peer: {port: %[4]d, pki_dir: %[2]s/pki}
join: ["127.0.0.1:%[5]d"]
mdns: {backend: "off"}
http: {listen: ""}
services: {dir: %[2]s/services.d}
socket: %[2]s/s
candidate:
  never: %[6]t
  control_plane:
    kind: units
    units: [standin.service]
    datastore: {kind: kine, path: %[2]s/state.db}
    api: {url: "https://127.0.0.1:%[7]d", ca_file: %[8]s/api.crt, token_file: %[8]s/token, start_timeout: 30s}
  replica: {synchronous: false} # holding the API's answers needs root
`, h.name, h.dir, h.gossip, h.peer, c.hosts[0].gossip, h.name == "n3", h.api, c.dir)
	if h.name == "n3" {
		text += "  vip: {address: 192.0.2.100/24, port: 6443}\n"
		c.write("n3/services.d/shop.yaml", "name: Shop\ntype: _http._tcp\nport: 80\ndescription: The shop of the house\ntxt: {path: /shop}\ncloudy: true\n")
	}
	c.write(h.name+"/relevo.yaml", text)
}

func (c *cluster) write(name, text string) {
	c.t.Helper()
	must(c.t, os.WriteFile(filepath.Join(c.dir, name), []byte(text), 0o600))
}

func (c *cluster) start(h *host) {
	c.t.Helper()
	log, err := os.Create(filepath.Join(h.dir, "log"))
	must(c.t, err)
	defer log.Close()
	h.cmd = exec.Command(filepath.Join(c.dir, "demo"), "agent", h.dir)
	h.cmd.Stdout, h.cmd.Stderr = log, log
	must(c.t, h.cmd.Start())
}

// kill kills a host's agent. Its control plane dies with it.
func (h *host) kill() {
	if h.cmd != nil {
		h.cmd.Process.Signal(syscall.SIGKILL)
		h.cmd.Wait()
		h.cmd = nil
	}
}

// relevo runs a command line on n3.
func (c *cluster) relevo(args ...string) ([]byte, error) {
	cmd := exec.CommandContext(c.t.Context(), filepath.Join(c.dir, "relevo"), append([]string{"--socket", filepath.Join(c.dir, "n3", "s")}, args...)...)
	var said bytes.Buffer
	cmd.Stderr = &said
	out, err := cmd.Output()
	if exit := (*exec.ExitError)(nil); errors.As(err, &exit) && exit.ExitCode() == 3 { // it answered, and there are problems
		err = nil
	}
	if err != nil {
		err = fmt.Errorf("relevo %v: %w: %s", args, err, said.Bytes())
	}
	return out, err
}

// ask runs a command line with -o json, and returns the answer.
func (c *cluster) ask(args ...string) (answer any, err error) {
	out, err := c.relevo(append(args, "-o", "json")...)
	if err == nil {
		err = json.Unmarshal(out, &answer)
	}
	return answer, err
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
