package judge

import (
	"slices"

	"relevo.dev/relevo/agent/addons/volumes/volumes/claims"
	"relevo.dev/relevo/agent/api"
)

// Earlier names the claims of a workload that run without their earlier data. It is zero if there are none.
type Earlier struct {
	Record string
	Claims []string
}

// describeEarlier adds that a workload runs without its earlier data, if so. A new claim on another host has joined no
// record, so all of the namespace are searched.
func (w workload) describeEarlier(s *Service) {
	for _, view := range w.cluster.Records {
		if view.Namespace != w.Metadata.Namespace {
			continue
		}
		own := slices.DeleteFunc(view.Record.EarlierClaims(), func(claim string) bool {
			return len(claims.Consumers{w.consumer}.Mounting(claim)) == 0
		})
		if len(own) == 0 {
			continue
		}
		s.Earlier = Earlier{Record: view.Record.Name, Claims: own}
		s.LacksEarlierData = true
		// The restore takes the new claim in, and a namespace would refuse to let it go before that.
		if s.Protectable && !s.Protection.Upgrade {
			s.Protectable = false
			if s.Forecast.Unprotected {
				s.Forecast.Unprotected = false
				s.Forecast.Why = "its new claim has no copy yet"
			}
		}
		if s.Do != "" { // An outage comes first.
			return
		}
		const why = "it runs without its earlier data"
		advice := view.Record.EarlierAdvice()
		switch {
		case s.Why == "":
			s.Explain(api.CauseEarlierData, "", why)
		case s.Incident == "":
			advice = why + ": " + advice
		default: // Advice would make a recovery look as if it needed a person.
			continue
		}
		s.Advise(api.Way{Remedy: api.RemedyRestoreEarlier, Text: advice})
		s.Values.Name = view.Record.Name
	}
}
