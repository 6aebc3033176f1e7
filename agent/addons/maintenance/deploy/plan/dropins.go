package plan

import (
	"fmt"
	"net/netip"

	"relevo.dev/relevo/agent/api"
)

// The keys of relevo.yaml that a deployment or its undo edits, and that a drop-in can override.
const (
	keyCandidate = "candidate"
	keyKind      = "candidate.control_plane.kind"
	keyUnits     = "candidate.control_plane.units"
	keyVIP       = "candidate.vip"
	keyAddress   = "candidate.vip.address"
	keyNode      = "kubernetes.node"
)

// EditedKeys lists them.
var EditedKeys = []string{keyCandidate, keyKind, keyUnits, keyVIP, keyAddress, keyNode}

func (b *Board) describeOverride(s api.Setting, want string) string {
	return fmt.Sprintf("%s:%d on %s sets %s, and relevo never edits a drop-in: %s", s.File, s.Line, b.Node, s.Key, want)
}

// whyDeclinesCandidacy returns the drop-in's `candidate: false` as a reason against a server; "" = there is none.
func (b *Board) whyDeclinesCandidacy() string {
	if s := api.SettingOf(b.DropIns, keyCandidate); s.Value == "false" {
		return fmt.Sprintf("it has `candidate: false` in %s:%d", s.File, s.Line)
	}
	return ""
}

func (b *Board) conflictingDropIns(vip netip.Prefix) (obstacles []string) {
	for _, s := range b.DropIns {
		switch {
		case s.Key == keyVIP && s.Value == "false":
			obstacles = append(obstacles, b.describeOverride(s, "remove the key, since a candidate needs the virtual IP"))
		case s.Key == keyAddress && vip.IsValid() && s.Value != vip.String() && s.Value != vip.Addr().String():
			obstacles = append(obstacles, b.describeOverride(s, "remove the key, or make it agree with the virtual IP, "+vip.String()))
		case s.Key == keyNode && s.Value != "" && s.Value != b.Name:
			obstacles = append(obstacles, b.describeOverride(s, "remove the key, or write the name of its Node, "+b.Name))
		}
	}
	return obstacles
}

func (b *Board) whyStaysCandidate() string {
	for _, s := range b.DropIns {
		if s.Key == keyKind || s.Key == keyUnits {
			return b.describeOverride(s, "remove the key, or the host stays a candidate")
		}
	}
	return ""
}
