package judge

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/addons/volumes/volumes/claims"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/lease"
)

// Protection is what `relevo workloads protect` would do for a workload, as far as Kubernetes' objects tell. The list
// advises the command by the same decision.
type Protection struct {
	Action  api.ProtectAction
	Why     string      // it is refused, or gets no automatic failover
	Outcome api.Outcome // afterwards
	Claims  []string    // the local ones
	Split   bool        // it leaves the record of its namespace
	// Upgrade means that it has its copies, and only their interval or the automatic failover changes.
	Upgrade bool
	Edit    *api.Edit

	Every        time.Duration // between its copies, unless it gets automatic failover; 0 = as it is, or the default
	HasFailover  bool          // its record has automatic failover already
	MayFailOver  bool          // it would get automatic failover if its owner asked for that
	EndsFailover bool

	Fence     bool   // its owner has agreed to a fence, and that helps
	NoFence   string // why its host would get none
	AlsoStops string // which service of another host the fence would stop, and why
	Unfence   bool   // its record relies on a fence that it is not to have

	FenceNeedsFailover bool // the reason in NoFence is that it lacks automatic failover
}

// addProtection decides how a workload could survive, and advises that.
func (w workload) addProtection(s *Service, pod Pod) {
	s.Protection = w.of(pod).decideProtection(s.WorkloadStatus, pod)
	p := s.Protection
	if p.Edit != nil {
		s.Edit = &api.Edit{Code: p.Edit.Code, Text: p.Edit.Text}
		if p.Edit.Commands != nil {
			s.Edit.Text += "; " + api.ProtectCommand(s.Title+" --dry-run") + " prints the commands"
		}
	}
	if !p.Action.Changes() {
		return
	}
	if why := w.cluster.Refusals[s.Key]; why != "" {
		s.Edit = cmp.Or(s.Edit, &api.Edit{Code: api.EditVolume, Text: "its protection was refused: " + why})
		return
	}
	s.Protectable = true
	helps := p.Outcome == api.OutcomeMoves || (p.MayFailOver && p.Outcome == api.OutcomeWaits && !p.Upgrade)
	if helps && !s.Forecast.Survives() && !p.Split {
		s.Forecast.Why = api.ProtectCommand(s.Title)
		s.Forecast.Unprotected = true
	}
}

func (w workload) decideProtection(s api.WorkloadStatus, pod Pod) Protection {
	p := Protection{Action: api.ProtectNothing, Outcome: s.Forecast.Outcome}
	h := w.home(pod)
	volumes := w.localVolumes()
	hasData := len(volumes) > 0 || w.record != nil
	switch {
	case p.Outcome == api.OutcomeContinues || p.Outcome == api.OutcomeReplaced:
		return p
	case s.State == api.WorkloadDown || s.State == api.WorkloadImpaired || h.Name == "":
		p.Why = "it is " + string(s.State) + ": " + s.Why
		if w.record == nil && hasData {
			p.Action = api.ProtectRefused
		}
		return p
	case w.byOperator() && w.Spec.Replicas > 1: // Copies of its replicas would restart from different moments.
		p.Edit = &api.Edit{Code: api.EditReplicas, Text: "have its operator run ready replicas on several hosts"}
		return p
	}
	p.Claims = claimNames(volumes)
	users, shared := w.sharers(p.Claims)
	edits := w.findEdits(pod, h, users, hasData)
	if p.Outcome != api.OutcomeMoves {
		p.Edit = w.joinEdits(edits)
	}
	if !hasData {
		w.chooseFence(&p, pod, h)
		return p
	}
	if why := w.whyUnprotectable(volumes, h); why != "" {
		p.Edit = &api.Edit{Code: api.EditVolume, Text: why}
		return p
	}
	shared = append(shared, w.releaseClaims()...)
	p.Split = w.record != nil && api.AppService(w.record.Record.Name) == "" && len(p.Claims) > 0 &&
		slices.ContainsFunc(w.record.Record.ClaimNames(), func(claim string) bool { return !slices.Contains(shared, claim) })
	p.Upgrade = !p.Split && w.record != nil && !slices.ContainsFunc(volumes, func(v Volume) bool { return !v.IsProtected() })
	p.Fence = w.consent() != "" && (users.Templates().WhyUnfenceable() != "" || w.usesNetworkStorage(pod))
	p.Unfence = w.record != nil && w.record.Record.NeedsHostFence() && !w.recordHasConsent()
	p.HasFailover = w.record != nil && w.record.Record.AutoFailover != nil
	if p.Fence {
		w.checkFence(&p, h)
	}
	if p.Fence && p.NoFence == "" && !w.wantsFailover(p) { // It would wait for its host all the same.
		p.NoFence = "a fence helps it only if its local claims start from a copy, without their last writes: add --auto-failover"
		p.FenceNeedsFailover = true
	}
	w.chooseAction(&p, h, edits)
	p.Fence = p.Fence && !hasEdit(edits, api.EditHostPath, api.EditPin, api.EditNFS)
	return p
}

// wantsFailover reports whether the owner has agreed, now or earlier, that the workload starts from a copy by itself.
func (w workload) wantsFailover(p Protection) bool {
	if answer := w.cluster.AutoFailover; answer != nil {
		return *answer
	}
	return p.HasFailover
}

// chooseInterval returns [Protection.Every], which shortens the default interval of an existing record. One that the
// owner has chosen stays, and a workload that cannot leave its host needs no other to stand by.
func (w workload) chooseInterval(p Protection, tied bool) time.Duration {
	if tied || p.HasFailover || w.record == nil || w.record.Record.Interval() != plan.DefaultInterval {
		return 0
	}
	return plan.FailoverInterval
}

func hasEdit(edits []api.Edit, codes ...api.EditCode) bool {
	return slices.ContainsFunc(edits, func(e api.Edit) bool { return slices.Contains(codes, e.Code) })
}

// chooseAction completes the protection of a workload whose data relevo can copy.
func (w workload) chooseAction(p *Protection, h Host, edits []api.Edit) {
	needs := func(codes ...api.EditCode) bool { return hasEdit(edits, codes...) }
	// A device may be plugged into the second host at any time, so it does not count here.
	tied := needs(api.EditHostPath, api.EditPin, api.EditNFS)
	possible := w.cluster.whyNoFailover() == "" && !tied && !needs(api.EditHostNetwork)
	wanted := w.wantsFailover(*p)
	failsOver := possible && wanted
	whyManual := ""
	if wanted {
		whyManual = w.cluster.whyNoFailover()
	}
	p.EndsFailover = (p.HasFailover && !wanted) || (p.Unfence && !failsOver)
	p.Every = w.chooseInterval(*p, tied)
	blocked := p.Upgrade && p.Outcome != api.OutcomeWaits && !needs(api.EditDevice) // The same would block a move.
	p.MayFailOver = possible && !wanted && !p.HasFailover && !blocked
	switch whyNoCopy := w.cluster.whyNoCopy(h); {
	case p.Unfence && !failsOver, p.Upgrade && p.EndsFailover:
		p.Action = api.ProtectCopy
		p.Outcome = api.OutcomeWaits
	case p.Unfence, p.Upgrade && p.Fence && failsOver && !w.record.Record.NeedsHostFence():
		p.Action = api.ProtectFailover
		p.Outcome = api.OutcomeMoves
	case p.Upgrade && p.HasFailover:
		return
	case p.Upgrade && !failsOver && p.Every == 0:
		p.Why = whyManual
		return
	case blocked:
		return
	case p.Split && (w.record.Record.LostWritesHost() != "" || w.record.Situation.Copy != plan.CopyUsable):
		p.Why = "it can become independent of its namespace once that has a usable copy, and no loss to accept"
		return
	case whyNoCopy != "":
		p.Action = api.ProtectRefused
		p.Why = whyNoCopy
		return
	case failsOver:
		p.Action = api.ProtectFailover
		p.Outcome = api.OutcomeMoves
	default:
		p.Action = api.ProtectCopy
		p.Outcome = api.OutcomeWaits
		p.Why = whyManual
	}
	if len(w.hostPaths()) > 0 {
		p.Outcome = api.OutcomeDataLost
	} else if needs(api.EditHostPath, api.EditPin, api.EditDevice, api.EditNFS, api.EditCluster, api.EditSwitchOn) {
		p.Outcome = api.OutcomeStaysDown
	}
}

// localVolumes returns the volumes of the workload's pods that `relevo volume` lists.
func (w workload) localVolumes() (volumes []Volume) {
	for _, pod := range w.pods {
		for _, volume := range w.volumesOf(pod.Spec) {
			if volume.Foreign() && !slices.Contains(claimNames(volumes), volume.Spec.ClaimRef.Name) {
				volumes = append(volumes, volume)
			}
		}
	}
	return volumes
}

func claimNames(volumes []Volume) (names []string) {
	for _, volume := range volumes {
		names = append(names, volume.Spec.ClaimRef.Name)
	}
	return names
}

// sharers returns the workloads that have to move with some claims, this one first, and all their local claims.
func (w workload) sharers(own []string) (users claims.Consumers, shared []string) {
	users = claims.Consumers{w.consumer}
	shared = slices.Clone(own)
	seen := map[string]bool{w.key(): true}
	for i := 0; i < len(shared); i++ { // The list grows.
		for _, other := range w.cluster.controllers {
			if other.Metadata.Namespace != w.Metadata.Namespace || seen[other.key()] || len(claims.Consumers{other.consumer}.Mounting(shared[i])) == 0 {
				continue
			}
			seen[other.key()] = true
			users = append(users, other.consumer)
			local := slices.DeleteFunc(w.volumesOf(other.Spec.Template.Spec), func(v Volume) bool { return !v.Foreign() })
			shared = append(shared, claimNames(local)...)
		}
	}
	return users, shared
}

// releaseClaims returns the claims of the workload's record that are to stay with it because of their Helm release.
func (w workload) releaseClaims() (names []string) {
	if w.record == nil {
		return nil
	}
	local := w.record.Record.ClaimNames()
	bond := claims.Consumers{w.consumer}.Bond(local)
	for _, other := range w.cluster.controllers {
		users := claims.Consumers{other.consumer}
		if bond != "" && other.Metadata.Namespace == w.Metadata.Namespace && users.Bond(local) == bond {
			names = append(names, slices.DeleteFunc(slices.Clone(local), func(claim string) bool { return len(users.Mounting(claim)) == 0 })...)
		}
	}
	return names
}

// whyUnprotectable tells why relevo would not take one of some volumes over, with the remedy, or returns "".
func (w workload) whyUnprotectable(volumes []Volume, h Host) string {
	for _, volume := range volumes {
		if volume.IsProtected() {
			continue
		}
		claim := volume.Spec.ClaimRef.Name
		for _, view := range w.cluster.Records {
			if view.Namespace == w.Metadata.Namespace && view.Record.Excludes(claim) {
				return "its claim " + claim + " is excluded: " + api.AppCommand("protect", view.Record.Name, "--include", claim)
			}
		}
		switch {
		case volume.Manager() != "":
			return volume.Manager() + " manages the volume of its claim " + claim + ": let a StorageClass provide that"
		case !w.cluster.canMove(volume.Volume, h):
			return "give its claim " + claim + " a directory of its own, in place of " + volume.Path()
		}
	}
	return ""
}

// whyNoCopy tells why data on a host could not be copied now, or returns "".
func (x *index) whyNoCopy(own Host) string {
	takesCopies := func(h Host) bool { return h.Name != own.Name && h.Member && !h.Silent && x.fault(h) == "" }
	switch {
	case !own.Member:
		return own.Name + " does not run relevo: let it join"
	case own.Silent:
		return "the agent of " + own.Name + " does not answer"
	case !slices.ContainsFunc(x.Hosts, takesCopies):
		return "no other host could take its copy: let one join, or switch one on"
	}
	return ""
}

// whyNoFailover tells why the cluster would refuse any automatic failover now, or returns "".
func (x *index) whyNoFailover() string {
	switch o := x.Outlook; {
	case o.Voters < lease.VolumeVoters && !o.Tiebreaker:
		return fmt.Sprintf("automatic failover needs %d voters, or a tiebreaker: let another host join, or see `relevo status`", lease.VolumeVoters)
	case len(o.Voting) < o.Voters:
		return "automatic failover can be switched on only while all voters answer"
	case o.Disabled:
		return "automatic failover needs candidate.pod_failover in the configuration"
	}
	return ""
}
