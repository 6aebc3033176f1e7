//go:build e2e

package e2e

import (
	"context"
	"fmt"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/hosts"
)

// typeLine runs a shell line on a pseudo-terminal, like a person at the host, and returns the
// output.
func (n *node) typeLine(ctx context.Context, line string) (string, error) {
	cmd, release, err := n.Command(ctx, "script", "-qec", "bash --norc", "/dev/null")
	if err != nil {
		return "", err
	}
	defer release()
	cmd.Stdin = strings.NewReader(line + "; exit $?\n")
	out, err := cmd.CombinedOutput()
	if err != nil {
		return string(out), fmt.Errorf("%s: %s: %w: %s", n.Name, line, err, out)
	}
	return string(out), nil
}

var joinLine = regexp.MustCompile(`relevo join ([0-9A-Z-]{53})`)

// TestJoin sets up a cluster from bare hosts with the commands of the README. The hosts find each
// other by mDNS. It also checks which tokens are refused.
func TestJoin(t *testing.T) {
	t.Parallel()
	deb := debFile(t, version)
	lab := hosts.NewLab(t, hosts.Options{})
	hs, err := lab.AddHosts(t.Context(), "n1", "n2", "n3", "n4")
	ok(t, err)
	c := &cluster{t: t, lab: lab}
	for _, h := range hs {
		c.nodes = append(c.nodes, &node{h})
	}
	ok(t, lab.Boot(within(t, 2*time.Minute)))
	ctx := within(t, 3*time.Minute)
	g, gctx := errgroup.WithContext(ctx)
	for _, n := range c.nodes {
		g.Go(func() error { return c.installDeb(gctx, n, deb) })
	}
	ok(t, g.Wait())
	begin := time.Now()
	c.initOnTwoHosts()
	n1, n4 := c.nodes[0], c.nodes[3]
	t.Logf("two inits at once: %.1f s", time.Since(begin).Seconds())
	const createToken = "relevo token create --uses 2"
	typed := func(ctx context.Context) (string, error) { return n1.typeLine(ctx, createToken) }
	token := tokenIn(t, repeatWhileRefused(t, createToken, typed, whileAgentStarts, whileArbiterChanges))
	for _, n := range c.nodes[1:3] {
		out, err := n.typeLine(ctx, "relevo join --leave-old "+strings.ToLower(token))
		ok(t, err)
		t.Logf("%s:\n%s", n.Name, out)
	}
	for _, n := range c.nodes[:3] {
		ok(t, hosts.Until(ctx, "three voters", func(ctx context.Context) error {
			s, err := n.status(ctx)
			if err == nil && (s.Quorum.Voters != 3 || s.Quorum.Online != 3) {
				err = fmt.Errorf("%s: %d of %d voters are online", n.Name, s.Quorum.Online, s.Quorum.Voters)
			}
			return err
		}))
	}
	t.Logf("from the first command to three voters: %.1f s", time.Since(begin).Seconds())

	refused := func(want, line string) {
		t.Helper()
		if out, err := n4.typeLine(ctx, line); err == nil || !strings.Contains(strings.Join(strings.Fields(out), " "), want) {
			t.Errorf("%s: %v, want %q: %s", line, err, want, out)
		}
	}
	const state = "systemctl show -P MainPID relevo; find /etc/relevo -type f -printf '%p %T@\n' | grep -v ca.key | sort"
	member := c.nodes[1]
	before := member.must(t, state)
	member.types(t, "join -y "+token, 0, "This host is already")
	member.changesNothing(t, "join "+token)
	if after := member.must(t, state); after != before {
		t.Errorf("a repeated join has changed\n%s\nto\n%s", before, after)
	}
	refused("as often as it may", "relevo join "+token)
	slip := "0" + token[1:]
	if token[0] == '0' {
		slip = "1" + token[1:]
	}
	refused("character 1 of group 1", "relevo join "+slip)
	// Only root may read a member's keys.
	for _, n := range c.nodes[:3] {
		out, err := n.Run(ctx, "find", "/etc/relevo/pki", "/etc/relevo/gossip.key", "/var/lib/relevo/trust.json", "-type", "f", "!", "-perm", "600")
		var exit *exec.ExitError
		if err != nil && exit == nil || strings.TrimSpace(out) != "" {
			t.Errorf("%s: others may read %s (%v)", n.Name, out, err)
		}
	}
	c.run("a host keeps its state in memory", func(t *testing.T) { c.forgetAndRemember(n1, c.nodes[2]) })
	c.run("a second init on the same network", func(t *testing.T) { c.checkSecondInit(n1, n4) })
	c.run("a host that is removed says so, and joins again", func(t *testing.T) { c.removeAndRejoin(n1, c.nodes[2]) })
	c.run("a host that leaves stays away, and joins again", func(t *testing.T) { c.leaveAndRejoin(n1, c.nodes[2]) })
	c.run("another host takes the name of one that is dead", func(t *testing.T) { c.replaceDeadBoard(n1, c.nodes[1], n4) })
}

// initOnTwoHosts runs `relevo init` on two hosts at the same moment. One of them founds a cluster,
// and the other founds nothing and says how to join. If they do not hear of each other in time,
// both found one, and both have to name the same one as the one to keep. c.nodes[0] is a host with
// a cluster afterwards.
func (c *cluster) initOnTwoHosts() {
	c.t.Helper()
	ctx := within(c.t, 2*time.Minute)
	both := c.nodes[:2]
	said, errs := make([]string, 2), make([]error, 2)
	var g errgroup.Group
	for i, n := range both {
		g.Go(func() error {
			said[i], errs[i] = n.typeLine(ctx, "relevo init --cluster home")
			return nil
		})
	}
	g.Wait()
	keep := map[string]int{}
	for i, n := range both {
		c.t.Logf("%s: %v\n%s", n.Name, errs[i], said[i])
		text := strings.Join(strings.Fields(said[i]), " ")
		switch {
		case errs[i] != nil:
			if !strings.Contains(text, "nothing was founded") || !strings.Contains(text, "relevo join TOKEN") || errs[1-i] != nil {
				c.t.Errorf("%s founded nothing, but not because of the other host: %v", n.Name, errs[i])
			}
		case errs[1-i] == nil && !strings.Contains(text, "At the same moment the cluster home"):
			c.t.Errorf("%s does not say that there is another cluster", n.Name)
		case strings.Contains(text, "keep this one"):
			keep["this one"]++
		case strings.Contains(text, "keep the other"):
			keep["the other"]++
		}
	}
	if errs[0] == nil && errs[1] == nil && (keep["this one"] != 1 || keep["the other"] != 1) {
		c.t.Errorf("the two hosts do not agree on which cluster to keep: %v", keep)
	}
	if errs[0] != nil {
		both[0], both[1] = both[1], both[0]
	}
}

// asServer is the shell's word for the flag that admits a server. In earlier releases every host is one. Most tests type
// their commands on the host that no fault hits, so they make all hosts servers. TestRights has members.
const asServer = "$(relevo invite --help | grep -om1 -e --server)"

// inviteServer returns an invitation that makes another host a server.
func (n *node) inviteServer(ctx context.Context, other *node) (string, error) {
	return n.Script(ctx, "relevo invite "+other.Name+" "+asServer)
}

// newToken returns a new token. args are further arguments of `relevo token create`; without any it admits a server.
func (c *cluster) newToken(on *node, args ...string) string {
	c.t.Helper()
	if len(args) == 0 {
		args = []string{asServer}
	}
	firstGuest := refusals{"the first guest waits for"}
	return tokenIn(c.t, on.repeat(c.t, "token create "+strings.Join(args, " "), whileAgentStarts, whileArbiterChanges, whileCAChanges, firstGuest))
}

// tokenIn returns the token that `relevo token create` has printed.
func tokenIn(t *testing.T, out string) string {
	t.Helper()
	m := joinLine.FindStringSubmatch(out)
	if m == nil {
		t.Fatalf("there is no token in %q", out)
	}
	return m[1]
}

// waitRemoved waits until a host's status says that it was removed. systemd has to show by whom,
// and that the agent runs and was not restarted repeatedly.
func (c *cluster) waitRemoved(n *node, by string) {
	c.t.Helper()
	ok(c.t, hosts.Until(within(c.t, time.Minute), n.Name+" to say that it was removed", func(ctx context.Context) error {
		s, err := n.status(ctx)
		if err == nil && s.Removed == nil {
			err = fmt.Errorf("it says %+v", s.Problems)
		}
		return err
	}))
	ctx := within(c.t, 20*time.Second)
	shown, err := n.Run(ctx, "systemctl", "show", "-p", "ActiveState,NRestarts,StatusText", "relevo.service")
	ok(c.t, err)
	c.t.Log(shown)
	for _, want := range []string{"ActiveState=active", "NRestarts=0", "this host was removed from the cluster home by " + by + " on 20", "relevo join TOKEN"} {
		if !strings.Contains(shown, want) {
			c.t.Errorf("systemd shows no %q: %s", want, shown)
		}
	}
}

// waitMembers waits until each of these hosts sees this number of live members.
func (c *cluster) waitMembers(alive int, on ...*node) {
	c.t.Helper()
	for _, n := range on {
		ok(c.t, hosts.Until(within(c.t, time.Minute), fmt.Sprintf("%d members", alive), func(ctx context.Context) error {
			var m api.Members
			if err := n.ask(ctx, &m, "members"); err != nil {
				return err
			}
			got := 0
			for _, x := range m.Members {
				if x.Status == "alive" {
					got++
				}
			}
			if got != alive {
				return fmt.Errorf("%s: %+v", n.Name, m.Members)
			}
			return nil
		}))
	}
}

// checkSecondInit checks that a second cluster on the network is founded only with --another, and
// that both clusters then see each other.
func (c *cluster) checkSecondInit(first, second *node) {
	c.t.Helper()
	ctx := within(c.t, 2*time.Minute)
	_, err := second.typeLine(ctx, "relevo init --yes")
	if err == nil || !strings.Contains(err.Error(), "is on this network already, with n") || !strings.Contains(err.Error(), "nothing was founded") {
		c.t.Errorf("a second init without --another was not refused: %v", err)
	}
	// (An earlier refused join has left its key.)
	if there, err := second.Script(ctx, "ls -d /etc/relevo/relevo.yaml /etc/relevo/gossip.key /etc/relevo/pki/*.crt /var/lib/relevo 2>/dev/null || true"); err != nil || there != "" {
		c.t.Errorf("the refused init left %q (%v)", there, err)
	}
	out, err := second.typeLine(ctx, "relevo init --yes --another --cluster shed --vote-only")
	ok(c.t, err)
	c.t.Log(out)
	for n, other := range map[*node]string{first: "shed", second: "home"} {
		ok(c.t, hosts.Until(ctx, n.Name+" to see the cluster "+other, func(ctx context.Context) error {
			s, err := n.status(ctx)
			if err == nil && (len(s.Neighbours) != 1 || s.Neighbours[0].Cluster != other) {
				err = fmt.Errorf("it sees %+v", s.Neighbours)
			}
			return err
		}))
		var found []api.Finding
		ok(c.t, n.ask(ctx, &found, "doctor"))
		for _, f := range found {
			if f.Check == "other clusters" {
				c.t.Logf("%s: %+v", n.Name, f)
			}
		}
	}
	c.waitMembers(3, first)
	c.waitMembers(1, second)
}

// removeAndRejoin removes a live board, checks that it says so, and lets it join again.
func (c *cluster) removeAndRejoin(on, board *node) {
	c.t.Helper()
	ctx := within(c.t, 2*time.Minute)
	_, err := on.Run(ctx, "relevo", "remove", board.Name, "--force", "--why", "lent")
	ok(c.t, err)
	c.waitRemoved(board, "root@"+on.Name)
	_, err = board.Run(ctx, "systemctl", "restart", "relevo.service") // returns when the agent is ready
	ok(c.t, err)
	c.waitRemoved(board, "root@"+on.Name)
	if journal, err := board.Journal(ctx, "relevo.service"); err != nil || strings.Count(journal, "this host was removed from the cluster home by") != 2 {
		c.t.Errorf("the journal does not have one line about the removal for each of two starts: %v\n%s", err, journal)
	}
	// Its certificates become useless, which must not prevent it from joining.
	c.rotateCA(on)
	_, err = board.typeLine(ctx, "relevo join "+c.newToken(on))
	ok(c.t, err)
	c.waitMembers(3, on, board)
}

// leaveAndRejoin has a board leave, installs relevo there again, checks that the board stays away, and lets
// it join again under its name.
func (c *cluster) leaveAndRejoin(on, board *node) {
	c.t.Helper()
	ctx := within(c.t, 3*time.Minute)
	out, err := board.Run(ctx, "apt-get", "remove", "-y", "-q", "relevo")
	ok(c.t, err)
	c.t.Log(out)
	c.waitMembers(2, on)
	ok(c.t, c.installDeb(ctx, board, debFile(c.t, version)))
	const says = "this host has left the cluster home on 20"
	ok(c.t, hosts.Until(ctx, board.Name+" to say that it has left", func(ctx context.Context) error {
		s, err := board.status(ctx)
		if err == nil && (s.Removed == nil || len(s.Problems) != 1 || !strings.HasPrefix(s.Problems[0].What, says) || !strings.Contains(s.Problems[0].Do, "relevo join TOKEN")) {
			err = fmt.Errorf("it says %+v", s.Problems)
		}
		return err
	}))
	c.waitMembers(2, on)
	_, err = board.typeLine(ctx, "relevo join "+c.newToken(on))
	ok(c.t, err)
	c.waitMembers(3, on, board)
}

// rotateCA changes the CA, and waits until all members have the new one.
func (c *cluster) rotateCA(on *node) {
	c.t.Helper()
	out, err := on.Run(stepContext(c.t), "relevo", "rotate", "ca")
	ok(c.t, err)
	c.t.Log(out)
	c.waitRotated(on, "the CA")
}

// replaceDeadBoard lets a board of another cluster leave that and take the name of a dead one. When
// the dead board comes back, it must not take part.
func (c *cluster) replaceDeadBoard(on, dead, board *node) {
	c.t.Helper()
	ctx := within(c.t, 3*time.Minute)
	ok(c.t, dead.PowerCut(ctx))
	join := "relevo join --leave-old --node " + dead.Name + " "
	_, err := board.typeLine(ctx, join+c.newToken(on))
	if err == nil || !strings.Contains(err.Error(), "called "+dead.Name+" already") {
		c.t.Errorf("a join under the name of another member, without a token to replace it, was not refused: %v", err)
	}
	if s, err := board.status(ctx); err != nil || s.Cluster != "shed" {
		c.t.Errorf("after the refused join the host is no longer in its old cluster: %+v, %v", s, err)
	}
	token := c.newToken(on, "--replace", dead.Name)
	ok(c.t, hosts.Until(ctx, dead.Name+" to be missed", func(ctx context.Context) error {
		out, err := board.typeLine(ctx, join+token)
		if err == nil {
			c.t.Log(out)
			if !strings.Contains(out, "It has left that cluster, shed") {
				c.t.Error("join does not say that the host has left its old cluster")
			}
		}
		return err
	}))
	if left, err := board.Script(ctx, "stat -c '%a %n' /etc/relevo/left-shed-* /var/lib/relevo/left-shed-*; cd /etc/relevo/left-shed-*; ls pki/node.key pki/ca.key gossip.key relevo.yaml; ls -d /var/lib/relevo/left-shed-*/raft"); err != nil || strings.Count(left, "700 /") != 2 {
		c.t.Errorf("the files of the old cluster were not kept aside with mode 700: %s (%v)", left, err)
	}
	c.waitMembers(3, on, board)
	c.rotateCA(on) // the dead board's certificate is invalid from now on
	ok(c.t, dead.Boot(stepContext(c.t)))
	c.waitRemoved(dead, "root@"+on.Name)
	c.waitMembers(3, on, board)
}

// forgetAndRemember puts the state of a voter into memory, which costs it its vote. Then it types the
// manual's lines for a disk of its own while the state still is there, and the board gets the vote back.
func (c *cluster) forgetAndRemember(on, board *node) {
	c.t.Helper()
	ctx := within(c.t, 3*time.Minute)
	voters := func(n int, problem string) {
		c.t.Helper()
		ok(c.t, hosts.Until(ctx, fmt.Sprintf("%d voters", n), func(ctx context.Context) error {
			s, err := on.status(ctx)
			if err == nil && (s.Quorum.Voters != n || problem != "" && !slices.ContainsFunc(s.Problems, func(p api.Problem) bool { return strings.Contains(p.What, problem) })) {
				err = fmt.Errorf("%+v, %+v", s.Quorum, s.Problems)
			}
			return err
		}))
	}
	_, err := board.Script(ctx, `set -e
systemctl stop relevo
cp -a /var/lib/relevo /root/kept
mount -t tmpfs -o mode=700 tmpfs /var/lib/relevo
cp -a /root/kept/. /var/lib/relevo
systemctl start relevo`)
	ok(c.t, err)
	voters(1, board.Name+": /var/lib/relevo lies in memory") // without a master, few voters are no problem of their own
	var found []api.Finding
	ok(c.t, board.ask(ctx, &found, "doctor"))
	if !slices.ContainsFunc(found, func(f api.Finding) bool {
		return f.Check == "state" && f.Result == api.FindingWrong && strings.Contains(f.What, "/var/lib/relevo lies in memory (a tmpfs)")
	}) {
		c.t.Errorf("doctor finds %+v", found)
	}

	disk, err := board.AddDisk(ctx, 64)
	ok(c.t, err)
	board.typeManual(c.t, manualLines(c.t, "install.md", "Vote in spite of an overlay"), "sudo ", "", "/dev/sda1", disk, "/dev/disk/by-label/votes", disk)
	kind, err := board.Run(ctx, "findmnt", "-n", "-o", "FSTYPE", "/var/lib/relevo")
	ok(c.t, err)
	if strings.TrimSpace(kind) != "ext4" {
		c.t.Errorf("/var/lib/relevo lies on %s", kind)
	}
	voters(3, "")
}
