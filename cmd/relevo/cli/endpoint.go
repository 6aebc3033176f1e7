package cli

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"path/filepath"
	"slices"

	"github.com/spf13/cobra"

	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/controlplane/kubeadm"
	"relevo.dev/relevo/agent/controlplane/kubeadm/endpoint"
	"relevo.dev/relevo/agent/setup"
	"relevo.dev/relevo/agent/util/sanitize"
)

// endpointMover moves a kubeadm cluster's API endpoint to the virtual IP and back, after asking the operator.
type endpointMover struct{ setup.Dialogue }

func newKubernetesEndpointCommand(a *App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "endpoint",
		Short: "Show whether a kubeadm cluster uses the virtual IP, and move it there",
		Long: "A cluster that `kubeadm init` made without controlPlaneEndpoint has the master's own address\n" +
			"everywhere, so no standby can take over from it. This command shows what uses the\n" +
			"virtual IP already; `move` changes the rest, and `restore` rolls that back. Run it as root on\n" +
			"the master.",
		Args: cobra.NoArgs,
	}
	path := cmd.PersistentFlags().String("config", config.DefaultPath, "configuration `file`")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		m, err := openEndpoint(cmd.Context(), *path)
		if err != nil {
			return AsRoot(err)
		}
		defer m.Close()
		states, err := m.Look(cmd.Context())
		if err != nil {
			return err
		}
		fmt.Fprint(a.Stdout, endpointReport(a, m, states))
		if m.Obstacle == nil && countPendingSteps(states) > 0 {
			fmt.Fprint(a.Stdout, "\n`sudo relevo kubernetes endpoint move` changes the rest.\n")
		}
		return m.Obstacle
	}
	cmd.AddCommand(newEndpointMoveCommand(a, path), newEndpointRestoreCommand(a, path))
	return cmd
}

func newEndpointMoveCommand(a *App, path *string) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "move",
		Short: "Make the cluster use the virtual IP",
		Long: "Make a kubeadm cluster use the virtual IP. The command shows the steps and asks, and can be\n" +
			"repeated after an interruption. At the end it prints a command for each other node's kubelet.",
		Args: cobra.NoArgs,
	}
	cmd.Flags().BoolP("yes", "y", false, "do not ask")
	replaceName := cmd.Flags().Bool("replace-name", false, "use the virtual IP instead of a DNS name that resolves to another address")
	cmd.RunE = a.Changing(cmd, func(cmd *cobra.Command, _ []string) (Result, error) {
		m, err := openEndpoint(cmd.Context(), *path)
		if err != nil {
			return Result{}, AsRoot(err)
		}
		defer m.Close()
		if *replaceName {
			m.ReplaceName()
		}
		changed, err := endpointMover{a.Dialogue(cmd)}.move(cmd.Context(), a, m)
		return Result{Changed: changed}, err
	})
	return cmd
}

func newEndpointRestoreCommand(a *App, path *string) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "restore",
		Short: "Roll back `move`",
		Long: "Roll back `relevo kubernetes endpoint move`, so that the cluster uses the master's own\n" +
			"address again. The API server's certificate keeps the virtual IP for Nodes that still use\n" +
			"it. Once none does, --certificate removes it.",
		Args: cobra.NoArgs,
	}
	cmd.Flags().BoolP("yes", "y", false, "do not ask")
	certificate := cmd.Flags().Bool("certificate", false, "also remove the virtual IP from the API server's certificate")
	cmd.RunE = a.Changing(cmd, func(cmd *cobra.Command, _ []string) (Result, error) {
		m, err := openEndpoint(cmd.Context(), *path)
		if err != nil {
			return Result{}, AsRoot(err)
		}
		defer m.Close()
		changed, err := endpointMover{a.Dialogue(cmd)}.restore(cmd.Context(), m, *certificate)
		return Result{Changed: changed}, err
	})
	return cmd
}

// openEndpoint loads the configuration at path, and connects to the kubeadm cluster whose master is this host.
func openEndpoint(ctx context.Context, path string) (*endpoint.Move, error) {
	cfg, err := config.LoadForPeople(path)
	if err != nil {
		return nil, err
	}
	vip := kubeadmVIP(cfg)
	if !vip.IsValid() {
		return nil, fmt.Errorf("%s has no control plane of kubeadm with a virtual IP: "+
			"set candidate.control_plane.kind to kubeadm, and candidate.vip", path)
	}
	record := filepath.Join(cfg.DataDir, "kubernetes-endpoint.json")
	return endpoint.Open(ctx, endpoint.Config{Dir: kubeadm.Dir, Record: record, VIP: vip})
}

// kubeadmVIP returns the configured virtual IP if this host is a kubeadm candidate, and otherwise the zero address.
func kubeadmVIP(cfg *config.Config) netip.Addr {
	if cfg == nil || cfg.Candidate == nil || cfg.Candidate.VIP == nil || cfg.Candidate.ControlPlane.Kind != config.KindKubeadm {
		return netip.Addr{}
	}
	return cfg.Candidate.VIP.Address.Addr()
}

// offerEndpoint moves a new master's kubeadm cluster to the virtual IP, if the operator agrees. The agent must run,
// since it assigns that address; otherwise offerEndpoint only prints advice. A failure is printed and not returned,
// since relevo's own cluster exists by then. Only an unanswered question ends the command.
func offerEndpoint(ctx context.Context, a *App, initializer *setup.Init, agentRuns bool) error {
	path := initializer.Config
	if c, err := config.Load(path); err != nil || !kubeadmVIP(c).IsValid() {
		return nil
	}
	migration, err := openEndpoint(ctx, path)
	if errors.Is(err, endpoint.ErrNoMaster) {
		return nil
	}
	var states []endpoint.State
	if err == nil {
		defer migration.Close()
		states, err = migration.Look(ctx)
	}
	switch {
	case err != nil && agentRuns: // printed below
	case err == nil && countPendingSteps(states) == 0:
		return nil // the cluster uses the virtual IP already
	case !agentRuns:
		initializer.Say("  - sudo relevo kubernetes endpoint move, so that Kubernetes uses the virtual IP")
		return nil
	default:
		_, err = endpointMover{initializer.Dialogue}.move(ctx, a, migration)
	}
	if err != nil && !errors.Is(err, setup.ErrNoAnswer) {
		initializer.Say("Kubernetes does not use the virtual IP yet: %s.\n"+
			"Until it does, no standby can take over: `sudo relevo kubernetes endpoint move` goes on.\n", sanitize.Printable(err.Error()))
	}
	return endAtQuestion(err, "no standby can take over until `sudo relevo kubernetes endpoint move` has moved Kubernetes to the virtual IP")
}

// countPendingSteps returns how many steps of the move are not done yet.
func countPendingSteps(states []endpoint.State) (n int) {
	for _, s := range states {
		if !s.Done {
			n++
		}
	}
	return n
}

// endpointReport returns a text with the cluster's endpoint and the state of each step of the move.
func endpointReport(a *App, m *endpoint.Move, states []endpoint.State) string {
	p := a.NewPrinter()
	switch m.Endpoint {
	case m.Target:
		p.Text("The cluster's endpoint is %s, and leads to the virtual IP.", m.Target)
	case "":
		p.Text("The cluster has no endpoint but the master's own address, %s. With the virtual IP it is %s.", m.Own(), m.Target)
	default:
		p.Text("The cluster's endpoint is %s. With the virtual IP it is %s.", m.Endpoint, m.Target)
	}
	p.buf.WriteByte('\n')
	var rows [][]Span
	for _, s := range states {
		state := Span{Green, "done"}
		switch {
		case s.Missing:
			state = Span{Faint, "not there"}
		case !s.Done:
			state = Span{Yellow, "to do"}
		}
		rows = append(rows, []Span{state, {"", s.Name}, {"", s.Text}})
	}
	p.Table(nil, rows)
	return p.String()
}

// move shows the steps that point the cluster at the virtual IP, and carries them out if the operator agrees.
func (e endpointMover) move(ctx context.Context, a *App, m *endpoint.Move) (changed bool, err error) {
	states, err := m.Look(ctx)
	if err != nil {
		return false, err
	}
	e.Say("%s", endpointReport(a, m, states))
	if m.Obstacle != nil {
		return false, m.Obstacle
	}
	if countPendingSteps(states) == 0 {
		e.Say("Nothing has to change. %s", kubeletAdvice("the virtual IP", "https://"+m.Target))
		return false, nil
	}
	if agreed, err := e.Agreed("Move the cluster to the virtual IP"); err != nil || !agreed {
		return false, err
	}
	for _, s := range states {
		if s.Done {
			continue
		}
		if !s.IsCertificate && m.CheckTarget(ctx) != nil {
			e.Say("  Waiting until relevo's agent has the virtual IP, for up to a minute.")
		}
		if err := m.Do(ctx, s.Step); err != nil {
			return false, fmt.Errorf("%s: %w; what is done can stay, `sudo relevo kubernetes endpoint move` goes on from there, "+
				"and `sudo relevo kubernetes endpoint restore` takes it back", s.Name, err)
		}
		e.Say("  %s: done", s.Name)
	}
	e.Say("\nThe cluster uses the virtual IP. %s\n", kubeletAdvice("it", "https://"+m.Target))
	if m.KubeletLeftBehind(ctx) {
		e.Say("Run that command on this host as well: its kubelet uses the old endpoint.\n")
	}
	e.warnAboutOldAddress(ctx, m)
	return true, nil
}

// warnAboutOldAddress lists the places that still name the master's own address after the move.
func (e endpointMover) warnAboutOldAddress(ctx context.Context, m *endpoint.Move) {
	others, err := m.OtherReferences(ctx)
	if err != nil { // The move has succeeded all the same.
		e.Say("Something else may name the master's own address: %s.\n", sanitize.Printable(err.Error()))
	}
	if len(others) > 0 {
		e.Say("These also name the master's own address, %s. If they mean the API, change it there as well:\n", m.Own())
		for _, o := range others {
			e.Say("  %s", sanitize.Printable(o))
		}
		e.Say("")
	}
}

// restore undoes the steps of a move in reverse order, if the operator agrees. It removes the virtual IP from the API
// server's certificate only if certificate is set.
func (e endpointMover) restore(ctx context.Context, m *endpoint.Move, certificate bool) (changed bool, err error) {
	states, err := m.Look(ctx)
	if err != nil {
		return false, err
	}
	states = slices.DeleteFunc(states, func(s endpoint.State) bool { return !s.CanUndo || (s.IsCertificate && !certificate) })
	if len(states) == 0 {
		e.Say("Nothing has to be taken back. Only the host on which the cluster was moved knows what was there before.")
		return false, nil
	}
	for _, s := range states {
		e.Say("  %s: from %s to %s", s.Name, Dash(s.Now), Dash(s.Was))
	}
	if agreed, err := e.Agreed("Take these changes back"); err != nil || !agreed {
		return false, err
	}
	for _, s := range slices.Backward(states) {
		if err := m.Undo(ctx, s.Step); err != nil {
			return false, fmt.Errorf("take %s back: %w; `sudo relevo kubernetes endpoint restore` goes on from there", s.Name, err)
		}
	}
	server := m.Own()
	if i := slices.IndexFunc(states, func(s endpoint.State) bool { return s.Name == "cluster-info" }); i >= 0 {
		server = states[i].Was
	}
	e.Say("\nThe cluster uses %s again. %s", server, kubeletAdvice("it", server))
	return true, nil
}

// kubeletAdvice returns the instructions that point the other nodes' kubelets at server, which the text calls what.
// The operator has to follow them by hand, since no API can change those nodes' files.
func kubeletAdvice(what, server string) string {
	return fmt.Sprintf("On every other node, this makes the kubelet use %s, too:\n\n  %s", what, endpoint.KubeletCommand(server))
}
