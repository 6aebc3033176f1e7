package bootstrap

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"

	"relevo.dev/relevo/agent/addons/backup/archive"
	"relevo.dev/relevo/agent/addons/backup/staging"
	"relevo.dev/relevo/agent/addons/maintenance/renumber"
	"relevo.dev/relevo/agent/addons/maintenance/renumber/plan"
	"relevo.dev/relevo/agent/config"
)

// configureVIP applies --vip to the configuration, and notes whether the virtual IP then differs from the backup's. It may
// do so without the flag: an operator or an interrupted attempt has written relevo.yaml.
func (r *restoration) configureVIP() error {
	if r.Vip != "" {
		if err := r.applyVIPFlag(); err != nil {
			return err
		}
	}
	saved, err := config.Parse(bytes.NewReader(r.backup.Files[archive.ConfigFile]), archive.ConfigFile)
	if err != nil || saved.Candidate == nil || saved.Candidate.VIP == nil || r.cfg.Candidate.VIP == nil {
		return nil // there is no address to replace
	}
	from, to := saved.Candidate.VIP.Address, r.cfg.Candidate.VIP.Address
	if from.Addr() != to.Addr() {
		r.formerVIP = from
		r.move = staging.Move{From: from.Addr(), To: to.Addr()}
	}
	return nil
}

func (r *restoration) applyVIPFlag() error {
	current := r.cfg.Candidate.VIP
	if current == nil {
		return errors.New("the cluster has no virtual IP to replace: leave out --vip")
	}
	address, err := plan.ParseAddress(r.Vip)
	if err != nil {
		return err
	}
	bits := current.Address.Bits()
	n, _ := r.survey("") // checkHost judges an address outside the network
	if at, inside := n.Of(address); inside {
		if why := n.WhyNotVIP(address); why != "" {
			return fmt.Errorf("%s cannot be the virtual IP: %s; choose another address with --vip", address, why)
		}
		bits = at.Own.Bits()
	}
	if r.text == nil {
		r.text, err = os.ReadFile(r.target.Config)
		if err != nil {
			return err
		}
	}
	text := plan.Replacements{current.Address.Addr(): address}.Apply(r.text)
	r.text, err = config.Edit(text, r.target.Config, map[string]any{"candidate.vip.address": netip.PrefixFrom(address, bits).String()})
	if err != nil {
		return err
	}
	r.cfg, err = config.ParseEdited(r.text, r.target.Config, "candidate.vip.address")
	return err
}

// checkFormerVIP looks for an old master. Unlike at the new address, the device there may be harmless.
func (r *restoration) checkFormerVIP(ctx context.Context) error {
	n, _ := r.survey("") // without a network nothing is found
	at, inside := n.Of(r.move.From)
	if !inside {
		return nil
	}
	owner, err := r.whoHas(ctx, at.Interface, r.move.From)
	if owner != "" {
		return fmt.Errorf("the device %s has the old virtual IP, %s, and may be a master of this cluster: if so, switch it off", owner, r.move.From)
	}
	return err
}

// recordVIPMove lets `relevo vip set` find the old address on the members that have survived, or that join again.
func (r *restoration) recordVIPMove() error {
	m := plan.Marker{Address: r.move.To, Former: []netip.Prefix{r.formerVIP}}
	for _, member := range r.state.State.Trust.Members {
		if !member.Guest {
			m.Skipped = append(m.Skipped, member.Node)
		}
	}
	return renumber.SaveMarker(r.cfg.DataDir, m)
}
