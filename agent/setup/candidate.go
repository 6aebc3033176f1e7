package setup

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/controlplane/detect"
	"relevo.dev/relevo/agent/controlplane/k3s"
	"relevo.dev/relevo/agent/util/sanitize"
	"relevo.dev/relevo/agent/util/yamledit"
	"relevo.dev/relevo/systemd"
)

// candidateOf makes a host that joins a candidate if everything needed for that is known: it runs a
// k3s agent, could run the server, and connects to the virtual IP. Otherwise it prints what is
// missing. members holds the gossip addresses of the members.
func (p *target) candidateOf(out io.Writer, found detect.Found, members []string, survey func(string) (detect.Network, error)) {
	isMembers := slices.ContainsFunc(members, func(m string) bool {
		at, err := netip.ParseAddrPort(m)
		return err == nil && at.Addr().Unmap() == found.VIP()
	})
	like := p.ofMaster(found)
	if like != nil {
		p.candidate = p.forLater(like)
	}
	switch described, _ := p.described(); {
	case described != nil:
		if p.wanted && described.Candidate == nil {
			p.copySection = true
			fmt.Fprintf(out, "This host keeps its configuration, and is not a candidate yet: see the last step below.\n")
		}
	case found.VoteOnly != "":
		fmt.Fprintf(out, "This host can vote, but never be the master: %s.\n", found.VoteOnly)
	case found.Problem != "":
		fmt.Fprintf(out, "This host can vote, but not take over. It has %s: %s; %s.\n", found.What, found.Problem, found.Do)
	case (found.Kind == detect.K3sServer || found.Kind == detect.Units) && !found.New:
		fmt.Fprintf(out, "This host has a control plane with data of its own, in %s. %s\n", found.Datastore, leftAlone(found))
		if found.Server != nil {
			fmt.Fprintf(out, "If it exists only because k3s's installer started it, remove it: %s.\n", k3s.AdviseRemoval(found.Unit, found.Server.Dir()))
		}
	case found.Candidate() && found.Kind == detect.K3sAgent && isMembers:
		// As the virtual IP, the address would move away from that member at a failover.
		fmt.Fprintf(out, "This host could take over, but is not a candidate yet: its k3s agent connects to %s, a\nmember's own address and not the virtual IP. Change that in %s, as docs/k3s.md\ndescribes, then copy the section `candidate:` from the master's configuration.\n", found.VIP(), serverFrom(found))
	case found.Candidate() && found.Kind == detect.K3sAgent && found.VIP().IsValid():
		n, err := survey("")
		if err != nil {
			return
		}
		if why := n.WhyNotVIP(found.VIP()); why != "" {
			if p.wanted {
				fmt.Fprintf(out, "This host is not a candidate: its k3s agent connects to %s, which cannot be the virtual IP here: %s.\n", found.VIP(), why)
			}
			return
		}
		n, _ = n.Of(found.VIP())
		p.candidate, _ = found.CandidateYAML(netip.PrefixFrom(found.VIP(), n.Own.Bits()), p.features())
		fmt.Fprintf(out, "This host can take over as the master: it has %s that connects to the virtual IP, %s.\n", found.What, found.VIP())
	case like != nil:
		p.becomeLike(out, found, like, survey)
	case found.Candidate():
		// Only the master knows which files are its identity, and they are not here yet.
		p.copySection = true
		fmt.Fprintf(out, "This host has %s, but is not a candidate yet: see the last step below.\n", found.What)
	case p.wanted:
		p.copySection = true
		fmt.Fprintf(out, "This host is not a candidate yet, since the members did not tell what the master runs: see the\nlast step below.\n")
	}
}

// serverFrom tells where the k3s agent of this host is told its server.
func serverFrom(found detect.Found) string {
	if found.Agent == nil {
		return found.Unit
	}
	return sanitize.Printable(found.Agent.From("server")) + " (`systemctl cat " + found.Unit + "`)"
}

// ofMaster returns the master's settings for a host with units of its own or with no control plane; nil = the
// members did not tell, or this host can have no use for them.
func (p *target) ofMaster(found detect.Found) *config.Candidate {
	usable := found.Kind == detect.Units || found.Kind == detect.Nothing || found.Kind == detect.Kubelet
	if described, _ := p.described(); p.told == nil || described != nil || !usable || found.VoteOnly != "" {
		return nil
	}
	c, err := config.ReadShared(p.told.Section)
	if err != nil {
		return nil // a newer release may have settings that this one does not know
	}
	return c
}

// features returns those of the master.
func (p *target) features() detect.Features {
	if p.told == nil {
		return detect.Features{}
	}
	return detect.Features{PodFailover: p.told.PodFailover}
}

// section returns the master's settings as the section `candidate:`.
func (p *target) section(c *config.Candidate) string {
	return c.Shared() + p.features().YAML()
}

// forLater returns the master's settings as comments, for a host that is no candidate yet.
func (p *target) forLater(c *config.Candidate) string {
	needs := "Install its units"
	if c.ControlPlane.Kind == config.KindKubeadm {
		needs = "Pull its images"
	}
	return fmt.Sprintf("# This host could take over the control plane, too, with these settings of %s. "+needs+"\n"+
		"# here, remove the # from the lines below, and restart relevo.\n#%s\n", p.told.Node, strings.ReplaceAll(strings.TrimSpace(p.section(c)), "\n", "\n#"))
}

// becomeLike makes this host a candidate with the master's settings, if it has the units or somebody asked
// for it.
func (p *target) becomeLike(out io.Writer, found detect.Found, c *config.Candidate, survey func(string) (detect.Network, error)) {
	if found.Kind != detect.Units && !p.wanted {
		fmt.Fprintf(out, "This host will not take over the control plane. If it shall, %s says how.\n", p.Config)
		return
	}
	cp := c.ControlPlane
	if _, err := os.Stat(cp.Datastore.Data()); err == nil {
		fmt.Fprintf(out, "This host has a datastore of its own, %s, and does not become a candidate: the data may be another\ncluster's. docs/own-units.md, \"A host with data of its own\", describes how to make it a standby.\n", sanitize.Printable(cp.Datastore.Data()))
		return
	}
	if n, err := survey(""); err == nil && c.VIP != nil {
		if why := n.WhyNotVIP(c.VIP.Address.Addr()); why != "" {
			fmt.Fprintf(out, "This host can vote, but not take over: it could not use the cluster's virtual IP, %s: %s.\n", c.VIP.Address.Addr(), why)
			return
		}
	}
	p.asMaster = true
	p.candidate = fmt.Sprintf("# This host can run the control plane, with the settings of %s.\n%s", p.told.Node, p.section(c))
	fmt.Fprintf(out, "This host becomes a candidate, with the settings of %s:\n", p.told.Node)
	if cp.Kind == config.KindKubeadm {
		fmt.Fprintf(out, "  control plane  kubeadm's, with certificates and manifests like those of %s\n", p.told.Node)
	} else {
		fmt.Fprintf(out, "  units          %s\n  datastore      %s\n", strings.Join(cp.Units, " "), sanitize.Printable(cp.Datastore.Data()))
		if len(cp.Identity) > 0 {
			fmt.Fprintf(out, "  from %-9s %s\n", p.told.Node, sanitize.Printable(strings.Join(cp.Identity, " ")))
		}
	}
	if c.VIP != nil {
		fmt.Fprintf(out, "  virtual IP     %s\n", c.VIP.Address.Addr())
	}
	if dir := filepath.Dir(cp.Datastore.Data()); !isThere(dir) && cp.Kind != config.KindKubeadm { // there the agent makes it
		p.noDir = dir
	}
}

// shellWord quotes a text for a shell if it needs that.
func shellWord(s string) string {
	if strings.Trim(s, "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789/._-") == "" {
		return s
	}
	return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'"
}

func isThere(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// lackingHere lists the files of the master's units that this host does not have.
func lackingHere(ctx context.Context, units []peer.UnitFiles) []string {
	m := systemd.NewManager()
	defer m.Close()
	return lacking(units, func(unit string) systemd.Exec {
		e, _ := m.Exec(ctx, unit) // without systemd there are no units
		return e
	}, isThere)
}

// lacking lists the files that the units need and that this host does not have. exec returns what runs
// a unit here. A unit that is here already stays as it is, also if it differs.
func lacking(units []peer.UnitFiles, exec func(unit string) systemd.Exec, there func(path string) bool) (files []string) {
	for _, u := range units {
		needed := []string{u.Program}
		if exec(u.Unit).Path == "" {
			needed = append(needed, u.Files...)
		} else if exec(u.Unit).Path != u.Program {
			continue
		}
		for _, f := range needed {
			if f != "" && !there(f) && !slices.Contains(files, f) {
				files = append(files, f)
			}
		}
	}
	return files
}

// checkWanted returns why this host cannot become a candidate, although --candidate asks for it. It is
// called before the token is used.
func (p *target) checkWanted(found detect.Found, leaves bool) error {
	switch {
	case p.existing != nil && p.existing.Candidate == nil && !leaves && hasCandidateForLater(p.Config):
		return fmt.Errorf("this host is a member already, and %s has the section `candidate:` for it: remove the # from its lines, and run `sudo systemctl restart relevo`", p.Config)
	case p.existing != nil && p.existing.Candidate == nil && !leaves:
		return fmt.Errorf("--candidate writes a new configuration, and %s exists already: move it away with `sudo mv %[1]s %[1]s.old`, and type the same command again", p.Config)
	case p.existing != nil && !leaves:
		return nil
	case found.VoteOnly != "":
		return fmt.Errorf("this host cannot be a candidate: %s; leave --candidate out, and it only votes", found.VoteOnly)
	case found.Problem != "":
		return fmt.Errorf("this host cannot be a candidate, since it has %s: %s; %s, or leave --candidate out", found.What, found.Problem, found.Do)
	case (found.Kind == detect.K3sServer || found.Kind == detect.Units) && !found.New:
		page := "docs/own-units.md"
		if found.Kind == detect.K3sServer {
			page = "docs/k3s.md"
		}
		return fmt.Errorf("this host has a control plane with data of its own, in %s, which may be another cluster's: put the data away as in %s, or leave --candidate out", found.Datastore, page)
	}
	return nil
}

// hasCandidateForLater reports whether a configuration has what [setup.forLater] wrote.
func hasCandidateForLater(path string) bool {
	text, err := os.ReadFile(path)
	return err == nil && strings.Contains(string(text), "\n#candidate:")
}

// nextSteps returns what a person does after a host has joined. started means that the agent runs.
func (p *target) nextSteps(started bool) string {
	var steps []string
	if !started {
		steps = append(steps, startSteps)
	}
	if len(p.lacks) > 0 {
		steps = append(steps, p.copyFiles())
	}
	if p.noDir != "" {
		steps = append(steps, "sudo mkdir -p -m 700 "+sanitize.Printable(shellWord(p.noDir)))
	}
	if p.promotion != "" {
		steps = append(steps, p.promotion)
	}
	if started {
		steps = append(steps, "sudo relevo status")
	}
	if p.copySection {
		steps = append(steps, fmt.Sprintf("To let this host take over, copy the section `candidate:` from the master's %s:\n"+
			"     sudo nano %[1]s\n     sudo relevo config check && sudo systemctl restart relevo", p.Config))
	}
	if started && len(steps) == 1 {
		return "Next: `" + steps[0] + "`\n"
	}
	text := "Next:\n"
	for i, s := range steps {
		text += fmt.Sprintf("  %d. %s\n", i+1, s)
	}
	return text
}

// copyFiles returns the step that copies from the master what this host lacks of the control plane.
// sudo asks for its password first: in the pipe, its prompt and that of ssh would take each other's answers.
func (p *target) copyFiles() string {
	var inside []string // paths without their first slash, as tar wants them
	for _, f := range p.lacks {
		inside = append(inside, strings.TrimPrefix(f, "/"))
	}
	return fmt.Sprintf("This host lacks parts of the control plane. Install them, or copy them from %s:\n"+
		"     sudo true && ssh %s tar -C / -chf - %s | sudo tar -C / -xf -\n     sudo systemctl daemon-reload", p.told.Node, cmp.Or(p.told.Address, p.told.Node), strings.Join(inside, " "))
}

// leftAlone says what becomes of a control plane that has data of its own, and where the manual
// describes how to go on.
func leftAlone(found detect.Found) string {
	state := "It is stopped, and stays as it is.\nThe host does not become a candidate: the data may be another cluster's."
	if found.Runs {
		state = "It keeps running, and the\nhost does not become a candidate: a candidate without the lease must stop its control plane."
	}
	if found.Kind == detect.Units {
		return state + "\ndocs/own-units.md, \"A host with data of its own\", describes how to make it a standby."
	}
	return state + "\ndocs/k3s.md, \"A host with a server of its own\", describes how to make it the master or a standby."
}

// vip returns the virtual IP of a host that joins as a candidate. For other hosts it is invalid.
func (p *target) vip(found detect.Found) netip.Addr {
	switch c, _ := p.described(); {
	case c != nil && c.Candidate != nil && c.Candidate.VIP != nil:
		return c.Candidate.VIP.Address.Addr()
	case c == nil && p.candidate != "" && found.Kind == detect.K3sAgent:
		return found.VIP()
	}
	return netip.Addr{}
}

// WithCandidate returns the text of a member's configuration with the section `candidate:` for what was found, and
// with the name of its Node.
func WithCandidate(text []byte, found detect.Found, vip netip.Prefix, features detect.Features, node string) ([]byte, *config.Config, error) {
	found.Agent, found.Server = nil, nil // the name is set below, since the file may have the section `kubernetes:`
	section, _ := found.CandidateYAML(vip, features)
	text = bytes.Replace(config.Editable(text), []byte(exampleCandidate), nil, 1)
	var err error
	if (config.Files{Main: config.File{Text: text}}).Written("candidate") != "" { // `candidate: false`, of an earlier decision
		if text, err = config.Edit(text, config.DefaultPath, map[string]any{"candidate": nil}); err != nil {
			return nil, nil, err
		}
	}
	text, err = yamledit.Merge(text, section)
	if err != nil {
		return nil, nil, fmt.Errorf("%s: %w", config.DefaultPath, err)
	}
	keys := []string{"candidate.control_plane.kind", "candidate.vip.address"}
	c, err := config.ParseEdited(text, config.DefaultPath, keys...)
	if err != nil || cmp.Or(c.Kubernetes.Node, c.Node) == node {
		return text, c, err
	}
	if text, err = config.Edit(text, config.DefaultPath, map[string]any{"kubernetes.node": node}); err != nil {
		return nil, nil, err
	}
	c, err = config.ParseEdited(text, config.DefaultPath, "kubernetes.node")
	return text, c, err
}
