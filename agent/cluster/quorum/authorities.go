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

// Authorities holds the CAs that the members trust. It is empty until the CA is changed for the
// first time: then the one that `relevo init` made counts. It never holds a private key.
type Authorities struct {
	Certs [][]byte `json:"certs,omitempty"` // DER, the one that issues first
	Cross []byte   `json:"cross,omitempty"` // DER: the new CA's key, signed by the old CA
	// Stage is the step of a change. 0: there is none. 1: the new CA, the second of Certs, is
	// trusted as well, and the change can still be cancelled. 2: the new CA is the first of Certs
	// and issues. When the old CA is dropped, Stage is 0 again.
	Stage   int       `json:"stage,omitempty"`
	Renewed []string  `json:"renewed,omitempty"` // members with a certificate by the new CA, by name
	By      string    `json:"by,omitempty"`      // the person who began the change
	At      time.Time `json:"at,omitzero"`       // the cluster's time of day
	// Past holds the Cross of each finished change, the newest last. It proves to a member that was
	// away which CA signs for the cluster now.
	Past [][]byte `json:"past,omitempty"`
}

// maxPast limits the finished changes of the CA that are remembered.
const maxPast = 16

const maxCert = 2 << 10 // bytes of one certificate; they have about 500

// Waiting returns the members that have no certificate by the new CA yet, while the CA is changed.
func (t Trust) Waiting() (out []string) {
	if t.CA.Stage == 0 {
		return nil
	}
	for _, m := range t.Members {
		if _, ok := slices.BinarySearch(t.CA.Renewed, m.Node); !ok || t.CA.Stage == 1 {
			out = append(out, m.Node)
		}
	}
	return out
}

// CASum returns the beginning of the SHA-256 of a CA's certificate (DER). It identifies the CA in
// an [Access].
func CASum(der []byte) []byte {
	sum := sha256.Sum256(der)
	return sum[:caSumSize]
}

const caSumSize = 16

// issues reports whether a CA, given by its CASum, is the one that issues. known is false while a
// holds no CA.
func (a Authorities) issues(sum []byte) (yes, known bool) {
	if len(a.Certs) == 0 {
		return false, false
	}
	return bytes.Equal(sum, CASum(a.Certs[0])), true
}

func (a Authorities) check() error {
	want := map[int]int{0: 1, 1: 2, 2: 2}[a.Stage]
	switch {
	case a.Stage < 0 || a.Stage > 2 || len(a.Certs) != want && !(a.Stage == 0 && len(a.Certs) == 0):
		return fmt.Errorf("CAs: %d at stage %d", len(a.Certs), a.Stage)
	case (a.Stage > 0) != (len(a.Cross) > 0) || len(a.Cross) > maxCert:
		return fmt.Errorf("CAs: a signature of %d bytes of the old one at stage %d", len(a.Cross), a.Stage)
	case len(a.Past) > maxPast || slices.ContainsFunc(a.Past, func(c []byte) bool { return len(c) == 0 || len(c) > maxCert }):
		return fmt.Errorf("CAs: %d changes that have ended, or one of them is proved by nothing", len(a.Past))
	case len(a.Renewed) > maxNodes || a.Stage < 2 && len(a.Renewed) > 0:
		return fmt.Errorf("CAs: %d certificates by the new one at stage %d", len(a.Renewed), a.Stage)
	}
	for _, c := range a.Certs {
		if len(c) == 0 || len(c) > maxCert {
			return fmt.Errorf("CAs: a certificate of %d bytes", len(c))
		}
	}
	before := ""
	for _, n := range a.Renewed {
		if n <= before {
			return fmt.Errorf("CAs: %q after %q", n, before)
		}
		before = n
		if err := checkName("node", n); err != nil {
			return fmt.Errorf("CAs: %w", err)
		}
	}
	return checkText("by", a.By, maxName)
}

// changeCA carries out a command about the CA. t becomes the next state.
func (t *Trust) changeCA(c Command) error {
	was := t.CA
	if c.Op == OpRenewed {
		if yes, _ := was.issues(c.Key); was.Stage != 2 || !yes {
			return errors.New("these certificates are not of the CA that is being changed to")
		}
		next := slices.Clone(was.Renewed)
		for _, n := range c.Nodes {
			if _, ok := t.Member(n); !ok {
				return fmt.Errorf("%s is no member", n)
			}
			if i, ok := slices.BinarySearch(next, n); !ok {
				next = slices.Insert(next, i, n)
			}
		}
		if len(next) > maxNodes {
			return fmt.Errorf("%d members have certificates by the new CA, and %d are possible", len(next), maxNodes)
		}
		t.CA.Renewed = next
		return nil
	}
	if c.Epoch != uint64(was.Stage) {
		return fmt.Errorf("the change of the CA is at stage %d, not %d", was.Stage, c.Epoch)
	}
	next := *c.CA
	issuing := func(a Authorities) []byte {
		if len(a.Certs) == 0 {
			return nil
		}
		return a.Certs[0]
	}
	switch {
	case was.Stage <= 1 && next.Stage == 1: // begin; or begin again with another CA, because the first one's key was lost
		if old := issuing(was); old != nil && !bytes.Equal(old, issuing(next)) {
			return errors.New("the CA that is to be changed is not the one that issues")
		}
		// A token names the CA, so the present tokens would let nobody in.
		t.Tokens = slices.Clone(t.Tokens)
		for i := range t.Tokens {
			t.Tokens[i].Revoked = true
		}
		next.At = c.At
	case was.Stage == 1 && next.Stage == 2:
		if !bytes.Equal(was.Certs[0], next.Certs[1]) || !bytes.Equal(was.Certs[1], next.Certs[0]) {
			return errors.New("they are not the CAs that were agreed on")
		}
		next.At, next.By = was.At, was.By
	case was.Stage == 1 && next.Stage == 0: // cancel: the new CA has issued nothing yet
		if !bytes.Equal(was.Certs[0], issuing(next)) {
			return errors.New("it is not the CA that issues")
		}
		next.At = c.At
	case was.Stage == 2 && next.Stage == 0:
		if !bytes.Equal(was.Certs[0], issuing(next)) {
			return errors.New("it is not the CA that was agreed on")
		}
		next.At, next.By = was.At, was.By
		was.Past = append(slices.Clip(was.Past), was.Cross)
		was.Past = was.Past[max(0, len(was.Past)-maxPast):]
	default:
		return fmt.Errorf("the change of the CA cannot go from stage %d to %d", was.Stage, next.Stage)
	}
	next.Past = was.Past
	t.CA = next
	return nil
}

// accessesOfTrustedCAs returns the accesses without those by CAs that are not trusted any more.
func (s State) accessesOfTrustedCAs(t Trust) []Access {
	if t.CA.Stage != 0 {
		return s.Access
	}
	return slices.DeleteFunc(slices.Clone(s.Access), func(x Access) bool {
		yes, known := t.CA.issues(x.CA)
		return known && !yes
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

// BeginCA makes the members trust a new CA beside the old one (both DER). cross is the new CA's key
// signed by the old CA. stage is the present one: 0, or 1 to take another new CA instead.
func BeginCA(stage int, old, next, cross []byte, by string) Command {
	return Command{Op: OpCA, Epoch: uint64(stage), CA: &Authorities{Certs: [][]byte{old, next}, Cross: cross, Stage: 1, By: sanitize.Line(by, maxText)}}
}

// TurnCA makes the new CA issue from now on.
func TurnCA(a Authorities) Command {
	return Command{Op: OpCA, Epoch: 1, CA: &Authorities{Certs: [][]byte{a.Certs[1], a.Certs[0]}, Cross: a.Cross, Stage: 2}}
}

// EndCA ends the trust in the old CA.
func EndCA(a Authorities) Command {
	return Command{Op: OpCA, Epoch: 2, CA: &Authorities{Certs: a.Certs[:1]}}
}

// CancelCA cancels a change after its first step: the new CA is not trusted any more.
func CancelCA(a Authorities, by string) Command {
	return Command{Op: OpCA, Epoch: 1, CA: &Authorities{Certs: a.Certs[:1], By: sanitize.Line(by, maxText)}}
}

// RenewedBy notes members that have a certificate by the new CA (DER).
func RenewedBy(ca []byte, nodes []string) Command {
	nodes = slices.Clone(nodes)
	slices.Sort(nodes)
	return Command{Op: OpRenewed, Key: CASum(ca), Nodes: nodes}
}
