package status

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/events/audit"
	"relevo.dev/relevo/agent/util/sanitize"
)

func TestWithoutRepeats(t *testing.T) {
	at := time.Date(2026, 1, 1, 12, 0, 0, 0, time.UTC)
	asked := api.AuditRecord{Node: "n2", At: at, By: "ann", From: "the socket, uid 0", Action: "pause", Outcome: api.Carried}
	repeat := api.AuditRecord{Node: "v3", At: at.Add(time.Second), By: "ann", From: audit.FromMember + "n2", Action: "pause", Outcome: api.Carried}
	later, other, own, refused := repeat, repeat, repeat, asked
	later.At = at.Add(time.Hour) // n2 has no record of it
	other.Target = "n1"
	own.Node = "n2" // it names itself as the sender
	refused.Outcome = api.Refused
	for _, c := range []struct{ all, want []api.AuditRecord }{
		{[]api.AuditRecord{asked, repeat}, []api.AuditRecord{asked}},
		{[]api.AuditRecord{repeat, asked}, []api.AuditRecord{asked}},
		{[]api.AuditRecord{repeat}, []api.AuditRecord{repeat}},
		{[]api.AuditRecord{asked, later}, []api.AuditRecord{asked, later}},
		{[]api.AuditRecord{asked, other}, []api.AuditRecord{asked, other}},
		{[]api.AuditRecord{own}, []api.AuditRecord{own}},
		{[]api.AuditRecord{refused, repeat}, []api.AuditRecord{refused, repeat}},
	} {
		if got := withoutRepeats(slices.Clone(c.all)); !slices.Equal(got, c.want) {
			t.Errorf("%+v became %+v", c.all, got)
		}
	}
}

// FuzzAudited checks that the records of one member cannot spoil the answer, which has those of all
// others.
func FuzzAudited(f *testing.F) {
	f.Add([]byte(`{"records":[{"at":"9999-12-31T23:59:59-23:59","action":"pause","by":"n1"}]}`))
	f.Add([]byte(`{"records":[{"at":"0000-01-01T00:00:00+01:00","term":18446744073709551615,"why":"` + strings.Repeat("<", 5000) + `"}]}`))
	f.Fuzz(func(t *testing.T, b []byte) {
		var reply auditReply
		if json.Unmarshal(b, &reply) != nil {
			return
		}
		out := recordsOf("m4", reply)
		if _, err := json.Marshal(out); err != nil {
			t.Error(err)
		}
		for _, r := range out {
			if r.Node != "m4" || len(r.Why) > sanitize.MaxText {
				t.Errorf("%+v", r)
			}
		}
	})
}

func TestRecordsOf(t *testing.T) {
	at := time.Date(2026, 5, 1, 12, 0, 0, 0, time.FixedZone("", 3600))
	reply := auditReply{slices.Repeat([]audit.Record{{At: at, Node: "n1", Action: "pause", By: "ann"}}, maxAudit+1)}
	out := recordsOf("n2", reply)
	if len(out) != maxAudit || out[0] != (api.AuditRecord{At: at.UTC(), Node: "n2", Action: "pause", By: "ann"}) {
		t.Errorf("%d records, the first %+v", len(out), out[0])
	}
}
