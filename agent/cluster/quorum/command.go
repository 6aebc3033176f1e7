package quorum

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"time"

	"relevo.dev/relevo/agent/util/sanitize"
)

// commandVersion is the newest version of log entries that this agent writes and understands. It has to grow with each
// new operation or field, which an agent that does not know it would misunderstand.
const commandVersion = 1

// maxCommand limits one log entry, in bytes: 16 notes of 400 bytes fit, escaped.
const maxCommand = 64 << 10

// ErrNewer means that another voter wrote something that this agent does not know. The agent must
// not go on: its state would differ from that of the others.
var ErrNewer = errors.New("written by a newer relevo: upgrade this agent")

// Op names a command.
type Op string

// The commands, with the fields that they use. State.apply has their conditions.
const (
	OpGrant       Op = "grant"       // Term, Holder, Machine, TTL, Reason, Automatic, Fenced, By, Notes
	OpRelease     Op = "release"     // Term, Holder
	OpMachine     Op = "machine"     // Term, Holder, Machine, TTL
	OpPause       Op = "pause"       // On, Force, By, Why
	OpResumed     Op = "resumed"     // Epoch
	OpInSync      Op = "in-sync"     // Term, Nodes
	OpAcknowledge Op = "acknowledge" // Term
	OpNote        Op = "note"        // Term, Text

	// Trust, see trust.go.
	OpToken       Op = "token"        // Token, By
	OpTokenRevoke Op = "token-revoke" // ID or none, By
	OpAdmit       Op = "admit"        // ID, Node, Key
	OpEnrol       Op = "enrol"        // Node, Key, Rank
	OpRank        Op = "rank"         // Nodes, Rank, By, Force
	OpRemove      Op = "remove"       // Node, By, Why, Force; Nodes has its new name, if it is renamed
	OpGossipKeys  Op = "gossip-keys"  // Epoch, Keys
	OpReplace     Op = "replace"      // Node, Key, Rank, By
	OpCA          Op = "ca"           // Epoch, CA
	OpRenewed     Op = "ca-renewed"   // Key (of the CA), Nodes
)

// Access from outside the cluster, see access.go.
const (
	OpAccess       Op = "access"        // Access
	OpAccessRevoke Op = "access-revoke" // Access (its name), By
)

// Command is one entry of the replicated log. Apply sets V and At.
type Command struct {
	V         int           `json:"v"`
	Op        Op            `json:"op"`
	Term      uint64        `json:"term,omitempty"`
	Holder    string        `json:"holder,omitempty"`
	Machine   uint64        `json:"machine,omitempty"`
	TTL       time.Duration `json:"ttl,omitempty"`
	Reason    string        `json:"reason,omitempty"`
	Automatic bool          `json:"automatic,omitempty"`
	Fenced    bool          `json:"fenced,omitempty"`
	By        string        `json:"by,omitempty"`
	Notes     []string      `json:"notes,omitempty"`
	On        bool          `json:"on,omitempty"`
	Force     bool          `json:"force,omitempty"`
	Epoch     uint64        `json:"epoch,omitempty"`
	Nodes     []string      `json:"nodes,omitempty"`
	Why       string        `json:"why,omitempty"`
	Text      string        `json:"text,omitempty"`
	Access    *Access       `json:"access,omitempty"`
	At        time.Time     `json:"at,omitzero"` // wall clock of the proposer, for people only

	Token *Token       `json:"token,omitempty"`
	ID    string       `json:"id,omitempty"` // of a token
	Node  string       `json:"node,omitempty"`
	Key   []byte       `json:"key,omitempty"` // SHA-256 of a public key; with OpRenewed the CASum
	Keys  *GossipKeys  `json:"keys,omitempty"`
	CA    *Authorities `json:"ca,omitempty"`
	Rank  Rank         `json:"rank,omitempty"`
}

// check validates the shape of c: sizes, names, printable text.
func (c Command) check() error {
	errs := []error{
		checkText("reason", c.Reason, maxText),
		checkText("by", c.By, maxName),
		checkText("why", c.Why, maxText),
		checkText("text", c.Text, maxText),
	}
	if len(c.Notes) > maxNotes {
		errs = append(errs, fmt.Errorf("%d notes, at most %d are allowed", len(c.Notes), maxNotes))
	}
	for _, n := range c.Notes {
		errs = append(errs, checkText("note", n, maxText))
	}
	switch c.Op {
	case OpGrant, OpRelease, OpMachine:
		errs = append(errs, checkName("holder", c.Holder))
		if c.TTL < 0 || c.TTL > maxTTL {
			errs = append(errs, fmt.Errorf("a lease of %v, at most %v are possible", c.TTL, maxTTL))
		}
	case OpInSync:
		if len(c.Nodes) > maxNodes {
			errs = append(errs, fmt.Errorf("%d nodes, at most %d are allowed", len(c.Nodes), maxNodes))
		}
		for _, n := range c.Nodes {
			errs = append(errs, checkName("node", n))
		}
	case OpAccess, OpAccessRevoke:
		errs = append(errs, c.checkAccess())
	case OpNote:
		if c.Text == "" {
			errs = append(errs, errors.New("text is empty"))
		}
	default:
		errs = append(errs, c.checkTrust())
	}
	return errors.Join(errs...)
}

// encode returns c as a log entry.
func (c Command) encode() ([]byte, error) {
	c.V = commandVersion
	if err := c.check(); err != nil {
		return nil, &Refused{Op: c.Op, Why: err.Error()}
	}
	raw, err := json.Marshal(c)
	if err != nil {
		return nil, fmt.Errorf("writing the command %s: %w", c.Op, err)
	}
	if len(raw) > maxCommand {
		return nil, &Refused{Op: c.Op, Why: fmt.Sprintf("it has %d bytes, at most %d are allowed", len(raw), maxCommand)}
	}
	return raw, nil
}

// decode parses a log entry. An error means that this agent cannot know the entry's effect; it
// wraps ErrNewer if a newer agent wrote the entry.
func decode(raw []byte) (Command, error) {
	if len(raw) > maxCommand {
		return Command{}, fmt.Errorf("log entry of %d bytes, at most %d are allowed", len(raw), maxCommand)
	}
	var head struct {
		V  int `json:"v"`
		Op Op  `json:"op"`
	}
	if err := json.Unmarshal(raw, &head); err != nil {
		return Command{}, fmt.Errorf("log entry cannot be read: %w", err)
	}
	if head.V > commandVersion {
		return Command{}, fmt.Errorf("log entry %q has version %d, this agent knows version %d: %w", head.Op, head.V, commandVersion, ErrNewer)
	}
	switch head.Op {
	case OpAccess, OpAccessRevoke:
	case OpGrant, OpRelease, OpMachine, OpPause, OpResumed, OpInSync, OpAcknowledge, OpNote,
		OpToken, OpTokenRevoke, OpAdmit, OpEnrol, OpRemove, OpGossipKeys, OpReplace, OpCA, OpRenewed, OpRank:
	default:
		return Command{}, fmt.Errorf("log entry %q is unknown: %w", head.Op, ErrNewer)
	}
	if head.V < 1 {
		return Command{}, fmt.Errorf("log entry %q has no version", head.Op)
	}
	var c Command
	if err := decodeStrictly(raw, &c); err != nil {
		// An unknown field may change the meaning, and a guess could make the states differ.
		return Command{}, fmt.Errorf("log entry %q: %w: %w", head.Op, err, ErrNewer)
	}
	return c, nil
}

// decodeStrictly decodes exactly one JSON value, and fails on unknown fields.
func decodeStrictly(raw []byte, into any) error {
	dec := json.NewDecoder(bytes.NewReader(raw))
	dec.DisallowUnknownFields()
	if err := dec.Decode(into); err != nil {
		return err
	}
	if _, err := dec.Token(); !errors.Is(err, io.EOF) {
		return errors.New("something follows the value")
	}
	return nil
}

// Grant returns the command that gives the next term to holder, on one machine of that name, with a lease of ttl.
// fenced means that a fence device confirmed that the previous holder is off.
func Grant(term uint64, holder string, machine uint64, ttl time.Duration, reason string, automatic, fenced bool, by string, notes []string) Command {
	if len(notes) > maxNotes {
		notes = notes[:maxNotes]
	}
	sanitized := make([]string, len(notes))
	for i, note := range notes {
		sanitized[i] = sanitize.Line(note, maxText)
	}
	return Command{
		Op:        OpGrant,
		Term:      term,
		Holder:    holder,
		Machine:   machine,
		TTL:       ttl,
		Reason:    sanitize.Line(reason, maxText),
		Automatic: automatic,
		Fenced:    fenced,
		By:        by,
		Notes:     sanitized,
	}
}

// Machine returns the command that records which of the machines called holder has the term, and that its lease may
// last as long as ttl.
func Machine(term uint64, holder string, machine uint64, ttl time.Duration) Command {
	return Command{
		Op:      OpMachine,
		Term:    term,
		Holder:  holder,
		Machine: machine,
		TTL:     ttl,
	}
}

// Release returns the command that ends a term whose holder has stopped.
func Release(term uint64, holder, why string) Command {
	return Command{Op: OpRelease, Term: term, Holder: holder, Why: sanitize.Line(why, maxText)}
}

// Resumed returns the command that completes the end of a pause, after the holder has shown that it knows of the end.
func Resumed(epoch uint64) Command { return Command{Op: OpResumed, Epoch: epoch} }

// SetPause returns the command that begins a pause (on) or ends it. No host is promoted during a pause. force ends the
// pause without waiting for the holder's answer.
func SetPause(on, force bool, by, why string) Command {
	return Command{
		Op:    OpPause,
		On:    on,
		Force: force,
		By:    sanitize.Line(by, maxText),
		Why:   sanitize.Line(why, maxText),
	}
}

// Acknowledge returns the command after which the automatic failovers up to term no longer count against their limit.
func Acknowledge(term uint64) Command { return Command{Op: OpAcknowledge, Term: term} }

// Note returns the command that adds a line to the history of term.
func Note(term uint64, text string) Command {
	return Command{Op: OpNote, Term: term, Text: sanitize.Line(text, maxText)}
}
