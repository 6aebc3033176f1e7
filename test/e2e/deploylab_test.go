//go:build e2e

package e2e

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os/exec"
	"path"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/hosts"
)

// bareCluster has four boards with relevo's package and no Kubernetes, and a server with a release of k3s.
type bareCluster struct {
	*cluster
	version  string            // that is stable
	deployed string            // that was stable at first
	good     map[string][]byte // the release
	token    string
	settings string // more lines of configuration, which found gives to the members
	n4Works  bool   // deployWithProvisioner makes n4 a worker; else it gets no k3s

	hasMembers bool // found uses the token of `init`; else all hosts are servers

	mu     sync.Mutex
	files  map[string][]byte // what the server gives out
	breaks int               // the next so many transfers of the program break after a megabyte
	sent   map[string]int    // bytes of files, by the address that asked
}

var releaseServer = "http://" + hosts.SwitchIP + ":8000"

// newBareCluster installs the package. The boards in cgroupOff have the memory cgroup off, as a new card has.
func newBareCluster(t *testing.T, o hosts.Options, cgroupOff ...string) *bareCluster {
	return newBareClusterOf(t, debFile(t, version), o, cgroupOff...)
}

// newBareClusterOf is newBareCluster with any package.
func newBareClusterOf(t *testing.T, deb string, o hosts.Options, cgroupOff ...string) *bareCluster {
	o.K3s = true
	c := &bareCluster{cluster: &cluster{t: t, lab: hosts.NewLab(t, o)}}
	c.bootBare(t, deb, cgroupOff...)
	c.serveRelease(t)
	c.startAudit(hosts.K3sUnit)
	return c
}

// bootBare boots the four hosts, and installs the package unless that is "".
func (c *bareCluster) bootBare(t *testing.T, deb string, cgroupOff ...string) {
	c.sent = map[string]int{}
	hs, err := c.lab.AddHosts(t.Context(), "n1", "n2", "n3", "n4")
	ok(t, err)
	ok(t, c.lab.Boot(t.Context()))
	c.good, c.version, err = c.lab.K3sRelease(within(t, 5*time.Minute), hosts.RealK3s(), k3sVersion)
	ok(t, err)
	c.deployed = c.version
	c.serve(c.good, 0)
	g, ctx := errgroup.WithContext(within(t, 6*time.Minute))
	for _, h := range hs {
		n := &node{h}
		c.nodes = append(c.nodes, n)
		g.Go(func() error {
			err := h.BarePi(ctx, !slices.Contains(cgroupOff, h.Name))
			if err == nil && deb != "" {
				err = c.installDeb(ctx, n, deb)
			}
			return errors.Join(err,
				h.WriteFile(ctx, "/etc/environment", fmt.Appendf(nil, "INSTALL_K3S_ARTIFACT_URL=%s/download\nINSTALL_K3S_CHANNEL_URL=%[1]s/channels\n", releaseServer), 0o644))
		})
	}
	ok(t, g.Wait())
}

// serveRelease runs the server with the release of k3s until t ends.
func (c *bareCluster) serveRelease(t *testing.T) {
	var l net.Listener
	ok(t, c.lab.Do(func() (err error) {
		l, err = net.Listen("tcp", strings.TrimPrefix(releaseServer, "http://"))
		return err
	}))
	server := &http.Server{Handler: c}
	go server.Serve(l)
	t.Cleanup(func() { server.Close() })
}

func (c *bareCluster) serve(files map[string][]byte, breaks int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.files, c.breaks = files, breaks
}

// ServeHTTP answers as k3s's channel server and its forge do: each with a redirection.
func (c *bareCluster) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	name := path.Base(r.URL.Path)
	c.mu.Lock()
	file, breaks := c.files[name], name == "k3s" && c.breaks > 0 && path.Dir(r.URL.Path) == "/blobs"
	if breaks {
		c.breaks--
	}
	c.mu.Unlock()
	switch dir := path.Dir(r.URL.Path); {
	case r.URL.Path == "/channels/stable":
		http.Redirect(w, r, "/tag/"+strings.ReplaceAll(c.version, "+", "%2B"), http.StatusFound)
	case dir == "/download/"+c.version && file != nil:
		http.Redirect(w, r, "/blobs/"+name, http.StatusFound)
	case dir == "/blobs":
		ip, _, _ := net.SplitHostPort(r.RemoteAddr)
		http.ServeContent(&countingWriter{ResponseWriter: w, c: c, ip: ip, breaks: breaks}, r, name, time.Time{}, bytes.NewReader(file))
	default:
		http.NotFound(w, r)
	}
}

type countingWriter struct {
	http.ResponseWriter
	c      *bareCluster
	ip     string
	breaks bool
	n      int
}

func (w *countingWriter) Write(p []byte) (int, error) {
	if w.n += len(p); w.breaks && w.n > 1<<20 {
		panic(http.ErrAbortHandler)
	}
	w.c.mu.Lock()
	w.c.sent[w.ip] += len(p)
	w.c.mu.Unlock()
	return w.ResponseWriter.Write(p)
}

// found lets n1 found the cluster, and others join it.
func (c *bareCluster) found(t *testing.T, others ...*node) {
	said := c.nodes[0].must(t, "relevo init --yes")
	m := joinLine.FindStringSubmatch(said)
	if m == nil || !strings.Contains(said, "sudo relevo deploy k3s") {
		t.Fatalf("init does not tell the next steps:\n%s", said)
	}
	c.token = m[1]
	if !c.hasMembers {
		c.token = c.newToken(c.nodes[0], "--uses 8", asServer)
	}
	for _, n := range others {
		n.must(t, "relevo join "+c.token)
	}
	if c.settings == "" {
		return
	}
	members := append([]*node{c.nodes[0]}, others...)
	for _, n := range members {
		n.must(t, "sed -i /^lease_ttl:/d /etc/relevo/relevo.yaml; echo '"+c.settings+"' >>/etc/relevo/relevo.yaml; systemctl restart relevo")
	}
	c.waitMembers(len(members), members...)
}

// k3sSettings gives a board settings for its server, as people write them before they install k3s.
func (n *node) k3sSettings(t *testing.T, lines string) {
	n.must(t, "mkdir -p /etc/rancher/k3s; printf '"+strings.ReplaceAll(lines, "\n", `\n`)+"' >>/etc/rancher/k3s/config.yaml")
}

// says runs `relevo ARGS`, and returns all that it prints and its exit code.
func (n *node) says(t *testing.T, args string) (string, int) {
	t.Helper()
	out, err := n.Script(within(t, 15*time.Minute), "relevo "+args+" 2>&1")
	t.Logf("%s$ relevo %s\n%s", n.Name, args, out)
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		return out, exit.ExitCode()
	}
	ok(t, err)
	return out, 0
}

// changesNothing repeats a command as a playbook does, and checks that it succeeds and reports no change.
func (n *node) changesNothing(t *testing.T, args string) {
	t.Helper()
	n.types(t, args+" --yes -o json", 0, `{ "changed": false`)
}

// types checks the exit code of the command, and that it prints some texts.
func (n *node) types(t *testing.T, args string, code int, texts ...string) string {
	t.Helper()
	out, got := n.says(t, args)
	words := strings.Join(strings.Fields(out), " ")
	if i := slices.IndexFunc(texts, func(text string) bool { return !strings.Contains(words, text) }); i >= 0 || got != code {
		t.Fatalf("it ends with %d; want %d, and %q", got, code, texts)
	}
	return out
}

// job asks the agent of a board for the newest job.
func (n *node) job(ctx context.Context) (*api.Job, error) {
	client, err := n.agent()
	if err != nil {
		return nil, err
	}
	defer client.Close()
	v, err := client.Job(ctx)
	if err == nil && v.Job == nil {
		err = errors.New("there is no job")
	}
	return v.Job, err
}

// waitJob waits for the end of the newest job.
func (n *node) waitJob(t *testing.T) (j *api.Job) {
	t.Helper()
	ok(t, hosts.Until(within(t, 15*time.Minute), "the end of the job", func(ctx context.Context) (err error) {
		if j, err = n.job(ctx); err == nil && j.State == api.JobRunning {
			err = fmt.Errorf("it runs: %+v", j.Steps)
		}
		return err
	}))
	return j
}

// changedFiles lists with their times the files that a deployment writes.
const changedFiles = "find /usr/local/bin /etc/rancher /etc/relevo/relevo.yaml /etc/systemd/system/k3s* /boot/firmware /var/lib/relevo/deploy.json -type f -printf '%p %T@\n' 2>/dev/null | sort; " +
	"systemctl show -P MainPID relevo k3s k3s-agent"
