package quorum

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"
)

// Bounds of the replicated trust between members.
const (
	maxTokens     = 32  // tokens; the ones that cannot be used any more are dropped first
	maxRemoved    = 256 // removed names
	maxUses       = 1000
	maxGossipKeys = 3
	keySize       = 32 // bytes of an ed25519 key, a SHA-256 sum, a gossip key
)

// Trust holds the members with their keys, the tokens with which hosts can join, and the removed
// names. Only tokens depend on wall time, because an operator gave them an end.
type Trust struct {
	Version uint64      `json:"version"`           // grows by one with each change
	Tokens  []Token     `json:"tokens,omitempty"`  // oldest first
	Members []Enrolled  `json:"members,omitempty"` // by name
	Removed []Removed   `json:"removed,omitempty"` // oldest first
	Gossip  GossipKeys  `json:"gossip,omitzero"`
	CA      Authorities `json:"ca,omitzero"`
	// Exposed names the former servers that may still have the key of the present CA, oldest first.
	Exposed []string `json:"exposed,omitempty"`
}

// Token lets hosts join. Whoever has its secret can sign for Key; the secret itself is not stored
// anywhere.
type Token struct {
	ID         string    `json:"id"`
	Key        []byte    `json:"key"`   // ed25519 public key
	Until      time.Time `json:"until"` // by the clock of the arbiter
	Uses       int       `json:"uses"`  // number of hosts that may join with it
	Used       int       `json:"used"`
	Node       string    `json:"node,omitempty"`    // the only name that may join with it
	Replace    bool      `json:"replace,omitempty"` // Node may replace a member of that name
	Revoked    bool      `json:"revoked,omitempty"`
	Guest      bool      `json:"guest,omitempty"` // hosts that join with it are guests
	By         string    `json:"by,omitempty"`
	At         time.Time `json:"at"`
	CreatedVia []string  `json:"made,omitempty"` // members through which it was created, see State.createdVia

	// Only a restricted cluster has these, since release 9 halts at a field that it does not know.
	Rank      Rank   `json:"rank,omitempty"`      // of the hosts that join with it, unless they are guests
	Setup     bool   `json:"setup,omitempty"`     // it ends with the first deployment
	Signature []byte `json:"signature,omitempty"` // of [Token.Statement], by the CA
}

// Enrolled is a member with its key. Certificates on that key are renewed, and accepted even if
// they have ended by the clock of the host that verifies them.
type Enrolled struct {
	Node  string    `json:"node"`
	Key   []byte    `json:"key"`             // SHA-256 of the public key (SPKI) in its certificates
	Token string    `json:"token,omitempty"` // the one with which it joined
	At    time.Time `json:"at"`              // the cluster's time of day
	// Guest: the member sees the cluster and decides nothing in it, as long as it is a member.
	Guest bool `json:"guest,omitempty"`
	Rank  Rank `json:"rank,omitempty"` // unless it is a guest
}

// Removed is a name that was removed. If the name is enrolled again, only certificates on its new
// key count.
type Removed struct {
	Node string    `json:"node"`
	Key  []byte    `json:"key,omitempty"` // its key when it was removed; empty if it had none, or in a state stored before keys were recorded
	By   string    `json:"by,omitempty"`
	Why  string    `json:"why,omitempty"`
	At   time.Time `json:"at"`
	CA   []byte    `json:"ca,omitempty"` // the CA that issued then, see CASum; empty: the first one
}

// GossipKeys holds the keys of the gossip pool; the first key encrypts. It is empty until the first rotation; until
// then the members use the key that `relevo init` created.
type GossipKeys struct {
	Keys [][]byte `json:"keys,omitempty"`
	// Stage is the step of a rotation. 0: there is none. 1: members can read the new key. 2: they
	// also encrypt with it. When the old key is dropped, Stage is 0 again.
	Stage int `json:"stage,omitempty"`
	// Known means that a removed member knows the newest key, so another rotation is due.
	Known bool `json:"known,omitempty"`
}

// TokenCode is the reason why a token does not let a host join.
type TokenCode string

// The codes.
const (
	TokenUnknown TokenCode = "unknown"
	TokenExpired TokenCode = "expired"
	TokenRevoked TokenCode = "revoked"
	TokenUsedUp  TokenCode = "used-up"
	TokenName    TokenCode = "other-name" // it is for a host of another name
	NameTaken    TokenCode = "name-taken"
)

// TokenError reports that a token does not let a host join.
type TokenError struct {
	Code TokenCode
	Why  string
}

func (e *TokenError) Error() string { return e.Why }

// Token returns the token with an ID.
func (t Trust) Token(id string) (Token, bool) {
	i := slices.IndexFunc(t.Tokens, func(k Token) bool { return k.ID == id })
	if i < 0 {
		return Token{}, false
	}
	return t.Tokens[i], true
}

// Member returns the member with a name.
func (t Trust) Member(node string) (Enrolled, bool) {
	i, ok := slices.BinarySearchFunc(t.Members, node, func(m Enrolled, n string) int { return cmp.Compare(m.Node, n) })
	if !ok {
		return Enrolled{}, false
	}
	return t.Members[i], true
}

// Replaceable lists the members in whose place a token lets another host join at a time.
func (t Trust) Replaceable(at time.Time) (nodes []string) {
	for _, token := range t.Tokens {
		if token.Replace && token.Usable(at) {
			nodes = append(nodes, token.Node)
		}
	}
	return nodes
}

// Guest reports whether a member is a guest, which decides nothing.
func (t Trust) Guest(node string) bool {
	m, _ := t.Member(node)
	return m.Guest
}

// Admits returns nil if the token with the given id lets a host join under the name node at the time at, and otherwise
// a *TokenError. key identifies the host: if it lost the answer and asks again, that does not count as another use.
func (t Trust) Admits(id, node string, key []byte, at time.Time) error {
	refuse := func(code TokenCode, format string, args ...any) error {
		return &TokenError{code, fmt.Sprintf(format, args...)}
	}
	token, ok := t.Token(id)
	if !ok {
		return refuse(TokenUnknown, "this cluster knows no token %s: it was used up or withdrawn long ago, or is of another cluster; `relevo token create` on a server makes a new one", id)
	}
	existing, isMember := t.Member(node)
	isRetry := isMember && existing.Token == id && bytes.Equal(existing.Key, key)
	switch {
	case token.Revoked:
		return refuse(TokenRevoked, "the token %s was withdrawn: `relevo token create` on a server makes a new one", id)
	case token.Node != "" && token.Node != node:
		return refuse(TokenName, "the token %s is for a host called %s, and this one is %s: use --node, or another token", id, token.Node, node)
	case isRetry:
		return nil
	case at.After(token.Until):
		return refuse(TokenExpired, "the token %s was good until %s, and the clock of the cluster says %s: `relevo token create` on a server makes a new one",
			id, token.Until.UTC().Format(time.RFC3339), at.UTC().Format(time.RFC3339))
	case token.Used >= token.Uses:
		return refuse(TokenUsedUp, "the token %s was used %d times, as often as it may: `relevo token create` on a server makes a new one", id, token.Used)
	case isMember && !token.Replace:
		return refuse(NameTaken, "there is a member called %s already: give this host another name with --node; or, if it takes the place of that host, make a token for that on a server: relevo token create --replace %[1]s", node)
	}
	return nil
}

// changeTrust returns s.Trust after c, which is a command about tokens, members, the CA or the gossip keys. After an
// error the returned Trust must not be used.
func (s State) changeTrust(c Command) (Trust, error) {
	t := s.Trust
	t.Version++
	switch c.Op {
	case OpToken:
		token := *c.Token
		token.Used = 0
		token.Revoked = false
		token.By = c.By
		token.At = c.At
		token.CreatedVia = s.createdVia(c.By)
		if _, ok := t.Token(token.ID); ok {
			return t, fmt.Errorf("there is a token %s already", token.ID)
		}
		if t.CA.Stage == stageNewAccepted {
			return t, errCAChanging
		}
		tokens := slices.Clone(t.Tokens)
		for len(tokens) >= maxTokens {
			i := slices.IndexFunc(tokens, func(o Token) bool { return !o.Usable(c.At) })
			if i < 0 {
				return t, fmt.Errorf("there are %d valid tokens already: withdraw some with `relevo token revoke`", len(tokens))
			}
			tokens = slices.Delete(tokens, i, i+1)
		}
		t.Tokens = append(tokens, token)

	case OpTokenRevoke:
		tokens := slices.Clone(t.Tokens)
		revoked := 0
		for i := range tokens {
			if (tokens[i].ID == c.ID || c.ID == "") && !tokens[i].Revoked {
				tokens[i].Revoked = true
				revoked++
			}
		}
		if revoked == 0 && c.ID != "" {
			return t, fmt.Errorf("there is no token %s that could be withdrawn", c.ID)
		}
		t.Tokens = tokens

	case OpAdmit:
		if err := t.Admits(c.ID, c.Node, c.Key, c.At); err != nil {
			return t, err
		}
		if m, ok := t.Member(c.Node); ok && !bytes.Equal(m.Key, c.Key) {
			// Another board takes the name: certificates on the old key end.
			var err error
			removal := c
			if k, ok := t.Token(c.ID); ok {
				removal.By = k.By
			}
			if t.Removed, err = t.withRemoved(removal, "replaced by another board"); err != nil {
				return t, err
			}
			t.noteLoss(c.Node)
		}
		isRetry := false
		if m, ok := t.Member(c.Node); ok {
			isRetry = m.Token == c.ID && bytes.Equal(m.Key, c.Key)
		}
		if !isRetry {
			t.Tokens = slices.Clone(t.Tokens)
			i := slices.IndexFunc(t.Tokens, func(k Token) bool { return k.ID == c.ID })
			t.Tokens[i].Used++
		}
		err := t.enrol(c)
		return t, err

	case OpEnrol:
		m, isMember := t.Member(c.Node)
		if isMember && bytes.Equal(m.Key, c.Key) {
			return t, fmt.Errorf("%s is enrolled already", c.Node)
		}
		if isMember {
			return t, fmt.Errorf("there is a member called %s already, with another key: `relevo token create --replace %[1]s` on a server lets another host take its place, `relevo remove %[1]s` takes it out", c.Node)
		}
		if i := slices.IndexFunc(t.Removed, func(r Removed) bool { return r.Node == c.Node }); i >= 0 {
			return t, fmt.Errorf("%s was removed from the cluster by %s: it can join again with a token", c.Node, orNobody(t.Removed[i].By))
		}
		err := t.enrol(c)
		return t, err

	case OpReplace:
		var err error
		if t.Removed, err = t.withRemoved(c, "replaced by another board"); err != nil {
			return t, err
		}
		t.noteLoss(c.Node)
		err = t.enrol(c)
		return t, err

	case OpRank:
		err := t.changeRank(c)
		return t, err

	case OpCA:
		err := t.changeCA(c)
		return t, err

	case OpRenewed:
		err := t.noteRenewed(c)
		return t, err

	case OpRemove:
		var err error
		if t.Removed, err = t.withRemoved(c, c.Why); err != nil {
			return t, err
		}
		if !t.isRenamed(c) {
			t.noteLoss(c.Node)
		}
		t.Members = slices.DeleteFunc(slices.Clone(t.Members), func(m Enrolled) bool { return m.Node == c.Node })
		t.CA.Renewed = slices.DeleteFunc(slices.Clone(t.CA.Renewed), func(n string) bool { return n == c.Node })
		t.Gossip.Known = true

	case OpGossipKeys:
		if c.Epoch != uint64(t.Gossip.Stage) {
			return t, fmt.Errorf("the rotation of the gossip key is at stage %d, not %d", t.Gossip.Stage, c.Epoch)
		}
		if c.Keys.Stage == stageNewInUse && (len(t.Gossip.Keys) < 2 || !bytes.Equal(c.Keys.Keys[0], t.Gossip.Keys[1])) {
			return t, errors.New("another gossip key was agreed on meanwhile")
		}
		rotationDue := t.Gossip.Known && c.Keys.Stage != stageNewAccepted // a new key is unknown to removed members
		t.Gossip = *c.Keys
		t.Gossip.Known = rotationDue
	}
	return t, nil
}

// revokeTokens copies the slice, which earlier states share.
func (t *Trust) revokeTokens(ids []string) {
	t.Tokens = slices.Clone(t.Tokens)
	for i, token := range t.Tokens {
		t.Tokens[i].Revoked = token.Revoked || slices.Contains(ids, token.ID)
	}
}

var errCAChanging = errors.New("the CA is being changed, and what is created now would end with the old CA: try again in some seconds; `relevo rotate status` shows the progress")

// Usable reports whether the token is neither revoked, used up nor expired at the given time.
func (k Token) Usable(at time.Time) bool { return !k.Revoked && k.Used < k.Uses && !at.After(k.Until) }

// withRemoved returns a copy of t.Removed that ends with a record of c.Node and its current key. An earlier record of
// that name is dropped.
func (t Trust) withRemoved(c Command, why string) ([]Removed, error) {
	removed := slices.DeleteFunc(slices.Clone(t.Removed), func(r Removed) bool { return r.Node == c.Node })
	if len(removed) >= maxRemoved && t.CA.Stage == stageIdle {
		// The certificates of a member that was removed under a former CA are worthless, so its
		// name can be forgotten.
		if i := slices.IndexFunc(removed, func(r Removed) bool { return t.CA.hasOtherIssuer(r.CA) }); i >= 0 {
			removed = slices.Delete(removed, i, i+1)
		}
	}
	if len(removed) >= maxRemoved {
		return removed, fmt.Errorf("%d names were removed already, and their certificates would count again if one were forgotten: `relevo rotate ca` makes all old certificates worthless", len(removed))
	}
	member, _ := t.Member(c.Node)
	r := Removed{
		Node: c.Node,
		Key:  member.Key,
		By:   c.By,
		Why:  why,
		At:   c.At,
	}
	if len(t.CA.Certs) > 0 {
		r.CA = CASum(t.CA.Certs[0])
	}
	return append(removed, r), nil
}

// enrol adds c.Node with its key to t.Members, or replaces the member of that name. It copies the slice, which earlier
// states share.
func (t *Trust) enrol(c Command) error {
	member := Enrolled{Node: c.Node, Key: c.Key, Token: c.ID, At: c.At}
	member.Rank = c.Rank
	if token, ok := t.Token(c.ID); ok && c.Op == OpAdmit {
		member.Guest = token.Guest
		member.Rank = token.Rank
	}
	i, ok := slices.BinarySearchFunc(t.Members, c.Node, func(m Enrolled, n string) int { return cmp.Compare(m.Node, n) })
	members := slices.Clone(t.Members)
	switch {
	case ok:
		members[i] = member
	case len(members) >= maxNodes:
		return fmt.Errorf("there are %d members already, and no more are possible", len(members))
	default:
		members = slices.Insert(members, i, member)
	}
	t.Members = members
	return nil
}

// Check validates a Trust that came from the disk or from another member.
func (t Trust) Check() error {
	switch {
	case len(t.Tokens) > maxTokens || len(t.Members) > maxNodes || len(t.Removed) > maxRemoved:
		return fmt.Errorf("%d tokens, %d members and %d removed: more than are kept", len(t.Tokens), len(t.Members), len(t.Removed))
	case t.Version == 0 && (len(t.Tokens) > 0 || len(t.Members) > 0 || len(t.Removed) > 0 || len(t.Gossip.Keys) > 0 || len(t.CA.Certs) > 0):
		return errors.New("version 0 is not empty")
	}
	for _, token := range t.Tokens {
		if err := errors.Join(token.check(), checkText("by", token.By, maxName)); err != nil {
			return fmt.Errorf("token: %w", err)
		}
		if token.Used < 0 || token.Used > token.Uses {
			return fmt.Errorf("token %s: used %d times of %d", token.ID, token.Used, token.Uses)
		}
	}
	previous := ""
	for _, m := range t.Members {
		if m.Node <= previous {
			return fmt.Errorf("member %q after %q", m.Node, previous)
		}
		previous = m.Node
		if err := errors.Join(Command{Op: OpEnrol, Node: m.Node, Key: m.Key, ID: m.Token}.check(), m.Rank.check()); err != nil {
			return fmt.Errorf("member: %w", err)
		}
	}
	for _, r := range t.Removed {
		if err := errors.Join(checkName("node", r.Node), checkText("by", r.By, maxName), checkText("why", r.Why, maxText)); err != nil {
			return fmt.Errorf("removed: %w", err)
		}
		if len(r.CA) > caSumSize {
			return fmt.Errorf("removed: %s: the sum of its CA has %d bytes", r.Node, len(r.CA))
		}
		if len(r.Key) != 0 && len(r.Key) != keySize {
			return fmt.Errorf("removed: %s: its key's sum has %d bytes, %d are needed", r.Node, len(r.Key), keySize)
		}
	}
	return errors.Join(t.Gossip.check(), t.CA.check(), t.checkExposed())
}

// check validates the fields that the creator of a token chooses.
func (k Token) check() error {
	errs := []error{checkName("id", k.ID), checkCreatedVia(k.CreatedVia), k.Rank.check()}
	if k.Node != "" {
		errs = append(errs, checkName("node", k.Node))
	}
	switch {
	case len(k.Key) != keySize:
		errs = append(errs, fmt.Errorf("its key has %d bytes, %d are needed", len(k.Key), keySize))
	case len(k.Signature) > 2*keySize:
		errs = append(errs, fmt.Errorf("its signature has %d bytes", len(k.Signature)))
	case k.Uses < 1 || k.Uses > maxUses:
		errs = append(errs, fmt.Errorf("%d uses, 1 to %d are allowed", k.Uses, maxUses))
	case k.Replace && k.Node == "":
		errs = append(errs, errors.New("a token that replaces a member has to name it"))
	case k.Replace && k.Guest:
		errs = append(errs, fmt.Errorf("a guest takes nobody's place: `relevo remove %s` first, and then a token with --guest --node %[1]s", k.Node))
	}
	return errors.Join(errs...)
}

// check validates the number and the size of the keys. A rotation needs two.
func (g GossipKeys) check() error {
	lacksSecondKey := g.Stage > stageIdle && len(g.Keys) < 2
	if len(g.Keys) > maxGossipKeys || g.Stage < stageIdle || g.Stage > stageNewInUse || lacksSecondKey {
		return fmt.Errorf("gossip keys: %d at stage %d", len(g.Keys), g.Stage)
	}
	for _, k := range g.Keys {
		if len(k) != keySize {
			return fmt.Errorf("gossip keys: one of %d bytes, %d are needed", len(k), keySize)
		}
	}
	return nil
}
