package poweroff

import (
	"fmt"
	"strings"
	"testing"

	"relevo.dev/relevo/agent/api"
)

func TestPlan(t *testing.T) {
	const usual = "0:a-stop 0:b-prove 1:b 2:a 3:c"
	for name, c := range map[string]struct {
		change         func(*situation)
		steps, warning string
	}{
		"on a voter":     {func(*situation) {}, usual, ""},
		"on the master":  {func(s *situation) { s.here = "a" }, "0:a-stop 0:b-prove 1:b 1:c 2:a", ""},
		"on the standby": {func(s *situation) { s.here = "b" }, "0:a-stop 0:b-prove 1:c 2:a 3:b", ""},
		"dead master":    {func(s *situation) { s.members[0].lost = true }, "1:b 2:c", "left out: a; there is no master"},
		"dead standby":   {func(s *situation) { s.members[1].lost = true }, "0:a-stop 2:a 3:c", "only with a"},
		"with data":      {func(s *situation) { s.members[1].data = []string{"ns.wiki"} }, "0:b-copy " + usual, ""},
		"paused":         {func(s *situation) { s.paused = true }, usual, "only with a"},
		"one voter":      {func(s *situation) { s.voters = 1 }, usual, "fewer than three"},
		"running job":    {func(s *situation) { s.job = "an update" }, usual, "an update is running"},
		"no Kubernetes":  {func(s *situation) { s.members = s.members[2:] }, "2:c", ""},
	} {
		s := situation{here: "c", voters: 3, members: []member{
			{node: "a", role: api.RoleMaster}, {node: "b", role: api.RoleStandby}, {node: "c", role: api.RoleMember}, {node: "d", role: api.RoleGuest}}}
		c.change(&s)
		job := s.plan()
		var steps []string
		for _, st := range job.Steps {
			steps = append(steps, fmt.Sprintf("%d:%s%s", st.Stage, st.Node, strings.TrimPrefix(st.Name, Off)))
		}
		warnings := strings.Join(job.Warnings, "; ")
		if strings.Join(steps, " ") != c.steps || !strings.Contains(warnings, c.warning) || c.warning == "" && warnings != "" {
			t.Errorf("%s: %v, %q; want %s, %q", name, steps, warnings, c.steps, c.warning)
		}
	}
}
