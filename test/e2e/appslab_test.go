//go:build e2e

package e2e

import (
	"bufio"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"k8s.io/client-go/rest"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/hosts"
)

// The node ports of the catalogue, at the virtual IP.
const (
	giteaAddress     = hosts.VIP + ":30081"
	syncthingAddress = hosts.VIP + ":30082"
	mosquittoAddress = hosts.VIP + ":31883"
)

// newAppsCluster is a cluster of kubeadm in which the pods of applications run on all candidates. It has the images
// of Gitea, Syncthing and Mosquitto, and hosts.Busybox. It has no cluster DNS.
func newAppsCluster(t *testing.T, o options) *cluster {
	t.Helper()
	o.kubeadm, o.apps = true, true
	c := newCluster(t, o)
	for _, n := range c.nodes[:o.candidates()] {
		ok(t, hosts.Until(within(t, time.Minute), "kube-proxy on "+n.Name, func(ctx context.Context) error {
			_, err := n.Run(ctx, "curl", "-fsS", "http://127.0.0.1:10256/healthz")
			return err
		}))
	}
	for _, n := range c.nodes {
		c.installPackage(n, "relevo-apps")
	}
	return c
}

// installPackage installs one of the packages of data.
func (c *cluster) installPackage(n *node, name string) {
	c.t.Helper()
	ok(c.t, c.installDeb(stepContext(c.t), n, filepath.Join(filepath.Dir(debFile(c.t, version)), name+"_"+version+"_all.deb")))
}

// The application of docs/apps-own.md.
const (
	notesURL  = "http://" + hosts.VIP + ":30090/"
	notesData = "/var/lib/relevo-apps/notes/data"
)

// putNotes writes that directory under a name.
func (n *node) putNotes(t *testing.T, name string) {
	t.Helper()
	page, err := os.ReadFile("../../docs/apps-own.md")
	ok(t, err)
	for _, m := range regexp.MustCompile("(?s)`/etc/relevo/apps/notes/(\\w+.yaml)`:\n\n```yml\n(.*?)```").FindAllSubmatch(page, -1) {
		ok(t, n.WriteFile(stepContext(t), "/etc/relevo/apps/"+name+"/"+string(m[1]), m[2], 0o644))
	}
}

// writeNote adds a page that has its own name as its text.
func (n *node) writeNote(t *testing.T, name string) {
	t.Helper()
	n.must(t, fmt.Sprintf("echo %s >%s/www/%[1]s", name, notesData))
}

// reads checks a page of the notes.
func (u visitor) reads(t *testing.T, page, want string) {
	t.Helper()
	if got, err := u.request(t.Context(), http.MethodGet, notesURL+page, ""); got != want+"\n" {
		t.Fatalf("the page %q is %q (%v), want %q", page, got, err, want)
	}
}

// installs installs an application, and returns the names and passwords that are shown.
func (n *node) installs(t *testing.T, args string) (logins []string) {
	t.Helper()
	// A kubelet that starts, as after a switchover, reports for some seconds that it is not ready.
	out := n.repeat(t, "app install -y "+args, refusals{"its kubelet is not ready"})
	if !strings.Contains(out, "runs on") {
		t.Fatal("it does not run")
	}
	_, shown, _ := strings.Cut(out, "shown only once")
	shown, _, _ = strings.Cut(shown, "\n\n")
	for _, m := range regexp.MustCompile(`(?m): (\S+)$`).FindAllStringSubmatch(shown, -1) {
		logins = append(logins, m[1])
	}
	return logins
}

// app asks the agent how an application is.
func (n *node) app(ctx context.Context, name string) (api.App, error) {
	client, err := n.agent()
	if err != nil {
		return api.App{}, err
	}
	defer client.Close()
	v, err := client.Apps(ctx)
	if i := slices.IndexFunc(v.Apps, func(a api.App) bool { return a.Name == name }); i >= 0 && v.Unknown == "" {
		return v.Apps[i], nil
	}
	return api.App{}, cmp.Or(err, fmt.Errorf("%s does not know of %s: %s", n.Name, name, v.Unknown))
}

// waitApp waits until an application has a state on a board.
func (n *node) waitApp(t *testing.T, name string, state api.AppState, board string) api.App {
	t.Helper()
	return n.waitAppIs(t, name, fmt.Sprintf("%s on %s", state, board), func(a api.App) bool { return a.State == state && a.Board == board })
}

func (n *node) waitAppIs(t *testing.T, name, what string, is func(api.App) bool) (a api.App) {
	t.Helper()
	ok(t, hosts.Until(within(t, 7*time.Minute), name+": "+what, func(ctx context.Context) (err error) {
		if a, err = n.app(ctx, name); err == nil && !is(a) {
			err = fmt.Errorf("it is %s on %s: %s, work %+v, failed %+v, %q", a.State, a.Board, a.Why, a.Work, a.Failed, a.Warnings)
		}
		return err
	}))
	return a
}

// kubeDo calls the API as an administrator with kubectl would.
func (c *cluster) kubeDo(t *testing.T, method, path, body string) string {
	t.Helper()
	client, err := rest.HTTPClientFor(c.restConfig(hosts.VIP, c.lab.Host("n4"), time.Minute))
	ok(t, err)
	r, err := http.NewRequestWithContext(t.Context(), method, fmt.Sprintf("https://%s:%d%s", hosts.VIP, hosts.APIPort, path), strings.NewReader(body))
	ok(t, err)
	r.Header.Set("Content-Type", "application/json")
	if method == http.MethodPatch {
		r.Header.Set("Content-Type", "application/merge-patch+json")
	}
	answer, err := client.Do(r)
	ok(t, err)
	defer answer.Body.Close()
	text, err := io.ReadAll(answer.Body)
	if err != nil || answer.StatusCode/100 != 2 {
		t.Fatalf("%s %s: %s %v", method, path, text, err)
	}
	return string(text)
}

// errLoginRefused means that an application answered, and did not let a visitor in.
var errLoginRefused = errors.New("the login was refused")

// visitor uses applications at the virtual IP. Each call tries once, for ten seconds at most.
type visitor struct {
	from           place
	user, password string         // "" = anonymous
	roots          *x509.CertPool // for MQTT
}

// visitor returns somebody on the LAN, outside of the cluster.
func (c *cluster) visitor(user, password string) visitor {
	return visitor{from: c.lab, user: user, password: password}
}

// sensor returns a visitor who trusts the CA that a host prints.
func (c *cluster) sensor(t *testing.T, asked *node, user, password string) visitor {
	return visitor{c.lab, user, password, asked.applicationsCA(t)}
}

func (n *node) applicationsCA(t *testing.T) *x509.CertPool {
	t.Helper()
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM([]byte(n.must(t, "relevo app ca"))) {
		t.Fatal("`relevo app ca` prints no certificate")
	}
	return roots
}

// request sends a body of JSON, or none, and returns that of the answer.
func (u visitor) request(ctx context.Context, method, url, body string) (string, error) {
	r, err := http.NewRequestWithContext(ctx, method, url, strings.NewReader(body))
	if err != nil {
		return "", err
	}
	r.Header.Set("Content-Type", "application/json")
	if u.user != "" {
		r.SetBasicAuth(u.user, u.password)
	}
	client := http.Client{Timeout: 10 * time.Second, Transport: &http.Transport{DialContext: u.from.DialContext, DisableKeepAlives: true}}
	answer, err := client.Do(r)
	if err != nil {
		return "", err
	}
	defer answer.Body.Close()
	text, err := io.ReadAll(answer.Body)
	switch code := answer.StatusCode; {
	case err != nil:
		return "", err
	case code == http.StatusUnauthorized || code == http.StatusForbidden:
		return "", fmt.Errorf("%s %s: %w: %.200s", method, url, errLoginRefused, text)
	case code/100 != 2:
		return "", fmt.Errorf("%s %s: %s: %.200s", method, url, answer.Status, text)
	}
	return string(text), nil
}

// giteaCreate makes a repository with one commit.
func (u visitor) giteaCreate(ctx context.Context, name string) error {
	_, err := u.request(ctx, http.MethodPost, "http://"+giteaAddress+"/api/v1/user/repos", fmt.Sprintf(`{"name": %q, "auto_init": true, "readme": "Default"}`, name))
	return err
}

// giteaRepositories returns the names of the visitor's first 50 repositories.
func (u visitor) giteaRepositories(ctx context.Context) (names []string, err error) {
	text, err := u.request(ctx, http.MethodGet, "http://"+giteaAddress+"/api/v1/user/repos?limit=50", "")
	if err != nil {
		return nil, err
	}
	var list []struct{ Name string }
	err = json.Unmarshal([]byte(text), &list)
	for _, r := range list {
		names = append(names, r.Name)
	}
	return names, err
}

// syncthingID logs in and returns the ID of the device. It comes from a key in the data, so new data has another.
func (u visitor) syncthingID(ctx context.Context) (string, error) {
	var meta struct{ DeviceID string }
	// The REST API wants a token besides the login. The page's own script does not.
	script, err := u.request(ctx, http.MethodGet, "http://"+syncthingAddress+"/meta.js", "")
	if err != nil {
		return "", err
	}
	_, object, _ := strings.Cut(script, "=")
	err = json.NewDecoder(strings.NewReader(object)).Decode(&meta)
	return meta.DeviceID, err
}

// The first bytes of the packets of MQTT 3.1.1.
const (
	mqttConnect      = 0x10
	mqttConnAck      = 0x20
	mqttRetainedQoS0 = 0x31
	mqttRetainedQoS1 = 0x33
	mqttPubAck       = 0x40
	mqttSubscribe    = 0x82
	mqttSubAck       = 0x90
)

// mqttPublish publishes a retained message, and waits until the broker has acknowledged it.
func (u visitor) mqttPublish(ctx context.Context, topic, message string) error {
	m, err := u.mqttLogin(ctx)
	if err != nil {
		return err
	}
	defer m.Close()
	_, err = m.exchange(mqttRetainedQoS1, mqttText(topic)+"\x00\x01"+message, mqttPubAck)
	return err
}

// mqttRetained returns the retained message of a topic. If there is none, it waits until its time is over.
func (u visitor) mqttRetained(ctx context.Context, topic string) (string, error) {
	m, err := u.mqttLogin(ctx)
	if err != nil {
		return "", err
	}
	defer m.Close()
	if _, err := m.exchange(mqttSubscribe, "\x00\x01"+mqttText(topic)+"\x00", mqttSubAck); err != nil {
		return "", err
	}
	body, err := m.receive(mqttRetainedQoS0)
	if err != nil {
		return "", fmt.Errorf("no retained message in %s: %w", topic, err)
	}
	return strings.TrimPrefix(body, mqttText(topic)), nil
}

type mqttConn struct {
	net.Conn
	in *bufio.Reader
}

func (u visitor) mqttLogin(ctx context.Context) (mqttConn, error) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	conn, err := u.from.DialContext(ctx, "tcp", mosquittoAddress)
	if err != nil {
		return mqttConn{}, err
	}
	conn = tls.Client(conn, &tls.Config{RootCAs: u.roots, ServerName: hosts.VIP})
	deadline, _ := ctx.Deadline()
	conn.SetDeadline(deadline)
	flags, login := "\x02", "" // a clean session
	if u.user != "" {
		flags, login = "\xc2", mqttText(u.user)+mqttText(u.password)
	}
	m := mqttConn{conn, bufio.NewReader(conn)}
	answer, err := m.exchange(mqttConnect, mqttText("MQTT")+"\x04"+flags+"\x00\x3c"+mqttText("")+login, mqttConnAck)
	if err == nil && answer != "\x00\x00" {
		err = fmt.Errorf("%w: CONNACK %x", errLoginRefused, answer)
	}
	if err != nil {
		conn.Close()
	}
	return m, err
}

// exchange sends a packet and returns the body of the answer.
func (m mqttConn) exchange(kind byte, body string, want byte) (string, error) {
	if _, err := m.Write(append(binary.AppendUvarint([]byte{kind}, uint64(len(body))), body...)); err != nil {
		return "", err
	}
	return m.receive(want)
}

func (m mqttConn) receive(want byte) (string, error) {
	kind, err := m.in.ReadByte()
	if err != nil {
		return "", err
	}
	if kind != want {
		return "", fmt.Errorf("the broker sent a packet %#x instead of %#x", kind, want)
	}
	size, err := binary.ReadUvarint(m.in)
	if err != nil {
		return "", err
	}
	body := make([]byte, size)
	_, err = io.ReadFull(m.in, body)
	return string(body), err
}

func mqttText(s string) string { return string(binary.BigEndian.AppendUint16(nil, uint16(len(s)))) + s }
