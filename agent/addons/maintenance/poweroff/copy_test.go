package poweroff

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"relevo.dev/relevo/agent/api"
)

// flakyData has the applications notes and wiki on the host a. Its calls fail some times before they succeed.
type flakyData struct {
	listFailures  int
	partial       int // how many a failed list has
	notesFailures int
	wikiHangs     bool

	attempts []string
}

var errBusy = errors.New("busy")

func (d *flakyData) Copied(context.Context) ([]api.App, error) {
	all := []api.App{{Name: "notes", Board: "a"}, {Name: "wiki", Board: "a"}}
	if d.listFailures--; d.listFailures >= 0 {
		return all[:d.partial], errBusy
	}
	return all, nil
}

func (d *flakyData) Copy(ctx context.Context, name string) error {
	d.attempts = append(d.attempts, name)
	switch {
	case name == "wiki" && d.wikiHangs:
		<-ctx.Done()
	case name == "notes" && d.notesFailures > 0:
		d.notesFailures--
		return errBusy
	}
	return ctx.Err()
}

func TestCopies(t *testing.T) {
	const (
		always   = 1000
		complete = "done: copied notes, wiki []"
		unlisted = "[applications and volumes may keep their older copies, since the master has not listed them: busy]"
	)
	for name, c := range map[string]struct {
		data           flakyData
		attempts, says string
	}{
		"no fault":           {flakyData{}, "notes wiki", complete},
		"a late list":        {flakyData{listFailures: 10}, "notes wiki", complete},
		"no list":            {flakyData{listFailures: always}, "", unlisted},
		"half of the list":   {flakyData{listFailures: always, partial: 1}, "notes", "done: copied notes " + unlisted},
		"a passing refusal":  {flakyData{notesFailures: 2}, "notes wiki notes notes", complete},
		"a lasting refusal":  {flakyData{notesFailures: always}, "notes wiki notes notes", "notes keeps its older copy: busy []"},
		"a copy is too slow": {flakyData{wikiHangs: true}, "notes wiki", "wiki keeps its older copy: the 45s for all copies are over []"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := situation{here: "a", voters: 3, members: []member{{node: "a", role: api.RoleMaster}, {node: "b", role: api.RoleStandby}}}
				s.listData(t.Context(), &c.data)
				job := s.plan()
				copyData(t.Context(), &c.data, s.members, job.Steps)
				says := fmt.Sprintf("%s: %s %s", job.Steps[0].State, job.Steps[0].Note, job.Warnings)
				if attempts := strings.Join(c.data.attempts, " "); attempts != c.attempts || !strings.HasSuffix(says, c.says) {
					t.Errorf("after the attempts %q it says %q; want %q and %q", attempts, says, c.attempts, c.says)
				}
			})
		})
	}
}
