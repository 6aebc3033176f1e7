package api

import "fmt"

// VerbSwitchover moves the mastership to a standby without loss: before the master gives its
// term back, the standby's copy is compared with the datastore by checksum. If no standby has
// everything, the old master goes on. Order.To names the standby; DryRun only checks.
const VerbSwitchover Verb = "switchover"

// Plan lists what a switchover, a recovery or a forced failover would do, and whether it is possible.
type Plan struct {
	From     string    `json:"from"` // the master
	To       string    `json:"to"`   // "" = no standby can take over
	Term     uint64    `json:"term"`
	Possible bool      `json:"possible"`
	Checks   []Finding `json:"checks"`
	// Checked is the revision up to which the copy was compared with the datastore; in a forced failover, its last.
	Checked int64 `json:"checked_revision,omitempty"`
	// Lost names the hosts without which VerbRecover goes on. It removes them, unless MayReturn is set.
	Lost      []string `json:"lost,omitempty"`
	MayReturn bool     `json:"may_return,omitempty"`
	// Wait is how long they still have to be missing for that.
	Wait float64 `json:"wait_seconds,omitempty"`
	// Digest stands for the plan of a recovery or a forced failover. An order with it is refused if the plan has changed since.
	Digest string `json:"digest,omitempty"`
}

// Add appends results.
func (p *Plan) Add(c ...Finding) { p.Checks = append(p.Checks, c...) }

// Wrong returns the checks that prevent the change, one line each.
func (p *Plan) Wrong() (lines []string) {
	for _, c := range p.Checks {
		if c.Result == FindingWrong {
			lines = append(lines, fmt.Sprintf("%s: %s", c.Check, c.What))
		}
	}
	return lines
}
