package quorum

import (
	"errors"
	"fmt"
	"slices"
	"time"
	"unicode/utf8"
)

// Bounds of the replicated state. Every voter has all of it in memory and on its SD card, so it
// must stay small.
const (
	maxHistory = 64  // changes of master, the newest last
	maxNotes   = 16  // notes of one change
	maxNodes   = 64  // nodes in one list
	maxText    = 400 // bytes of one reason, note, or "why"
	maxName    = 253 // bytes of a node's, cluster's or person's name (the longest DNS name)
)

// State is all that the voters agree on: the holder of the master lease, the term, and what people
// ordered. It is never changed in place, so readers may keep it; they must not write to its slices.
type State struct {
	Cluster  string        `json:"cluster"`           // ID of the cluster
	Term     uint64        `json:"term"`              // mastership term; 0 = never granted
	Holder   string        `json:"holder"`            // node; "" = nobody
	Machine  uint64        `json:"machine,omitempty"` // identifies the holder's hardware: two machines may use one name
	Released bool          `json:"released"`          // the holder has stopped and ended the term itself
	TTL      time.Duration `json:"ttl,omitempty"`     // longest lease that the holder may count
	Pause    Pause         `json:"pause"`
	InSync   []string      `json:"in_sync,omitempty"` // nodes with the newest data when a holder last served; see Synced
	Served   uint64        `json:"served"`            // term of that holder; 0 = none ever served
	Ack      uint64        `json:"ack"`               // an operator acknowledged the failovers up to this term
	Access   []Access      `json:"access,omitempty"`  // at most maxAccesses
	History  []Change      `json:"history,omitempty"` // at most maxHistory, the newest last
	Trust    Trust         `json:"trust,omitzero"`
}

// PausePhase is the phase of a pause of automatic promotion.
type PausePhase string

// A pause ends in two steps. When an operator ends it (Resuming), the arbiter waits until the holder
// has shown that it knows: until then the holder may run without a lease, and no other node may be
// promoted.
const (
	Running  PausePhase = ""
	Paused   PausePhase = "paused"
	Resuming PausePhase = "resuming"
)

// Pause describes a pause of automatic promotion. Epoch grows by one each time that a pause begins
// or ends, so that one pause can be told from the next.
type Pause struct {
	Phase PausePhase `json:"phase,omitempty"`
	Epoch uint64     `json:"epoch"`
	By    string     `json:"by,omitempty"`
	Why   string     `json:"why,omitempty"`
	At    time.Time  `json:"at,omitzero"` // the cluster's time of day
}

// Change is one change of master, for the history that people read.
type Change struct {
	Term      uint64 `json:"term"`
	Holder    string `json:"holder"`
	Previous  string `json:"previous,omitempty"` // holder of the term before; "" = nobody
	Reason    string `json:"reason"`
	Automatic bool   `json:"automatic"`
	// Released means that Previous had stopped and ended its term; Fenced that a fence device
	// confirmed that it is off.
	Released bool      `json:"released,omitempty"`
	Fenced   bool      `json:"fenced,omitempty"`
	At       time.Time `json:"at"`              // the cluster's time of day
	By       string    `json:"by,omitempty"`    // the operator or node that asked for it
	Notes    []string  `json:"notes,omitempty"` // the evidence, for people
}

// Refused is the error of a command that the replicated state does not permit. Every voter comes to
// the same result, and the state stays as it is.
type Refused struct {
	Op       Op     // the command
	Why      string // the reason, e.g. "term 7 is taken, the next is 8"
	err      error  // the error behind Why, if it has a type of its own
	isResume bool   // the command is an OpPause that ends a pause, which people call resume
}

// Unwrap returns the *TokenError behind the refusal, if there is one.
func (r *Refused) Unwrap() error { return r.err }

// Error returns the command, as people type it, and the reason.
func (r *Refused) Error() string {
	name := string(r.Op)
	if r.isResume {
		name = "resume"
	}
	return name + " refused: " + r.Why
}

// apply returns the state after c, or a *Refused and the unchanged state. It is a pure function: the same state and
// command give the same result on every voter, whatever its clock says.
func (s State) apply(c Command) (State, error) {
	refuse := func(format string, args ...any) (State, error) {
		err := fmt.Errorf(format, args...)
		return s, &Refused{Op: c.Op, Why: err.Error(), err: errors.Unwrap(err), isResume: c.Op == OpPause && !c.On}
	}
	if err := c.check(); err != nil {
		return refuse("%v", err)
	}
	switch c.Op {
	case OpGrant:
		if c.Term != s.Term+1 {
			return refuse("term %d was asked for, the next is %d (term %d is held by %s)", c.Term, s.Term+1, s.Term, orNobody(s.Holder))
		}
		if s.Pause.Phase != Running {
			// The arbiter checks this as well. But a pause may have been agreed on after its check
			// and before this entry, and the holder of a paused cluster runs without a deadline.
			return refuse("the cluster is %s (by %s), nobody is promoted", s.Pause.Phase, orNobody(s.Pause.By))
		}
		s.History = trimHistory(append(slices.Clone(s.History), Change{
			Term:      c.Term,
			Holder:    c.Holder,
			Previous:  s.Holder,
			Reason:    c.Reason,
			Automatic: c.Automatic,
			Released:  s.Released,
			Fenced:    c.Fenced,
			At:        c.At,
			By:        c.By,
			Notes:     c.Notes,
		}))
		s.Term = c.Term
		s.Holder = c.Holder
		s.Machine = c.Machine
		s.TTL = c.TTL
		s.Released = false

	case OpMachine:
		if c.Term != s.Term || c.Holder != s.Holder || s.Released {
			return refuse("%s does not hold term %d: term %d is held by %s", c.Holder, c.Term, s.Term, orNobody(s.Holder))
		}
		if s.Pause.Phase != Running && c.Machine != s.Machine {
			return refuse("the cluster is %s (by %s): its holder may run without a deadline, so another machine called %s cannot have the term", s.Pause.Phase, orNobody(s.Pause.By), c.Holder)
		}
		s.Machine = c.Machine
		s.TTL = max(s.TTL, c.TTL)

	case OpRelease:
		if c.Term != s.Term || c.Holder != s.Holder {
			return refuse("%s cannot give back term %d: term %d is held by %s", c.Holder, c.Term, s.Term, orNobody(s.Holder))
		}
		if s.Released {
			return refuse("term %d was given back already", s.Term)
		}
		s.Released = true

	case OpPause:
		phase := Resuming
		switch {
		case c.On && s.Pause.Phase == Paused:
			return refuse("the cluster is paused already (by %s)", orNobody(s.Pause.By))
		case c.On:
			phase = Paused
		case s.Pause.Phase == Running:
			return refuse("the cluster is not paused: automatic failover is on already, so nothing was changed; `relevo status` tells whether it would work now")
		case c.Force:
			phase = Running // the operator vouches that no holder runs any more
		case s.Pause.Phase == Resuming:
			return refuse("the cluster is resuming already: %s has not answered yet", orNobody(s.Holder))
		}
		s.Pause = Pause{
			Phase: phase,
			Epoch: s.Pause.Epoch + 1,
			By:    c.By,
			Why:   c.Why,
			At:    c.At,
		}

	case OpResumed:
		if s.Pause.Phase != Resuming || s.Pause.Epoch != c.Epoch {
			return refuse("the cluster is not resuming from pause %d", c.Epoch)
		}
		s.Pause = Pause{Epoch: s.Pause.Epoch + 1}

	case OpInSync:
		if c.Term != s.Term || s.Released {
			return refuse("term %d does not serve any more", c.Term)
		}
		s.InSync = slices.Clone(c.Nodes)
		s.Served = c.Term

	case OpAcknowledge:
		if c.Term > s.Term {
			return refuse("term %d was never granted, the newest is %d", c.Term, s.Term)
		}
		if c.Term < s.Ack {
			return refuse("term %d was acknowledged already, up to term %d", c.Term, s.Ack)
		}
		s.Ack = c.Term

	case OpNote:
		i := slices.IndexFunc(s.History, func(h Change) bool { return h.Term == c.Term })
		if i < 0 {
			return refuse("term %d is not in the history", c.Term)
		}
		if len(s.History[i].Notes) >= maxNotes {
			return refuse("term %d has %d notes already", c.Term, maxNotes)
		}
		s.History = slices.Clone(s.History)
		s.History[i].Notes = append(slices.Clone(s.History[i].Notes), c.Text)

	case OpAccess, OpAccessRevoke:
		accesses, err := s.changeAccess(c)
		if err != nil {
			return refuse("%v", err)
		}
		s.Access = accesses
	case OpToken, OpTokenRevoke, OpAdmit, OpEnrol, OpRemove, OpGossipKeys, OpReplace, OpCA, OpRenewed, OpRank:
		trust, err := s.changeTrust(c)
		if err != nil {
			return refuse("%w", err)
		}
		for _, node := range c.distrusted() {
			accesses, tokens := s.IssuedOn(node)
			s.Access = slices.DeleteFunc(slices.Clone(s.Access), func(x Access) bool { return slices.Contains(accesses, x.Name) })
			trust.revokeTokens(tokens)
		}
		s.Trust = trust
		if c.Op == OpCA {
			s.Access = s.accessesOfTrustedCAs(trust)
		}

	default:
		return refuse("this agent does not know the command")
	}
	return s, nil
}

// check validates a state that came from the disk or from another voter.
func (s State) check() error {
	if err := checkName("cluster", s.Cluster); err != nil {
		return err
	}
	if s.Holder != "" {
		if err := checkName("holder", s.Holder); err != nil {
			return err
		}
	}
	switch {
	case s.Term == 0 && (s.Holder != "" || s.Released || len(s.History) > 0):
		return errors.New("term 0 has a holder or a history")
	case s.Term > 0 && s.Holder == "":
		return fmt.Errorf("term %d has no holder", s.Term)
	case s.Served > s.Term || len(s.InSync) > maxNodes:
		return fmt.Errorf("term %d served with %d in sync, the newest is %d", s.Served, len(s.InSync), s.Term)
	case s.Pause.Phase != Running && s.Pause.Phase != Paused && s.Pause.Phase != Resuming:
		return fmt.Errorf("pause: the phase %q is unknown", s.Pause.Phase)
	case s.TTL < 0 || s.TTL > maxTTL:
		return fmt.Errorf("a lease of %v, at most %v are possible", s.TTL, maxTTL)
	case s.Ack > s.Term:
		return fmt.Errorf("term %d is acknowledged, the newest is %d", s.Ack, s.Term)
	case len(s.History) > maxHistory:
		return fmt.Errorf("%d changes in the history, at most %d are kept", len(s.History), maxHistory)
	}
	if err := errors.Join(checkText("by", s.Pause.By, maxName), checkText("why", s.Pause.Why, maxText)); err != nil {
		return fmt.Errorf("pause: %w", err)
	}
	if err := checkAccesses(s.Access); err != nil {
		return err
	}
	previousTerm := uint64(0)
	for _, change := range s.History {
		if change.Term <= previousTerm || change.Term > s.Term {
			return fmt.Errorf("history: term %d after term %d, the newest is %d", change.Term, previousTerm, s.Term)
		}
		previousTerm = change.Term
		grant := Command{
			Op:     OpGrant,
			Term:   change.Term,
			Holder: change.Holder,
			Reason: change.Reason,
			By:     change.By,
			Notes:  change.Notes,
		}
		if err := errors.Join(grant.check(), checkText("previous", change.Previous, maxName)); err != nil {
			return fmt.Errorf("history: term %d: %w", change.Term, err)
		}
	}
	if err := s.Trust.Check(); err != nil {
		return fmt.Errorf("trust: %w", err)
	}
	return nil
}

// trimHistory drops the oldest changes beyond maxHistory.
func trimHistory(h []Change) []Change {
	if n := len(h) - maxHistory; n > 0 {
		h = h[n:]
	}
	return h
}

// orNobody returns name, or "nobody" if it is empty, for messages.
func orNobody(name string) string {
	if name == "" {
		return "nobody"
	}
	return name
}

// checkName validates the name of a host, cluster or node.
func checkName(what, name string) error {
	if name == "" {
		return fmt.Errorf("%s is empty", what)
	}
	if len(name) > maxName {
		return fmt.Errorf("%s has %d bytes, at most %d are allowed", what, len(name), maxName)
	}
	for _, r := range name {
		switch {
		case r >= 'a' && r <= 'z', r >= 'A' && r <= 'Z', r >= '0' && r <= '9', r == '-', r == '.', r == '_':
		default:
			return fmt.Errorf("%s %q has the character %q: letters, digits, '-', '.' and '_' are allowed", what, name, r)
		}
	}
	return nil
}

// checkText validates one printable line, which may end up on an operator's terminal.
func checkText(what, text string, limit int) error {
	if len(text) > limit {
		return fmt.Errorf("%s has %d bytes, at most %d are allowed", what, len(text), limit)
	}
	if !utf8.ValidString(text) {
		return fmt.Errorf("%s is not valid UTF-8", what)
	}
	for _, r := range text {
		if r < ' ' || r == 0x7f {
			return fmt.Errorf("%s has the control character %U: one line of plain text is allowed", what, r)
		}
	}
	return nil
}
