package quorum

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"time"

	"relevo.dev/relevo/agent/util/sanitize"
)

// Authorities holds the CAs that the members trust. It is empty until the CA is changed for the first time; until then
// the members trust the CA that `relevo init` created. It never holds a private key.
type Authorities struct {
	Certs [][]byte `json:"certs,omitempty"` // DER; the first is the CA that issues certificates
	Cross []byte   `json:"cross,omitempty"` // DER: the new CA's key, signed by the old CA
	// Stage is the step of a change. 0: there is none. 1: the new CA, the second of Certs, is
	// trusted as well, and the change can still be cancelled. 2: the new CA is the first of Certs
	// and issues. When the old CA is dropped, Stage is 0 again.
	Stage   int       `json:"stage,omitempty"`
	Renewed []string  `json:"renewed,omitempty"` // members with a certificate by the new CA, by name
	By      string    `json:"by,omitempty"`      // the operator who began the change
	At      time.Time `json:"at,omitzero"`       // the cluster's time of day
	// Past holds the Cross of each finished change, the newest last. It proves to a member that was
	// away which CA signs for the cluster now.
	Past [][]byte `json:"past,omitempty"`
	// Covers is the number of [Trust.Exposed] when the change began. Only those have not had the new key.
	Covers int `json:"covers,omitempty"`
}

// Crosses returns the cross certificates of all changes, the oldest first.
func (a Authorities) Crosses() [][]byte {
	if len(a.Cross) == 0 {
		return a.Past
	}
	return append(slices.Clip(a.Past), a.Cross)
}

// The values of [Authorities.Stage] and [GossipKeys.Stage]. A CA and a gossip key are replaced in the same steps.
const (
	stageIdle        = 0 // no change is in progress
	stageNewAccepted = 1 // the members accept the new one, and still use the old one
	stageNewInUse    = 2 // the members use the new one, and still accept the old one
)

// maxPastChanges limits the finished changes of the CA that are remembered.
const maxPastChanges = 16

const maxCert = 2 << 10 // bytes of one certificate; they have about 500

// AwaitingNewCert returns the members that have no certificate from the new CA yet. It returns nil unless the CA is being
// changed.
func (t Trust) AwaitingNewCert() (nodes []string) {
	if t.CA.Stage == stageIdle {
		return nil
	}
	for _, m := range t.Members {
		if _, renewed := slices.BinarySearch(t.CA.Renewed, m.Node); !renewed || t.CA.Stage == stageNewAccepted {
			nodes = append(nodes, m.Node)
		}
	}
	return nodes
}

// CASum returns the beginning of the SHA-256 of a CA's certificate (DER). It identifies the CA in
// an [Access].
func CASum(der []byte) []byte {
	sum := sha256.Sum256(der)
	return sum[:caSumSize]
}

const caSumSize = 16

// isIssuer reports whether the CA with the given [CASum] is recorded as the one that issues certificates.
func (a Authorities) isIssuer(sum []byte) bool {
	return len(a.Certs) > 0 && bytes.Equal(sum, CASum(a.Certs[0]))
}

// hasOtherIssuer reports whether certificates are issued by another CA than the one with the given [CASum]. It is false
// while no CA is recorded, that is, before the first change of the CA.
func (a Authorities) hasOtherIssuer(sum []byte) bool { return len(a.Certs) > 0 && !a.isIssuer(sum) }

// issuer returns the certificate of the CA that issues, or nil while no CA is recorded.
func (a Authorities) issuer() []byte {
	if len(a.Certs) == 0 {
		return nil
	}
	return a.Certs[0]
}

// check validates the sizes of the fields, and that their content fits the stage.
func (a Authorities) check() error {
	wantCerts := map[int]int{stageIdle: 1, stageNewAccepted: 2, stageNewInUse: 2}[a.Stage]
	neverChanged := a.Stage == stageIdle && len(a.Certs) == 0
	switch {
	case a.Stage < stageIdle || a.Stage > stageNewInUse || (len(a.Certs) != wantCerts && !neverChanged):
		return fmt.Errorf("CAs: %d at stage %d", len(a.Certs), a.Stage)
	case (a.Stage > stageIdle) != (len(a.Cross) > 0) || len(a.Cross) > maxCert:
		return fmt.Errorf("CAs: a signature of %d bytes of the old one at stage %d", len(a.Cross), a.Stage)
	case len(a.Past) > maxPastChanges || slices.ContainsFunc(a.Past, func(cert []byte) bool { return len(cert) == 0 || len(cert) > maxCert }):
		return fmt.Errorf("CAs: %d changes that have ended, or one of them is proved by nothing", len(a.Past))
	case len(a.Renewed) > maxNodes || (a.Stage < stageNewInUse && len(a.Renewed) > 0):
		return fmt.Errorf("CAs: %d certificates by the new one at stage %d", len(a.Renewed), a.Stage)
	}
	for _, cert := range a.Certs {
		if len(cert) == 0 || len(cert) > maxCert {
			return fmt.Errorf("CAs: a certificate of %d bytes", len(cert))
		}
	}
	previous := ""
	for _, node := range a.Renewed {
		if node <= previous {
			return fmt.Errorf("CAs: %q after %q", node, previous)
		}
		previous = node
		if err := checkName("node", node); err != nil {
			return fmt.Errorf("CAs: %w", err)
		}
	}
	return checkText("by", a.By, maxName)
}

// noteRenewed applies an [OpRenewed] to t: it records the members that now have a certificate from the new CA.
func (t *Trust) noteRenewed(c Command) error {
	if t.CA.Stage != stageNewInUse || !t.CA.isIssuer(c.Key) {
		return errors.New("these certificates are not of the CA that is being changed to")
	}
	renewed := slices.Clone(t.CA.Renewed)
	for _, node := range c.Nodes {
		if _, ok := t.Member(node); !ok {
			return fmt.Errorf("%s is no member", node)
		}
		if i, ok := slices.BinarySearch(renewed, node); !ok {
			renewed = slices.Insert(renewed, i, node)
		}
	}
	if len(renewed) > maxNodes {
		return fmt.Errorf("%d members have certificates by the new CA, and %d are possible", len(renewed), maxNodes)
	}
	t.CA.Renewed = renewed
	return nil
}

// changeCA applies an [OpCA] to t: it moves the change of the CA to the stage in c.CA. A change first makes the members
// accept the new CA, then has it issue certificates, and at last drops the old CA. It can be cancelled after the first
// step. c.Epoch is the stage that the proposer saw, so a command that another one has overtaken is refused.
func (t *Trust) changeCA(c Command) error {
	current := t.CA
	if c.Epoch != uint64(current.Stage) {
		return fmt.Errorf("the change of the CA is at stage %d, not %d", current.Stage, c.Epoch)
	}
	next := *c.CA
	next.Covers = 0
	switch {
	case current.Stage <= stageNewAccepted && next.Stage == stageNewAccepted:
		// The change begins, or begins again with another CA because the key of the first new CA was lost.
		if old := current.issuer(); old != nil && !bytes.Equal(old, next.issuer()) {
			return errors.New("the CA that is to be changed is not the one that issues")
		}
		// A token names the CA, so the present tokens would let nobody in.
		t.Tokens = slices.Clone(t.Tokens)
		for i := range t.Tokens {
			t.Tokens[i].Revoked = true
		}
		next.Covers = len(t.Exposed)
		next.At = c.At
	case current.Stage == stageNewAccepted && next.Stage == stageNewInUse:
		if !bytes.Equal(current.Certs[0], next.Certs[1]) || !bytes.Equal(current.Certs[1], next.Certs[0]) {
			return errors.New("they are not the CAs that were agreed on")
		}
		next.At = current.At
		next.By = current.By
		next.Covers = current.Covers
	case current.Stage == stageNewAccepted && next.Stage == stageIdle: // cancel: the new CA has issued nothing yet
		if !bytes.Equal(current.Certs[0], next.issuer()) {
			return errors.New("it is not the CA that issues")
		}
		next.At = c.At
	case current.Stage == stageNewInUse && next.Stage == stageIdle:
		if !bytes.Equal(current.Certs[0], next.issuer()) {
			return errors.New("it is not the CA that was agreed on")
		}
		next.At = current.At
		next.By = current.By
		t.Exposed = append([]string(nil), t.Exposed[current.Covers:]...)
		current.Past = current.Crosses()
		current.Past = current.Past[max(0, len(current.Past)-maxPastChanges):]
	default:
		return fmt.Errorf("the change of the CA cannot go from stage %d to %d", current.Stage, next.Stage)
	}
	next.Past = current.Past
	t.CA = next
	return nil
}

// accessesOfTrustedCAs returns the accesses of s, without those that were signed by a CA that t no longer trusts.
// During a change of the CA both CAs are trusted, and all accesses stay.
func (s State) accessesOfTrustedCAs(t Trust) []Access {
	if t.CA.Stage != stageIdle {
		return s.Access
	}
	return slices.DeleteFunc(slices.Clone(s.Access), func(x Access) bool {
		return t.CA.hasOtherIssuer(x.CA)
	})
}

// checkCA validates the shape of a command about the CA.
func (c Command) checkCA() error {
	if c.Op == OpRenewed {
		errs := []error{}
		if len(c.Nodes) == 0 || len(c.Nodes) > maxNodes || len(c.Key) != caSumSize {
			errs = append(errs, fmt.Errorf("%d certificates of a CA with a sum of %d bytes", len(c.Nodes), len(c.Key)))
		}
		for _, n := range c.Nodes {
			errs = append(errs, checkName("node", n))
		}
		return errors.Join(errs...)
	}
	if c.CA == nil {
		return errors.New("there are no CAs")
	}
	return c.CA.check()
}

// BeginCA returns the command that makes the members trust the CA next beside the CA old (both DER). cross is the new
// CA's key, signed by the old CA. stage is the current stage: 0, or 1 to replace a new CA that has issued nothing yet.
func BeginCA(stage int, old, next, cross []byte, by string) Command {
	return Command{Op: OpCA, Epoch: uint64(stage), CA: &Authorities{Certs: [][]byte{old, next}, Cross: cross, Stage: stageNewAccepted, By: sanitize.Line(by, maxText)}}
}

// ActivateCA returns the command that makes the new CA issue certificates from now on.
func ActivateCA(a Authorities) Command {
	return Command{Op: OpCA, Epoch: stageNewAccepted, CA: &Authorities{Certs: [][]byte{a.Certs[1], a.Certs[0]}, Cross: a.Cross, Stage: stageNewInUse}}
}

// EndCA returns the command that ends the trust in the old CA.
func EndCA(a Authorities) Command {
	return Command{Op: OpCA, Epoch: stageNewInUse, CA: &Authorities{Certs: a.Certs[:1]}}
}

// CancelCA returns the command that cancels a change after its first step: the new CA is no longer trusted.
func CancelCA(a Authorities, by string) Command {
	return Command{Op: OpCA, Epoch: stageNewAccepted, CA: &Authorities{Certs: a.Certs[:1], By: sanitize.Line(by, maxText)}}
}

// RenewedBy returns the command that records that nodes have a certificate from the new CA (DER).
func RenewedBy(ca []byte, nodes []string) Command {
	nodes = slices.Clone(nodes)
	slices.Sort(nodes)
	return Command{Op: OpRenewed, Key: CASum(ca), Nodes: nodes}
}
