package setup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/membership"
	"relevo.dev/relevo/agent/util/durable"
	"relevo.dev/relevo/agent/util/yamledit"
)

// A name belongs to a key and to a vote, and the certificate has it. So a host that is renamed
// first joins under the new name, with a new key, and then leaves under the old one. All other
// state stays, above all the copy of the datastore.

const (
	renameTTL  = 5 * time.Minute // lifetime of the token
	renameWait = time.Minute     // until the agent is a member again
)

// Rename renames a host. Tests replace the parts of the host.
type Rename struct {
	Agent   Agent
	host    localHost
	Address []string
	// Objection returns why an add-on needs this host to keep its name. It may be nil.
	Objection func() error
}

// NewRename returns a Rename with the parts of this host.
func NewRename() Rename { return Rename{host: newLocalHost()} }

// Repeated reports whether this host has the name already, and says so.
func (r Rename) Repeated(out io.Writer, at Paths, name string) bool {
	p, err := at.resolve()
	if err != nil { // Run reports it
		return false
	}
	if id, err := peer.Load(p.PKI); err != nil || id.Node() != name || p.existing == nil || p.existing.Node != name {
		return false
	}
	fmt.Fprintf(out, "This host is called %s already. Nothing was changed.\n"+
		"If an earlier `relevo rename` was interrupted, run `sudo systemctl start relevo`. "+
		"If `relevo members` still shows the old name then, remove it with `relevo remove`.\n", name)
	return true
}

// Run gives this host the name, unless [Rename.Repeated] finds that it has it.
func (r Rename) Run(ctx context.Context, out io.Writer, at Paths, name string) error {
	p, err := at.resolve()
	if err != nil {
		return err
	}
	if err := peer.ValidNode(name); err != nil {
		return err
	}
	id, err := peer.Load(p.PKI)
	if err != nil {
		return fmt.Errorf("this host is not a member, so it has no name to change: %w; if an earlier `relevo rename` was interrupted, %s", err, joinAs(name))
	}
	if p.existing == nil {
		return fmt.Errorf("nothing was changed: the configuration %s is missing: write it again, with `cluster: %s` and `node: %s`", p.Config, id.Cluster(), id.Node())
	}
	was := id.Node()
	if was == name {
		// An earlier run was interrupted after it had written the new keys.
		return r.finish(ctx, out, p, p.existing.Node, name)
	}
	if err := p.checkConfig(id.Cluster(), was); err != nil {
		return err
	}
	if _, err := readRenamed(p, was, name); err != nil { // fail before anything is changed
		return err
	}
	if err := r.host.checkNotMaster(ctx, p); err != nil {
		return err
	}
	if r.Objection != nil {
		if err := r.Objection(); err != nil {
			return fmt.Errorf("nothing was changed, since %w", err)
		}
	}
	if id.Rank() < peer.Server {
		return fmt.Errorf("nothing was changed, since only a server can let a new name in: type `sudo relevo leave`, %s", joinAs(name))
	}
	if _, err := r.Agent.order(ctx, api.Order{Verb: api.VerbLeave, DryRun: true}); err != nil {
		if m, _ := peer.Earlier(p.PKI, p.Gossip); len(m.Key) > 0 {
			if left, _ := membership.Left(p.Data, m); left {
				return fmt.Errorf("this host has left the cluster as %s: %s", was, joinAs(name))
			}
		}
		return fmt.Errorf("nothing was changed: %w", err)
	}
	addrs, err := r.memberAddresses(ctx, p, was)
	if err != nil {
		return err
	}
	why := was + " is renamed to " + name
	done, err := r.Agent.order(ctx, api.Order{Verb: api.VerbTokenCreate, Why: why, Token: &api.TokenSpec{TTL: renameTTL.Seconds(), Uses: 1, Node: name, Server: true}})
	if err != nil {
		return fmt.Errorf("nothing was changed: %w", err)
	}
	t, err := peer.ParseToken(done.Token)
	if err != nil {
		return fmt.Errorf("nothing was changed: this host's agent returned an invalid token: %w; run `sudo systemctl restart relevo`, then try again", err)
	}
	in, err := peer.Join(ctx, peer.JoinConfig{Token: t, Node: name, Addresses: addrs, Dir: p.PKI, Gossip: p.Gossip, Leave: true})
	if err != nil {
		_, rerr := r.Agent.order(ctx, api.Order{Verb: api.VerbTokenRevoke, To: t.ID(), Why: name + " could not join"})
		return errors.Join(fmt.Errorf("nothing was changed on this host: %w", err), rerr)
	}
	if _, err := r.Agent.order(ctx, api.Order{Verb: api.VerbLeave, Why: why, RenamedTo: name}); err != nil {
		return fmt.Errorf("this host is still called %s, and the other members now also know the name %s: remove that with `relevo remove %[2]s`, then try again: %w", was, name, err)
	}
	if err := r.host.stop(ctx); err != nil {
		return fmt.Errorf("stop the agent of this host: %w; stop it with `sudo systemctl stop relevo`, then run the same command again", err)
	}
	if err := r.host.checkNotMaster(ctx, p); err != nil { // it may have become the master since the first check
		return errors.Join(err, r.host.start(ctx))
	}
	earlier, _ := peer.Earlier(p.PKI, p.Gossip)
	folders, err := p.setAside(earlier, func(name string) bool { return name == cluster.QuorumDir }, false)
	if err != nil {
		return fmt.Errorf("move the keys of %s aside: %w; nothing is lost: they are in %s and %s", was, err, p.PKI, strings.Join(folders, " and "))
	}
	if _, err := in.Install(p.PKI, p.Gossip); err != nil {
		return fmt.Errorf("%w; the keys of %s are in %s; to join again, %s", err, was, strings.Join(folders, " and "), joinAs(name))
	}
	fmt.Fprintf(out, "The keys and the vote of %s were moved to %s, which only root can read. Delete them when you no longer need them.\n", was, strings.Join(folders, " and "))
	return r.finish(ctx, out, p, was, name)
}

// joinAs returns the advice for a host that has lost its old name and does not have the new one
// yet.
func joinAs(name string) string {
	return fmt.Sprintf("write `node: %[1]s` into its configuration, run `relevo token create --node %[1]s` on a server, and `sudo relevo join --leave-old TOKEN` here", name)
}

// finish writes the new name into the configuration, starts the agent, and removes the old name
// from the cluster.
func (r Rename) finish(ctx context.Context, out io.Writer, p *target, was, name string) error {
	text, err := readRenamed(p, was, name)
	if err != nil {
		return err
	}
	if err := durable.Edit(p.Config, func([]byte) ([]byte, error) { return text, nil }); err != nil {
		return fmt.Errorf("write the new name into the configuration: %w; run the same command again", err)
	}
	fmt.Fprintf(out, "The new name was written into %s.\n", p.Config)
	if err := r.host.start(ctx); err != nil {
		return fmt.Errorf("this host is called %s now, but its agent does not start: %w; `journalctl -u relevo -n 50` shows why", name, err)
	}
	ctx, cancel := context.WithTimeout(ctx, renameWait)
	defer cancel()
	t := time.NewTicker(time.Second)
	defer t.Stop()
	for {
		_, err := r.Agent.order(ctx, api.Order{Verb: api.VerbRemove, To: was, Why: "it was renamed to " + name})
		if err == nil || r.oldNameGone(ctx, was, name) {
			break
		}
		select {
		case <-t.C:
		case <-ctx.Done():
			return fmt.Errorf("this host is called %s now, but the cluster also still has the old name: remove it with `relevo remove %s`: %w", name, was, err)
		}
	}
	fmt.Fprintf(out, "This host is called %s now, and the name %s was removed from the cluster.\n\nNext: `relevo status`\n", name, was)
	return nil
}

// oldNameGone reports whether the cluster has only the new name of the host. An earlier run,
// which was interrupted, has removed the old one then.
func (r Rename) oldNameGone(ctx context.Context, was, name string) bool {
	v, err := r.Agent.Members(ctx)
	has := func(node string) bool {
		return slices.ContainsFunc(v.Members, func(m api.Member) bool { return m.Node == node })
	}
	return err == nil && has(name) && !has(was)
}

// memberAddresses returns the peer addresses of the other members that are alive, voters first.
func (r Rename) memberAddresses(ctx context.Context, p *target, own string) (addrs []string, err error) {
	if len(r.Address) > 0 {
		return withPort(r.Address, p.existing.Peer.Port), nil
	}
	v, err := r.Agent.Members(ctx)
	if err != nil {
		return nil, err
	}
	for _, voter := range []bool{true, false} {
		for _, m := range v.Members {
			host, _, err := net.SplitHostPort(m.Address)
			if err == nil && m.Node != own && m.Status == "alive" && m.Voter == voter {
				addrs = append(addrs, net.JoinHostPort(host, strconv.Itoa(p.existing.Peer.Port)))
			}
		}
	}
	if len(addrs) == 0 {
		return nil, errors.New("nothing was changed: this host needs another member that is alive, to join under the new name: `relevo members` lists them")
	}
	return addrs, nil
}

// readRenamed returns the configuration file with the new name of this host.
func readRenamed(p *target, was, name string) ([]byte, error) {
	text, err := os.ReadFile(p.Config)
	if err != nil {
		return nil, fmt.Errorf("read the configuration: %w", err)
	}
	text, err = renamed(text, was, name, p.existing.Candidate != nil)
	if err != nil {
		return nil, fmt.Errorf("nothing was changed: relevo cannot write the new name into %s: %w; correct that line, and try again", p.Config, err)
	}
	if _, err := config.ParseEdited(text, p.Config, "node"); err != nil {
		return nil, fmt.Errorf("nothing was changed, since the configuration cannot take the new name: %w", err)
	}
	return text, nil
}

// renamed changes `node:` in the text of a configuration. On a candidate it also adds
// kubernetes.node if that is missing: its default is the name of the host, but the name in
// Kubernetes does not change.
func renamed(text []byte, was, name string, candidate bool) ([]byte, error) {
	text, err := yamledit.Merge(config.Editable(text), "node: "+config.Scalar(name))
	if err != nil {
		return nil, err
	}
	if !candidate || yamledit.Has(text, "kubernetes", "node") {
		return text, nil
	}
	return yamledit.Merge(text, "# The name of this host in Kubernetes, if it is another one.\nkubernetes:\n  node: "+config.Scalar(was))
}
