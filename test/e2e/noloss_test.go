//go:build e2e

package e2e

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"net"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/dynamic"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/hosts"
)

// checkNoLoss fails if a write is lost, or if the history does not say that none is.
func (c *cluster) checkNoLoss(missing []write) {
	c.t.Helper()
	if len(missing) > 0 {
		c.t.Errorf("%d acknowledged writes are lost: %v", len(missing), missing)
	}
	var h api.History
	ok(c.t, c.nodes[3].ask(stepContext(c.t), &h, "history"))
	if notes := strings.Join(h.Changes[0].Notes, "; "); !strings.Contains(notes, "no acknowledged write is lost") {
		c.t.Errorf("the history says: %s", notes)
	}
}

// silentClient opens a connection to the API that sends nothing more, not even a keep-alive. The function that it
// returns waits until the connection is reset, which only a new master can do.
func (c *cluster) silentClient(from place) (awaitReset func()) {
	t := c.t
	raw, err := from.DialContext(stepContext(t), "tcp", fmt.Sprintf("%s:%d", hosts.VIP, hosts.APIPort))
	ok(t, err)
	t.Cleanup(func() { raw.Close() })
	ok(t, raw.(*net.TCPConn).SetKeepAlive(false))
	conn := tls.Client(raw, &tls.Config{InsecureSkipVerify: true})
	fmt.Fprint(conn, "GET /livez HTTP/1.1\r\nHost: kubernetes\r\n\r\n")
	resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
	ok(t, err)
	io.Copy(io.Discard, resp.Body)
	return func() {
		t.Helper()
		conn.SetReadDeadline(time.Now().Add(time.Minute))
		if _, err := conn.Read(make([]byte, 1)); !errors.Is(err, syscall.ECONNRESET) {
			t.Errorf("the connection from %v was not reset: %v", raw.LocalAddr(), err)
		}
	}
}

// waitClientsTold waits until the standbys know the connections that are open now. The master tells them after each
// renewal of its lease, and has done so when it renews once more.
func (c *cluster) waitClientsTold(master *node) {
	c.t.Helper()
	renewals, left := 0, math.Inf(1)
	ok(c.t, hosts.Until(within(c.t, time.Minute), "two renewals of the lease", func(ctx context.Context) error {
		s, err := master.status(ctx)
		if err != nil {
			return err
		}
		if s.Master == nil || s.Master.LeaseRemaining == nil {
			return fmt.Errorf("status says of the master: %+v", s.Master)
		}
		if *s.Master.LeaseRemaining > left {
			renewals++
		}
		left = *s.Master.LeaseRemaining
		if renewals < 2 {
			return fmt.Errorf("%d were seen", renewals)
		}
		return nil
	}))
}

// noLossRounds loses the master under writes, of which half come from the master itself: it is cut off, and with
// SLOW=1 or NEMESIS=N every other time its power is cut.
func noLossRounds(t *testing.T, c *cluster, n int) {
	n4, acknowledged := c.nodes[3], 0
	for i := 0; i < n && !t.Failed(); i++ {
		c.waitSteady(2 * time.Minute)
		c.waitProtected(2)
		s, err := n4.status(stepContext(t))
		ok(t, err)
		m := c.node(s.Master.Node)
		local := c.client(m, 0)
		_, err = local.Create(stepContext(t), configMap(fmt.Sprint("before", s.Term)), metav1.CreateOptions{})
		ok(t, err)
		var ws writers
		for k, from := range []*node{n4, m, n4, m} {
			ws = append(ws, c.startWriter(from, fmt.Sprintf("kept%d-%d-%d", s.Term, i, k)))
		}
		if inner := c.innerClient(m); inner != nil {
			ws = append(ws, c.startWriterWith(fmt.Sprintf("inner%d-%d", s.Term, i), 20*time.Millisecond, creator(inner)))
		}
		ws[len(ws)-1].waitFor(t, 10, time.Minute)
		c.waitProtected(2)
		patient := make(chan error, 1)
		if i%2 == 0 {
			ok(t, m.LinkDown(stepContext(t)))
			ctx := within(t, 2*time.Minute)
			go func() {
				_, err := local.Create(ctx, configMap(fmt.Sprint("after", s.Term)), metav1.CreateOptions{})
				patient <- err
			}()
		} else {
			c.powerOff(m)
		}
		ws[1:].end() // the old master answers no more; one client goes on with the new one
		next := c.waitMasterSeenBy(2*time.Minute, n4, s.Term+1)
		if m.On() {
			ok(t, m.LinkUp(stepContext(t)))
			// A patient client on the old master hears of its end, and does not have to find out by its pings.
			if err := <-patient; err == nil || strings.Contains(err.Error(), "client connection lost") {
				t.Errorf("a write on the master that is cut off: %v", err)
			}
			m.waitOpen(t)
		}
		c.checkNoLoss(ws.check(c, n4))
		if acknowledged += ws.count(); !m.On() {
			ok(t, m.Boot(stepContext(t)))
		}
		c.waitReady(2*time.Minute, next, s.Term+1)
	}
	if !t.Failed() {
		t.Logf("the master was cut off %d times and lost its power %d times, under %d acknowledged writes", (n+1)/2, n/2, acknowledged)
	}
}

// innerClient returns a client on a master at the address that k3s gives its scheduler; nil = the master has no k3s.
func (c *cluster) innerClient(master *node) dynamic.ResourceInterface {
	kubeconfig, err := master.ReadFile(stepContext(c.t), hosts.K3sDir+"/server/cred/scheduler.kubeconfig")
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	ok(c.t, err)
	config := c.restConfig(hosts.VIP, master, 2*time.Second)
	config.Host = string(regexp.MustCompile(`https://[\d.:]+`).Find(kubeconfig))
	client, err := dynamic.NewForConfig(config)
	ok(c.t, err)
	return client.Resource(configMaps).Namespace("default")
}

// waitOpen waits until a host has no rule that holds packets.
func (n *node) waitOpen(t *testing.T) {
	t.Helper()
	n.waitPrints(t, "nft list tables | grep -q relevo_gate || echo open", "open")
}

// startPatientWriter starts a client that waits a minute for an answer.
func (c *cluster) startPatientWriter() *writer {
	prefix := fmt.Sprint("patient", time.Now().UnixNano()) // tests that share a cluster must not reuse names
	return c.startWriterWith(prefix, 50*time.Millisecond, creator(c.client(c.nodes[3], time.Minute)))
}

// goesOn waits until so many standbys confirm the writes of w, and checks that none of its requests has failed.
func (c *cluster) goesOn(w *writer, after string, standbys int) {
	t := c.t
	t.Helper()
	c.waitProtected(standbys)
	w.waitFor(t, 10, time.Minute)
	w.mu.Lock()
	defer w.mu.Unlock()
	if t.Logf("%s: %v without a write", after, w.gap.Round(time.Millisecond)); w.errs > 0 {
		t.Fatalf("%s: %d requests have failed: %v", after, w.errs, w.last)
	}
	w.gap = 0
}

// synchronousTest does to the synchronous copy what must fail no request, and then cuts the master off.
func synchronousTest(t *testing.T, c *cluster) {
	m, n4 := c.nodes[0], c.nodes[3]
	w := c.startPatientWriter()
	c.goesOn(w, "at first", 2)

	m.must(t, "nft flush ruleset")
	n4.waitPrints(t, "relevo status", "was flushed")
	m.waitPrints(t, "nft list tables", "relevo_gate")
	c.goesOn(w, "the firewall is flushed", 2)

	// The last standby that confirms is cut off from the master.
	c.waitSteady(2 * time.Minute)
	s, err := n4.status(stepContext(t))
	ok(t, err)
	standbys := slices.Clone(c.nodes[1:3])
	if standbys[1].Name == s.Quorum.Leader { // the master has to reach the arbiter
		slices.Reverse(standbys)
	}
	standbys[0].setSynchronous(t, false)
	c.goesOn(w, "a standby leaves", 1)
	ok(t, c.lab.Cut(stepContext(t), m.Host, standbys[1].Host))
	n4.waitPrints(t, "relevo status", "writes are not protected")
	c.goesOn(w, "the last one is cut off", 0)
	n4.waitPrints(t, "relevo explain", "the last writes may be lost") // The other's setting is consent to that.
	ok(t, c.lab.Heal(stepContext(t)))
	standbys[0].setSynchronous(t, true)
	c.goesOn(w, "both are back", 2)
	w.end()
	c.waitReady(time.Minute, m.Name, c.term)

	c.bootsAtOnce(m)
	noLossRounds(t, c, rounds(4))
}

// bootsAtOnce has the master come back within its lease. Its card may lack the last writes, so a standby takes over.
func (c *cluster) bootsAtOnce(m *node) {
	t := c.t
	c.waitSteady(2 * time.Minute)
	c.waitProtected(2)
	c.powerOff(m)
	pretendReboot(t, m)
	ok(t, m.PowerOn(stepContext(t)))
	c.waitReady(2*time.Minute, "", c.term+1)
	c.checkNoLoss(nil)
	out, _ := m.Script(stepContext(t), "journalctl -u relevo | grep -c 'went down and may have lost'")
	t.Logf("%s was refused its lease %s times; on a busy machine it boots too late for that", m.Name, strings.TrimSpace(out))
}

// roundsOfCluster limits the rounds on one cluster. Each round adds objects, which every later one has to load and list.
const roundsOfCluster = 50

// TestNoLoss holds the promise of the synchronous copy for each kind of control plane.
func TestNoLoss(t *testing.T) {
	t.Parallel()
	kinds := map[string]options{"etcd": {etcd: true}, "k3s": {k3s: k3sVersion}, "kubeadm": {kubeadm: true}}
	if os.Getenv("NEMESIS") != "" { // Otherwise TestOutages/Synchronous plays the same rounds.
		kinds["units"] = options{}
	}
	for name, o := range kinds {
		o.extra = "max_failovers: 100\n"
		for left := rounds(4); left > 0; left -= roundsOfCluster {
			t.Run(name, func(t *testing.T) {
				t.Parallel()
				noLossRounds(t, newCluster(t, o), min(left, roundsOfCluster))
			})
		}
	}
}
