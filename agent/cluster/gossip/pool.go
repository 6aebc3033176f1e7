package gossip

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/hashicorp/serf/serf"

	"relevo.dev/relevo/agent/util/wait"
)

// Status is the state of a member.
type Status string

// The states. Serf does not tell which members it suspects, so there is none for that.
const (
	Alive  Status = "alive"
	Failed Status = "failed" // gone without leaving
	Left   Status = "left"   // left on purpose, or is leaving
)

// Member is a host in the pool.
type Member struct {
	Node   string
	Addr   string // IP address; if the member is gone, the last known one
	Port   int    // gossip port
	Status Status
	Tags   map[string]string // shared: do not modify
}

// MaxTags limits the encoded size of all tags of a member, in bytes. It is memberlist's limit for a
// node's metadata.
const MaxTags = memberlist.MetaMaxSize

// Config holds the settings of a [Pool].
type Config struct {
	Node          string // unique name of this host
	BindAddr      string // IP address to listen on, or 0.0.0.0
	Port          int    // tcp and udp
	AdvertiseAddr string // IP address that the others use; "" = BindAddr
	// Keys holds the keys of 16, 24 or 32 bytes. The first encrypts; the others only decrypt, while
	// the key is rotated.
	Keys [][]byte
	Tags map[string]string
	// MachineTag names the tag that identifies a member's hardware; "" = there is none. With it a
	// host that has changed its address is not taken for two.
	MachineTag string
	// OwnAddr reports whether this host has an address, on any interface; nil = not known. It must
	// be quick.
	OwnAddr func(netip.Addr) bool
	// Believe returns the tags of a member that are credible; nil = all are. It must be quick,
	// and must not modify tags.
	Believe   func(node string, tags map[string]string) map[string]string
	PeersFile string // file with the members' addresses; "" = do not store them
	// Join returns addresses (host:port) that may be members: configured or discovered ones. It is
	// called in every round of joining, every few seconds while this host is alone and else once a
	// minute. It must return when ctx ends. This host's own address may be among them.
	Join func(ctx context.Context) []string
	// Transport opens the network; nil = the real one. Restart calls it again. (Tests in which
	// members fail cannot use memberlist.MockNetwork: sending to a transport that was shut down
	// blocks for ever.)
	Transport func(bindAddr string, port int) (memberlist.NodeAwareTransport, error)
	Log       *slog.Logger
}

// Pool is this host's part in the gossip.
type Pool struct {
	cfg       Config
	log       *slog.Logger
	changes   chan struct{} // these three have a buffer of one
	newTags   chan struct{}
	restart   chan string
	heard     chan string // see [Pool.Heard]
	conflicts *conflicts
	ring      *memberlist.Keyring

	leaving sync.WaitGroup // calls of Serf's Leave; Run waits for them

	mu       sync.Mutex
	serf     *serf.Serf // of the newest session; nil before the first
	running  bool       // serf is not shut down
	tags     map[string]string
	ready    bool
	searched bool
	left     bool
	peers    *peersFile
	nextPeer int // the next one of peers to try

	watchers []chan struct{}
}

// New makes a pool. [Pool.Run] enters it.
func New(cfg Config) (*Pool, error) {
	if len(cfg.Keys) == 0 {
		return nil, errors.New("enter the gossip pool: a key is needed: `relevo init` or `relevo join` makes one")
	}
	ring, err := memberlist.NewKeyring(cfg.Keys, cfg.Keys[0])
	if err != nil {
		return nil, fmt.Errorf("enter the gossip pool: a key of 16, 24 or 32 bytes is needed: %w: `relevo init` or `relevo join` makes one", err)
	}
	if cfg.Node == "" || cfg.Log == nil {
		return nil, errors.New("enter the gossip pool: node and log are needed")
	}
	if err := checkTags(cfg.Tags); err != nil {
		return nil, err
	}
	peers, err := readPeers(cfg.PeersFile)
	if err != nil { // joining works without the file, which is written anew then
		cfg.Log.Error("the stored addresses of the members cannot be read: only configured and discovered ones are tried", "err", err)
	}
	return &Pool{cfg: cfg, log: cfg.Log, ring: ring,
		changes: make(chan struct{}, 1), newTags: make(chan struct{}, 1), restart: make(chan string, 1), heard: make(chan string, perRound),
		conflicts: newConflicts(cfg), tags: maps.Clone(cfg.Tags), peers: peers}, nil
}

// tagsSize returns the size of tags as Serf encodes them: one byte of its own, then MessagePack in
// its old form.
func tagsSize(tags map[string]string) int {
	head := func(n, small int) int {
		if n < small {
			return 1
		}
		return 3
	}
	size := 1 + head(len(tags), 16)
	for k, v := range tags {
		size += head(len(k), 32) + len(k) + head(len(v), 32) + len(v)
	}
	return size
}

// checkTags fails if the tags are too large.
func checkTags(tags map[string]string) error {
	if size := tagsSize(tags); size > MaxTags {
		return fmt.Errorf("the tags of this member have %d bytes, and gossip carries at most %d", size, MaxTags)
	}
	return nil
}

// settings returns Serf's configuration for small boards on a LAN. Gossip every 500 ms and a probe
// every 2 s cost 35 M ARM instructions a minute instead of 61 M, and 20 wake-ups a second instead
// of 50 (measured with 4 members). The price is that a dead host is declared failed some seconds
// later. That is acceptable because the lease, not the gossip, decides about a failover.
func (p *Pool) settings(advertise string, events chan<- serf.Event) (*serf.Config, error) {
	bind := cmp.Or(p.cfg.BindAddr, "0.0.0.0")
	if bind == cmp.Or(p.cfg.AdvertiseAddr, bind) && bind != "0.0.0.0" && bind != "::" {
		bind = advertise // this host's only address, which may have changed
	}
	ml := memberlist.DefaultLANConfig()
	ml.BindAddr, ml.BindPort = bind, p.cfg.Port
	ml.AdvertiseAddr, ml.AdvertisePort = advertise, p.cfg.Port
	ml.Keyring = p.ring
	ml.EnableCompression = false // it allocates 64 KiB for each packet; members read both forms
	ml.GossipInterval = 500 * time.Millisecond
	// Each member passes a change on six times, and twelve times from ten members on. In one round those packets go to
	// different members. With memberlist's four, up to 3 % of the changes miss somebody. At rest no round sends anything.
	ml.RetransmitMult = 6
	ml.GossipNodes = 6
	ml.ProbeInterval, ml.ProbeTimeout = 2*time.Second, time.Second
	ml.SuspicionMult = 3 // with slower probes that gives 6 s to object; the LAN profile has 4 s
	ml.PushPullInterval = time.Minute
	ml.DeadNodeReclaimTime = time.Second // a host may come back with a new address
	ml.TCPTimeout = 3 * time.Second      // enough on a LAN; it also limits the time that an end takes
	ml.Logger = newLogger(p.log)

	c := serf.DefaultConfig()
	c.Init()
	c.NodeName = p.cfg.Node
	c.MemberlistConfig = ml
	c.EventCh = events
	c.Logger, c.LogOutput = ml.Logger, nil
	c.Merge = p.conflicts
	c.DisableCoordinates = true
	c.EnableNameConflictResolution = false         // see the package comment
	c.ReconnectTimeout = 10 * 365 * 24 * time.Hour // never give up a failed member
	c.TombstoneTimeout = 24 * time.Hour
	c.BroadcastTimeout = 2 * ml.GossipInterval // after that, a small pool only repeats itself
	c.LeavePropagateDelay = time.Second
	c.MsgpackUseNewTimeFormat = true
	return c, nil
}

// Changes receives a value after something about the members changed, or may have changed; one
// value may stand for several changes.
func (p *Pool) Changes() <-chan struct{} { return p.changes }

// Watch returns a channel like Changes for another reader. [Pool.Unwatch] ends it.
func (p *Pool) Watch() <-chan struct{} {
	w := make(chan struct{}, 1)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.watchers = append(p.watchers, w)
	return w
}

// Unwatch ends a Watch.
func (p *Pool) Unwatch(w <-chan struct{}) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.watchers = slices.DeleteFunc(p.watchers, func(o chan struct{}) bool { return o == w })
}

// changed signals a change to all readers.
func (p *Pool) changed() {
	wait.Wake(p.changes)
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, w := range p.watchers {
		wait.Wake(w)
	}
}

// Ready reports whether this host has found its place in the pool: it has met another member, or a
// first round of joining has found that none is known. Once true it stays true.
func (p *Pool) Ready() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.ready
}

// Searched reports whether this host is [Pool.Ready], or has tried a first round of joining in vain. From then on a
// member that is missing is away, and not just yet to be met.
func (p *Pool) Searched() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.ready || p.searched
}

// Err returns an [ErrNameConflict] while another host uses this host's name, else nil. The pool
// goes on all the same.
func (p *Pool) Err() error { return p.conflicts.err() }

// currentSerf returns the newest Serf; nil before Run.
func (p *Pool) currentSerf() *serf.Serf {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.serf
}

// Members returns all known members sorted by name, this host included. Before Run there are none.
func (p *Pool) Members() []Member {
	s := p.currentSerf()
	if s == nil {
		return nil
	}
	list := s.Members()
	out := make([]Member, len(list))
	for i := range list {
		out[i] = p.convert(&list[i])
	}
	slices.SortStableFunc(out, func(x, y Member) int { return cmp.Compare(x.Node, y.Node) })
	return out
}

// Member returns one member.
func (p *Pool) Member(node string) (Member, bool) {
	s := p.currentSerf()
	if s == nil {
		return Member{}, false
	}
	for _, m := range s.Members() {
		if m.Name == node {
			return p.convert(&m), true
		}
	}
	return Member{}, false
}

// convert does not copy the tags: Serf replaces that map, and never modifies it.
func (p *Pool) convert(m *serf.Member) Member {
	tags := m.Tags
	if p.cfg.Believe != nil {
		tags = p.cfg.Believe(m.Name, tags)
	}
	return Member{m.Name, m.Addr.String(), int(m.Port), status(m.Status), tags}
}

// status converts Serf's state of a member.
func status(s serf.MemberStatus) Status {
	switch s {
	case serf.StatusAlive:
		return Alive
	case serf.StatusLeaving, serf.StatusLeft:
		return Left
	}
	return Failed
}

// Lookup returns the last known IP address of a member, even if it is gone or was met before this
// agent started. False: this host never met it.
func (p *Pool) Lookup(node string) (addr string, ok bool) {
	if m, ok := p.Member(node); ok {
		return m.Addr, true
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, k := range p.peers.known {
		if k.node == node {
			return k.addr.Addr().String(), true
		}
	}
	return "", false
}

// Known returns the names of all members that this host ever met.
func (p *Pool) Known() []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	var out []string
	for _, k := range p.peers.known {
		out = append(out, k.node)
	}
	return out
}

// Rival returns the address of another host that claims this host's name, once the conflict has
// lasted long enough to be real.
func (p *Pool) Rival() (addr string, ok bool) {
	if p.conflicts.err() == nil {
		return "", false
	}
	return p.conflicts.rival()
}

// SetTags replaces this member's tags. If their encoded size exceeds [MaxTags] it fails, and the
// old ones stay. It does not wait: Run sends the tags, and only if they have changed.
func (p *Pool) SetTags(tags map[string]string) error {
	if err := checkTags(tags); err != nil {
		return err
	}
	p.mu.Lock()
	same := maps.Equal(tags, p.tags)
	p.tags = maps.Clone(tags)
	p.mu.Unlock()
	if !same {
		wait.Wake(p.newTags)
	}
	return nil
}

// SetKeys changes the keys at once: the first encrypts, the others only decrypt.
func (p *Pool) SetKeys(keys [][]byte) error {
	if len(keys) == 0 {
		return errors.New("change the gossip keys: there are none")
	}
	for _, k := range keys {
		if err := p.ring.AddKey(k); err != nil {
			return fmt.Errorf("change the gossip keys: %w", err)
		}
	}
	if err := p.ring.UseKey(keys[0]); err != nil {
		return fmt.Errorf("change the gossip keys: %w", err)
	}
	for _, k := range p.ring.GetKeys() {
		if !slices.ContainsFunc(keys, func(o []byte) bool { return bytes.Equal(o, k) }) {
			if err := p.ring.RemoveKey(k); err != nil {
				return fmt.Errorf("change the gossip keys: %w", err)
			}
		}
	}
	return nil
}

// Restart takes part from another address, after this host has lost the old one: it leaves and
// enters again, unless [Pool.Leave] was called. It does not wait.
func (p *Pool) Restart(advertiseAddr string) {
	for {
		select {
		case p.restart <- advertiseAddr:
			return
		case <-p.restart: // the newest counts
		}
	}
}

// Leave tells the others that this host leaves on purpose, and joins no more. It waits until they
// should know, some seconds at most, or until ctx ends. Run goes on until its own context ends.
func (p *Pool) Leave(ctx context.Context) error {
	done := make(chan error, 1)
	p.mu.Lock()
	p.left = true
	s, running := p.serf, p.running
	if running {
		p.leaving.Go(func() { done <- s.Leave() }) // takes at most 3 s, see settings
	}
	p.mu.Unlock()
	if !running {
		return nil
	}
	select {
	case err := <-done:
		if err != nil {
			return fmt.Errorf("leave the gossip pool: %w", err)
		}
		return nil
	case <-ctx.Done():
		return fmt.Errorf("leave the gossip pool: %w; the others will see a failure instead", ctx.Err())
	}
}

// Remove declares that a failed member has left for good. Use it only for a member that does not
// come back: a live one would be told to leave.
func (p *Pool) Remove(node string) error {
	s := p.currentSerf()
	if s == nil {
		return errors.New("this host is not in the pool")
	}
	_ = s.RemoveFailedNode(node) // It fails only if the broadcast outlasts its timeout, and that goes on.
	return nil
}
