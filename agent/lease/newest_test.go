package lease

import "testing"

func TestPrecedence(t *testing.T) {
	type at = DataPosition
	resumes := Comparison{Node: "n1", Term: 5, Served: 5, Previous: "n2", Own: at{Term: 5, Revision: 100}}
	with := func(c Comparison, change func(*Comparison)) Comparison {
		change(&c)
		return c
	}
	afterCut := with(resumes, func(c *Comparison) { c.WentDown, c.Storer = true, true })
	standby := with(resumes, func(c *Comparison) { c.Term, c.Replica = 6, true })
	forced := with(standby, func(c *Comparison) { c.Chosen = true })
	const serves, offers, waits = "serves", "offers", "waits"
	for _, c := range []struct {
		name         string
		holder       Comparison
		other        at // the zero value is silent
		acknowledged uint64
		want         string
	}{
		{"equal", resumes, at{Term: 5, Revision: 100}, 100, serves},
		{"image of this term", resumes, at{Term: 5, Revision: 101}, 0, waits},
		{"image without data", with(resumes, func(c *Comparison) { c.Own = at{} }), at{Term: 5, Revision: 100}, 0, waits},
		{"writes that an earlier term lost", resumes, at{Term: 4, Revision: 900}, 0, serves},
		{"the voters went back, too", afterCut, at{Term: 7, Revision: 2_000_100, Lasting: 90}, 0, waits},
		{"new term on an old image", standby, at{Term: 5, Revision: 101}, 0, waits},
		{"failed promotion", with(standby, func(c *Comparison) { c.Term = 7 }), at{Term: 6, Revision: 1_000_100, Inherited: 100}, 0, serves},
		{"failed promotion of newer data", with(standby, func(c *Comparison) { c.Term = 7 }), at{Term: 6, Revision: 1_000_101, Inherited: 101}, 0, waits},
		{"forced", forced, at{Term: 5, Revision: 101}, 101, serves},
		{"forced, and rewound later", with(forced, func(c *Comparison) { c.Served = 6 }), at{Term: 6, Revision: 1_000_100}, 0, waits},

		{"a dead standby", afterCut, at{}, 100, serves},
		{"an old image beside it", afterCut, at{}, 101, waits},
		{"whose loss is accepted", with(afterCut, func(c *Comparison) { c.AcceptsLoss = true }), at{}, 101, serves},
		{"or forced", forced, at{}, 101, serves},
		{"an old image, and nobody has more", afterCut, at{Term: 5, Revision: 100}, 101, serves},

		{"Leases on an unfit standby", afterCut, at{Term: 5, Revision: 103, Lasting: 99}, 0, serves},
		{"Leases on a ready standby", afterCut, at{Term: 5, Revision: 103, Lasting: 99, Ready: true}, 0, offers},
		{"Leases whose revisions would be given out again", resumes, at{Term: 5, Revision: 103, Lasting: 99}, 0, offers},
		{"the offer was not taken", with(afterCut, func(c *Comparison) { c.Term, c.Previous = 6, "n1" }), at{Term: 5, Revision: 103, Lasting: 99, Ready: true}, 0, serves},
		{"nor by way of another host", with(afterCut, func(c *Comparison) { c.Term = 7 }), at{Term: 5, Revision: 103, Lasting: 99, Ready: true}, 0, serves},
		{"a write under way", afterCut, at{Term: 5, Revision: 101, Lasting: 101, Answered: 100}, 0, offers},
		{"acknowledged writes", afterCut, at{Term: 5, Revision: 102, Lasting: 102, Answered: 101}, 0, waits},
		{"as a voter knows", afterCut, at{Term: 5, Revision: 101, Lasting: 101, Answered: 100}, 101, waits},
		{"without a witness", afterCut, at{Term: 5, Revision: 101, Lasting: 101}, 0, waits},
		{"the master's card was late", with(afterCut, func(c *Comparison) { c.Storer = false }), at{Term: 5, Revision: 101, Answered: 100}, 0, waits},
		{"it was stopped in order", with(afterCut, func(c *Comparison) { c.WentDown = false }), at{Term: 5, Revision: 101, Answered: 100}, 0, waits},
		{"a storer behind the master", with(standby, func(c *Comparison) { c.Storer = true }), at{Term: 5, Revision: 103}, 100, offers},
	} {
		answers := map[string]at{"v3": {Acknowledged: c.acknowledged}}
		silent := []string{"n2"}
		if c.other != (at{}) {
			answers["n2"] = c.other
			silent = nil
		}
		want := map[string]Precedence{offers: {Node: "n2"}, waits: {Node: "n2", Binding: true}}[c.want]
		if got := c.holder.Precedence(answers, silent); got.Node != want.Node || got.Binding != want.Binding {
			t.Errorf("%s: the holder %s, but got %+v", c.name, c.want, got)
		}
	}
	if got := resumes.Precedence(map[string]at{"n2": {Term: 5, Revision: 105}, "n3": {Term: 5, Revision: 109}, "n4": {Term: 5, Revision: 107}}, nil); got.Node != "n3" {
		t.Errorf("the newest is %+v", got)
	}
	if !resumes.WaitsFor("n2") || standby.WaitsFor("n2") || !standby.WaitsFor("n3") || forced.WaitsFor("n3") {
		t.Error("the wrong hosts are awaited")
	}
}
