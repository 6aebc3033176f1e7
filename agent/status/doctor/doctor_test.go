package doctor

import (
	"context"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"relevo.dev/relevo/agent/api"
)

func TestCheckThatHangs(t *testing.T) {
	for name, endsWithContext := range map[string]bool{"on a disk": false, "on a socket": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				release := t.Context().Done()
				if endsWithContext {
					release = ctx.Done()
				}
				got := slices.Collect(stream(ctx, func(_ context.Context, report, relay reporter) {
					report(api.Finding{Check: "card"})
					relay(api.Finding{Check: "ports"})
					<-release
					report(api.Finding{Check: "clock"})
				}))
				if len(got) != 3 || got[0].Check != "card" || got[1].Check != "ports" || got[2].Result != api.FindingWrong || !strings.Contains(got[2].What, "after `card`") {
					t.Errorf("got %+v, want the card's finding, the agent's, and one for the rest", got)
				}
			})
		})
	}
}

func TestChecksThatEnd(t *testing.T) {
	got := slices.Collect(stream(t.Context(), func(_ context.Context, report, _ reporter) {
		report()
		report(api.Finding{Check: "card"}, api.Finding{Check: "clock"})
	}))
	if len(got) != 2 || got[0].Check != "card" || got[1].Check != "clock" {
		t.Errorf("got %+v, want the two findings", got)
	}
}

func TestFindingComesBeforeTheNextCheckEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		seen := make(chan struct{})
		for f := range stream(t.Context(), func(_ context.Context, report, _ reporter) {
			report(api.Finding{Check: "card"})
			<-seen
			report(api.Finding{Check: "clock"})
		}) {
			if f.Check == "card" {
				close(seen)
			}
		}
	})
}
