package avahi

import (
	"maps"
	"net/netip"
	"time"
)

// A host label is announced under its own name or not at all: people type it, and a web server tells its sites apart
// by it. Several hosts may announce one label, as long as they give it the same address.

const (
	// firstHostRetry is short, because hosts that share a label do not learn of its new address at the same moment.
	firstHostRetry = time.Second
	// lastHostRetry is long, because a device that happens to be off during a retry loses its name.
	lastHostRetry = time.Hour
)

// hostClaim is the state of a host label that should be announced.
type hostClaim struct {
	addr       netip.Addr
	held       bool        // nobody has contested it, and it is announced
	collisions int         // in a row
	retry      *time.Timer // nil unless it waits for its next try
}

// isTaken reports whether another device has the label for longer than a moment.
func (c *hostClaim) isTaken() bool { return c != nil && c.collisions > 1 }

// PublishHosts declares host labels with their addresses, beside those that services have. It ignores invalid labels.
func (a *Announcements) PublishHosts(want map[string]netip.Addr) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if maps.Equal(want, a.declaredHosts) {
		return
	}
	a.declaredHosts = maps.Clone(want)
	a.updateClaims()
}

// TakenHosts returns the declared labels that are left to another device, in lower case.
func (a *Announcements) TakenHosts() map[string]bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	taken := map[string]bool{}
	for label, claim := range a.claims {
		if claim.isTaken() {
			taken[label] = true
		}
	}
	return taken
}

// updateClaims gives each wanted label a claim, and forgets the others. The caller holds the lock.
func (a *Announcements) updateClaims() {
	want := map[string]netip.Addr{}
	for label, addr := range a.declaredHosts {
		if CheckHost(label) == nil && addr.IsValid() {
			want[foldName(label)] = addr.Unmap()
		}
	}
	for _, o := range a.offers {
		if o.Addr.IsValid() {
			want[foldName(o.Host)] = o.Addr
		}
	}
	for label, claim := range a.claims {
		if want[label] == claim.addr {
			continue
		}
		if claim.retry != nil {
			claim.retry.Stop()
		}
		delete(a.claims, label)
	}
	for label, addr := range want {
		if a.claims[label] == nil {
			a.claims[label] = &hostClaim{addr: addr}
		}
	}
	signal(a.offersChanged)
	signal(a.found.changes)
}

// isContested reports whether an offer would lead clients to another device. The caller holds the lock.
func (a *Announcements) isContested(o offer) bool {
	claim := a.claims[foldName(o.Host)]
	return claim != nil && claim.collisions > 0
}

// The methods below are for the backends.

// currentHosts returns the labels that are announced, and those to ask the LAN about.
func (a *Announcements) currentHosts() (held, unchecked map[string]netip.Addr) {
	a.mu.Lock()
	defer a.mu.Unlock()
	held = map[string]netip.Addr{}
	unchecked = map[string]netip.Addr{}
	for label, claim := range a.claims {
		if claim.held {
			held[label] = claim.addr
		} else if claim.retry == nil {
			unchecked[label] = claim.addr
		}
	}
	return held, unchecked
}

// setHostHeld records that no other device has a label.
func (a *Announcements) setHostHeld(label string, addr netip.Addr) {
	a.mu.Lock()
	defer a.mu.Unlock()
	claim := a.claims[label]
	if claim == nil || claim.addr != addr {
		return
	}
	if claim.collisions > 0 {
		signal(a.offersChanged)
		signal(a.found.changes)
	}
	claim.held = true
	claim.collisions = 0
}

// setHostTaken records that another device has a label, and plans the next try.
func (a *Announcements) setHostTaken(label string, addr netip.Addr) {
	a.mu.Lock()
	defer a.mu.Unlock()
	claim := a.claims[label]
	if claim == nil || claim.addr != addr || claim.retry != nil {
		return
	}
	claim.retry = time.AfterFunc(backoff(firstHostRetry, lastHostRetry, claim.collisions), func() {
		a.mu.Lock()
		defer a.mu.Unlock()
		claim.retry = nil
		signal(a.offersChanged)
	})
	wasTaken := claim.isTaken()
	claim.held = false
	claim.collisions++
	if claim.isTaken() && !wasTaken {
		a.cfg.Log.Warn("another device has this host name; leaving it to that device", "host", label+".local")
	}
	maps.DeleteFunc(a.status, func(key string, _ status) bool { return a.isContested(a.offers[key]) })
	signal(a.offersChanged)
	signal(a.found.changes)
}

// recheckHosts has the LAN asked about all labels again, since it may be another LAN now.
func (a *Announcements) recheckHosts() {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, claim := range a.claims {
		claim.held = false
	}
}
