package switchover

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/cluster/rpc"
	"relevo.dev/relevo/agent/controlplane"
	"relevo.dev/relevo/agent/failover/drain"
	"relevo.dev/relevo/agent/failover/readiness"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/replica"
	"relevo.dev/relevo/health"
)

// The master's calls to the standby that is to take over.
const (
	PathTarget  = "/v1/switchover/target"  // would a promotion work?
	PathPrepare = "/v1/switchover/prepare" // read ahead what it needs
)

// Target is the standby's part in a switchover: it checks whether a promotion would work here.
type Target struct {
	cluster   *cluster.Directory
	node      string
	host      *host.Host // nil = this host is no candidate
	monitor   *health.Monitor
	readiness *readiness.Checker
}

// NewTarget makes a Target.
func NewTarget(c *cluster.Directory, h *host.Host, m *health.Monitor, r *readiness.Checker) *Target {
	return &Target{
		cluster:   c,
		node:      c.Config.Node,
		host:      h,
		monitor:   m,
		readiness: r,
	}
}

// Register mounts the calls with which the master checks and prepares this standby.
func (t *Target) Register(mux *rpc.Mux) {
	rpc.Handle(mux, drain.PathProve, rpc.AmongServers, t.handleProve)
	rpc.Handle(mux, PathTarget, rpc.AmongServers, t.handleChecks)
	rpc.Handle(mux, PathPrepare, rpc.AmongServers, t.handlePrepare)
}

// handleProve compares this standby's replica with the datastore of the master, which asks.
func (t *Target) handleProve(ctx context.Context, from string, in drain.ProveRequest) (replica.Proof, error) {
	if t.host == nil || t.host.Copy == nil {
		return replica.Proof{}, host.ErrNoCopy
	}
	if s := t.awaitTerm(ctx, in.Term); s.Holder != from || s.Term != in.Term || s.Released {
		return replica.Proof{}, fmt.Errorf("%s does not hold term %d", from, in.Term)
	}
	return t.host.Copy.Prove(ctx, in.After, in.UpTo)
}

// awaitTerm returns the agreed state once that has reached term, or after one lease at most. An agent that has just
// started may not know the term yet: an idle arbiter sends its log up to half a lease apart.
func (t *Target) awaitTerm(ctx context.Context, term uint64) quorum.State {
	ctx, cancel := context.WithTimeout(ctx, t.cluster.Config.LeaseTTL)
	defer cancel()
	for {
		changed := t.cluster.Changed()
		s := t.cluster.Quorum.State()
		if s.Term >= term {
			return s
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return s
		}
	}
}

// checkMayFollow returns an error unless this host is a candidate and master holds term.
func (t *Target) checkMayFollow(ctx context.Context, master string, term uint64) error {
	if t.host == nil {
		return fmt.Errorf("%s is no candidate", t.node)
	}
	if s := t.awaitTerm(ctx, term); s.Holder != master || s.Term != term {
		return fmt.Errorf("%s does not hold term %d", master, term)
	}
	return nil
}

// prepareRequest announces that the master of a term is about to stop.
type prepareRequest struct {
	Term uint64 `json:"term"`
}

// handlePrepare has this standby prepare its promotion while the calling master still serves, which shortens the outage.
func (t *Target) handlePrepare(ctx context.Context, from string, in prepareRequest) (cluster.Empty, error) {
	err := t.checkMayFollow(ctx, from, in.Term)
	if err == nil {
		t.readiness.Prepare(ctx, "switchover from "+from)
	}
	return cluster.Empty{}, err
}

// targetRequest holds what the standby has to match.
type targetRequest struct {
	Term     uint64 `json:"term"`
	Version  string `json:"version"`            // of the master's relevo
	Identity string `json:"identity,omitempty"` // digest of its identity
	Hardware string `json:"hardware,omitempty"` // address of the interface with the virtual IP
	// Cards has all of the master's hardware addresses in the LAN: with cable and Wi-Fi in one network both answer.
	Cards []string `json:"cards,omitempty"`
}

// handleChecks checks for the master, which asks, whether a promotion would work here.
func (t *Target) handleChecks(ctx context.Context, from string, in targetRequest) ([]api.Finding, error) {
	if err := t.checkMayFollow(ctx, from, in.Term); err != nil {
		return nil, err
	}
	var findings []api.Finding
	add := func(c api.Finding) { findings = append(findings, c) }
	pos := t.host.Follower.Position()
	if in.Identity != "" {
		var err error
		if pos.IdentityDigest != in.Identity {
			err = fmt.Errorf("certificates, keys or tokens here are not those of %s", from)
		}
		add(api.Checked("identity", err, "the same files as on "+from,
			"wait some seconds after a change; if it stays, `relevo status` tells why they are not copied"))
	}
	if in.Version != t.cluster.Version {
		what := fmt.Sprintf("relevo %s here, %s on %s", t.cluster.Version, in.Version, from)
		add(api.Finding{Check: "version", Result: api.FindingWarning, What: what, Do: "upgrade the older one"})
	} else {
		add(api.Checked("version", nil, "relevo "+in.Version+" on both", ""))
	}
	if t.host.Inspector != nil {
		add(t.programsCheck(from))
	}
	add(api.Checked("units", t.host.ControlPlane.Check(ctx), "systemd knows every unit of the control plane", "install them as on "+from))
	add(api.Checked("space", t.host.Data.CheckSpace(ctx), "there is room for the replica beside the old datastore", "make room"))
	add(api.Checked("certificates", t.host.Data.CheckCertificates(time.Now()), "those of the control plane are valid by this host's clock",
		"set the clock (timedatectl), or renew the certificates on "+from))
	add(healthCheck(t.monitor.Conditions()))
	for _, o := range t.readiness.BlockedAPIPort() {
		add(api.Finding{Check: "firewall", Result: api.FindingWrong, What: o.What, Do: o.Do})
	}
	if v := t.host.Address; v != nil {
		add(addressCheck(ctx, v, from, append(in.Cards, in.Hardware)))
	}
	if t.host.Inhibitors != nil {
		add(inhibitorsCheck(ctx, t.host.Inhibitors))
	}
	return findings, nil
}

// programsCheck compares the versions of what would run here (k3s, or kine and the API server) with those on
// the master.
func (t *Target) programsCheck(from string) api.Finding {
	own, node, theirs := t.readiness.Programs()
	if node != from || len(own.Programs) == 0 {
		what := "what " + from + " runs is not known here yet"
		return api.Finding{Check: "programs", Result: api.FindingUnknown, What: what, Do: "try again in a minute"}
	}
	finding := api.Finding{Check: "programs", Result: api.FindingOK, What: own.DescribeVersions(from, theirs)}
	for _, skew := range controlplane.Skew(own, theirs) { // its text names the versions, too
		if skew.Blocks {
			return api.Finding{Check: "programs", Result: api.FindingWrong, What: skew.What, Do: skew.Do}
		}
		if finding.Result == api.FindingOK {
			finding = api.Finding{Check: "programs", Result: api.FindingWarning, What: skew.What, Do: skew.Do}
		}
	}
	return finding
}

// healthCheck refuses a host whose health would not let it stay the master, and warns of any other condition.
func healthCheck(conditions []health.Condition) api.Finding {
	if bad := health.Weigh(conditions).NotReady; len(bad) > 0 {
		return api.Finding{Check: "health", Result: api.FindingWrong, What: bad[0].Message, Do: bad[0].Advice}
	}
	for _, c := range conditions {
		if c.Status == health.Yes {
			return api.Finding{Check: "health", Result: api.FindingWarning, What: c.Message, Do: c.Advice}
		}
	}
	return api.Finding{Check: "health", Result: api.FindingOK, What: "nothing is wrong with the host"}
}

// checkVIP names the check of the virtual IP.
const checkVIP = "virtual IP"

const adviseDuplicateAddress = "find that device; is the address inside the DHCP range?"

// addressCheck warns unless the master answers for the virtual IP. from is its name, and cards are its hardware
// addresses. An empty string among them means that they are unknown, and then any answer is accepted.
func addressCheck(ctx context.Context, address host.Address, from string, cards []string) api.Finding {
	owner, err := address.Owner(ctx)
	switch {
	case err != nil:
		return api.Finding{Check: checkVIP, Result: api.FindingWrong, What: err.Error()}
	case owner == nil:
		return api.Finding{Check: checkVIP, Result: api.FindingWarning, What: "no host answers for it, not even " + from}
	case !slices.Contains(cards, "") && !slices.Contains(cards, owner.String()):
		what := fmt.Sprintf("%v answers for it, which is not %s: a duplicate address", owner, from)
		return api.Finding{Check: checkVIP, Result: api.FindingWarning, What: what, Do: adviseDuplicateAddress}
	}
	return api.Finding{Check: checkVIP, Result: api.FindingOK, What: "only " + from + " answers for it"}
}

// inhibitorsCheck warns if a program holds a systemd inhibitor lock on this host, as an upgrade of packages does.
// The switchover should wait until that work is done.
func inhibitorsCheck(ctx context.Context, listInhibitors func(ctx context.Context) ([]string, error)) api.Finding {
	inhibitors, err := listInhibitors(ctx)
	switch {
	case err != nil:
		return api.Finding{Check: "inhibitors", Result: api.FindingUnknown, What: err.Error()}
	case len(inhibitors) > 0:
		const advice = "wait until it is done; `systemd-inhibit --list` shows it"
		return api.Finding{Check: "inhibitors", Result: api.FindingWarning, What: strings.Join(inhibitors, "; "), Do: advice}
	}
	return api.Finding{Check: "inhibitors", Result: api.FindingOK, What: "nothing is under way that must not be interrupted"}
}
