package volumelease

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"

	"relevo.dev/relevo/agent/addons/volumes/storage/steps"
	"relevo.dev/relevo/agent/cluster/rpc"
	"relevo.dev/relevo/agent/lease"
)

// limitedVoter has the limits of a call to a voter of release 9, and grants all else.
type limitedVoter struct{}

func (limitedVoter) PostJSON(_ context.Context, _, _ string, in, out any) error {
	round := in.(lease.VolumeRound)
	if text, _ := json.Marshal(round); len(text) > rpc.MaxMessage || len(round.Renewals) > 48 {
		return errors.New("too much")
	}
	answers := map[string]answer{}
	for _, renewal := range round.Renewals {
		answers[renewal.Name] = answer{Granted: true}
	}
	*out.(*RenewReply) = RenewReply{Answers: answers}
	return nil
}

func TestLargestRoundReachesAVoter(t *testing.T) {
	var round lease.VolumeRound
	for i := range steps.MaxRecords {
		round.Renewals = append(round.Renewals, lease.VolumeRenewal{
			Name:      fmt.Sprint(strings.Repeat("n", 130), i),
			Pods:      slices.Repeat([]uint32{math.MaxUint32}, 64),
			NodeBoot:  strings.Repeat("b", 36),
			CopyFresh: true,
		})
	}
	h := NewHolder(HolderConfig{Peers: limitedVoter{}, Timings: lease.Timings{TTL: ttl}})
	if granted := len(h.askVoter(t.Context(), "n2", round).Answers); granted != steps.MaxRecords {
		t.Errorf("%d leases are granted", granted)
	}
}
