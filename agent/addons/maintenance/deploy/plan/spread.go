package plan

import "relevo.dev/relevo/agent/addons/maintenance/jobs"

// SpreadFacts tells whether Traefik and CoreDNS run on every candidate.
type SpreadFacts struct {
	Chosen     bool     `json:"chosen,omitempty"` // the owner has turned it on or off
	On         bool     `json:"on,omitempty"`
	Exceptions []string `json:"exceptions,omitempty"`
}

const (
	spreadOffer = "the master and each standby get a pod of k3s's Traefik and CoreDNS, so that services answer sooner after a failover; " +
		"that replaces any present ones, and takes up to 150 MB of memory on each of these hosts: --spread=false leaves it out"
	spreadUndo = "Traefik goes back to one pod and CoreDNS to two, on any hosts"
)

// addSpread adds the step that stores a new choice. The master's agent follows later candidates by itself.
func (d *Draft) addSpread(j *jobs.Builder) {
	var now SpreadFacts
	switch server := d.master.API; {
	case server != nil:
		now = server.Spread
	case !d.needsChange(d.master), d.master.Server && !d.master.Marker.Half(): // an earlier choice is unknown
		if d.spec.Spread != nil {
			j.Obstacles = append(j.Obstacles, "--spread needs a running k3s on "+d.master.Node+": `relevo status` shows what it has")
		}
		return
	}
	on := now.On || !now.Chosen
	if d.spec.Spread != nil {
		on = *d.spec.Spread
	}
	switch {
	case now.On && on:
		j.Warnings = append(j.Warnings, now.Exceptions...)
		return
	case now.Chosen && on == now.On, on && len(d.boardsWhere(d.runsServer)) < 2:
		return
	case on:
		j.Warnings = append(j.Warnings, spreadOffer)
		for _, exception := range now.Exceptions {
			j.Warnings = append(j.Warnings, "an exception: "+exception)
		}
	case now.On:
		j.Warnings = append(j.Warnings, spreadUndo)
	}
	j.Next()
	j.Add(d.master.Node, Args{NoSpread: !on}, Spread)
}
