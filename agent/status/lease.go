package status

import (
	"fmt"
	"math"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/lease"
)

// leaseWatched is how long renewals are observed before they say something about the network.
const leaseWatched = time.Hour

// leaseFindings judges lease_ttl: on the master, and on any host where it is shorter than the default.
func (r *Reporter) leaseFindings() []api.Finding {
	ttl := r.cluster.Config.LeaseTTL
	worst, over := r.parts.Mastership.Lateness()
	if over == 0 && ttl >= config.DefaultLeaseTTL {
		return nil
	}
	f := judgeLease(ttl, worst, over)
	if held := r.cluster.Quorum.State().TTL; held > ttl {
		f.What += fmt.Sprintf("; until the next change of master, a failover still waits for %s", config.Short(held))
	}
	return []api.Finding{f}
}

// judgeLease tells which lease_ttl the network carries, from how late the renewals of a master were at worst.
// It never advises less than the default: links renegotiate too rarely to show in a day's renewals.
func judgeLease(ttl, worst, over time.Duration) api.Finding {
	f := api.Finding{Check: "lease", Result: api.FindingOK, What: "lease_ttl is " + config.Short(ttl)}
	least := config.DefaultLeaseTTL
	if over >= leaseWatched {
		f.What += fmt.Sprintf("; renewals were at most %v late in the last %s", worst.Round(time.Millisecond), config.Short(over.Truncate(time.Hour)))
		least = min(max(least, lease.ShortestTTLFor(worst)), lease.MaxTTL)
	}
	advice := fmt.Sprintf("set `lease_ttl: %s` on every host and restart the agents one after the other", config.Short(least))
	switch {
	case least > ttl && least == config.DefaultLeaseTTL:
		f.Result = api.FindingWarning
		f.What += "; a network link that renegotiates is away for over 3 s, which can cause a failover"
		f.Do = advice
	case least > ttl:
		f.Result = api.FindingWarning
		f.Do = advice + ", or use a cable and a faster card: a master that cannot renew its lease stops"
	case over < leaseWatched:
		f.Result = api.FindingUnknown
		f.Do = "run `relevo doctor` here again then"
		f.What += fmt.Sprintf("; which one this network carries is known in %.0f min, after an hour as the master", math.Ceil((leaseWatched - over).Minutes()))
	case least < ttl:
		f.What += fmt.Sprintf("; %s would do on this network, and a lost master would be replaced %s sooner", config.Short(least), config.Short(ttl-least))
	}
	return f
}
