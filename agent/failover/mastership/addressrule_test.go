package mastership

import (
	"testing"
	"time"

	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/lease"
)

func TestStandbyClaim(t *testing.T) {
	const master, first = 0, 1
	lost := standbyClaim{mayKeep: true, missesMaster: true, justLost: true, rank: 1}
	gone := standbyClaim{mayKeep: true, missesMaster: true, rank: 1}
	alive := standbyClaim{mayKeep: true, rank: 1}
	for name, c := range map[string]struct {
		change func(v *standbyView, members []gossip.Member)
		want   standbyClaim
	}{
		"the heartbeats have stopped": {func(*standbyView, []gossip.Member) {}, lost},
		"they arrive":                 {func(v *standbyView, _ []gossip.Member) { v.silentFor, v.members = time.Second, nil }, standbyClaim{}},
		"only the replica is broken":  {func(v *standbyView, _ []gossip.Member) { v.silentFor = time.Hour }, alive},
		"there never was one":         {func(v *standbyView, _ []gossip.Member) { v.heardTerm = 0 }, alive},
		"the master has long failed":  {func(v *standbyView, m []gossip.Member) { v.silentFor, m[master].Status = time.Hour, gossip.Failed }, gone},
		"the next has yet to serve":   {func(v *standbyView, _ []gossip.Member) { v.fact.Term++ }, gone},
		"the term is released":        {func(v *standbyView, _ []gossip.Member) { v.fact.Released = true }, gone},
		"no master ever":              {func(v *standbyView, _ []gossip.Member) { v.fact = lease.Fact{} }, standbyClaim{}},
		"paused":                      {func(v *standbyView, _ []gossip.Member) { v.fact.Pause = lease.Paused }, standbyClaim{}},
		"the first standby is lost": {
			func(_ *standbyView, m []gossip.Member) { m[first].Status = gossip.Failed },
			standbyClaim{mayKeep: true, missesMaster: true, justLost: true},
		},
	} {
		members := []gossip.Member{
			{Node: "a", Tags: map[string]string{cluster.TagCandidate: "1", cluster.TagRole: "master", cluster.TagTerm: "3"}},
			{Node: "b", Tags: map[string]string{cluster.TagCandidate: "1"}},
			{Node: "bb", Tags: map[string]string{cluster.TagHasVote: "1"}},
			{Node: "c", Tags: map[string]string{cluster.TagCandidate: "1"}},
			{Node: "d", Tags: map[string]string{cluster.TagCandidate: "1"}},
		}
		for i := range members {
			members[i].Status = gossip.Alive
		}
		view := standbyView{node: "c", fact: lease.Fact{Term: 3, Holder: "a"}, timings: lease.Timings{TTL: 6 * time.Second},
			heardTerm: 3, silentFor: 2 * time.Second, members: func() []gossip.Member { return members }}
		c.change(&view, members)
		if got := view.claim(); got != c.want {
			t.Errorf("%s: %+v, want %+v", name, got, c.want)
		}
	}
}

var (
	asStandby = addressClaim{missesMaster: true}
	asBooted  = addressClaim{lastMaster: true}
	asLapsed  = addressClaim{lastMaster: true, mayRun: true}
)

func TestAddressStep(t *testing.T) {
	for name, c := range map[string]struct {
		state addressState
		want  addressStep
	}{
		"the last master needs no witness": {addressState{claim: asLapsed}, serveAddress},
		"it has heard another":             {addressState{claim: asLapsed, has: true, silenceLeft: time.Second}, leaveAddress},
		"its API is not silenced":          {addressState{claim: asLapsed, has: true, apiExposed: true}, leaveAddress},
		"it has stalled":                   {addressState{claim: asLapsed, has: true, stale: true}, awaitProbe},
		"a standby before its first probe": {addressState{claim: asStandby, silenceLeft: silenceOfLoss}, leaveAddress},
		"after it":                         {addressState{claim: asStandby, silenceLeft: witnessLead}, askWitnesses},
		"the witnesses are quicker":        {addressState{claim: asStandby, silenceLeft: quickProbe, testimony: vacant}, leaveAddress},
		"they are slower":                  {addressState{claim: asStandby, testimony: awaited}, awaitProbe},
		"they hear the master":             {addressState{claim: asStandby, testimony: answered}, leaveAddress},
		"they do not":                      {addressState{claim: asStandby, testimony: vacant}, serveAddress},
		"there is none":                    {addressState{claim: asStandby, testimony: noWitness}, serveAddress},
		"a borrower asks no more":          {addressState{claim: asStandby, has: true}, serveAddress},
	} {
		if got := c.state.decide(); got != c.want {
			t.Errorf("%s: step %d, want %d", name, got, c.want)
		}
	}
}

func TestSilenceAfterProbe(t *testing.T) {
	second := asStandby
	second.rank = 1
	for name, c := range map[string]struct {
		claim addressClaim
		has   bool
		seen  sighting
		want  time.Duration
	}{
		"nobody":                              {asStandby, false, sawNobody, 0},
		"the master is back":                  {asStandby, true, sawOwner, silenceInDoubt},
		"the second standby waits longer":     {second, false, sawOwner, silenceInDoubt + silencePerRank},
		"a standby without a cable":           {asStandby, true, probeFailed, silenceInDoubt},
		"any borrower keeps a standby away":   {asStandby, false, sawLaterBorrower, silenceInDoubt},
		"of two borrowers one stays":          {asStandby, true, sawLaterBorrower, 0},
		"and the other goes":                  {asStandby, true, sawFirstBorrower, silenceInDoubt},
		"a former master hears its successor": {asLapsed, true, sawOwner, silenceAfterOwner * 3 / 2},
		"it comes first when a cable returns": {asLapsed, false, probeFailed, slowProbe},
		"and before a borrower":               {asLapsed, false, sawFirstBorrower, 0},
		"unless it has booted":                {asBooted, false, sawLaterBorrower, silenceInDoubt},
		"and does not have the address yet":   {asBooted, true, sawFirstBorrower, 0},
	} {
		before := addressState{claim: c.claim, has: c.has, silenceLeft: quickProbe, testimony: vacant}
		got := before.after(c.seen, quickProbe, 0.5)
		if keepsTestimony := got.testimony == vacant; got.silenceLeft != c.want || keepsTestimony != (c.want == 0) {
			t.Errorf("%s: %+v, want a silence of %v", name, got, c.want)
		}
	}
}
