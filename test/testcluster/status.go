package testcluster

import (
	"fmt"
	"slices"
	"time"

	"relevo.dev/relevo/agent/api"
)

func (h *Host) MustStatus() api.Status {
	h.World.T.Helper()
	s, err := h.Ask().Status(h.World.T.Context())
	if err != nil {
		h.World.T.Fatal(err)
	}
	return s
}

// ListsOnly waits until the status on h has exactly these problems.
func (h *Host) ListsOnly(want ...api.Code) (s api.Status) {
	h.World.T.Helper()
	defer func() {
		if h.World.T.Failed() {
			h.World.T.Logf("the status has %+v", s.Problems)
		}
	}()
	h.World.Until(2*time.Minute, fmt.Sprint("the status lists only ", want), func() bool {
		time.Sleep(time.Second)
		s, _ = h.Ask().Status(h.World.T.Context())
		return slices.EqualFunc(s.Problems, want, func(p api.Problem, code api.Code) bool { return p.Code == code })
	})
	return s
}

// Says returns the problems and the standbys of a host's status as one text.
func (h *Host) Says() string {
	s, err := h.Ask().Status(h.World.T.Context())
	text := fmt.Sprint(s.Problems, err)
	for _, st := range s.Standbys {
		text += fmt.Sprintf(" %s: not rehearsed: %q", st.Node, st.NotRehearsed)
	}
	return text
}

func (h *Host) ProblemWith(code api.Code) (api.Problem, bool) {
	for _, p := range h.MustStatus().Problems {
		if p.Code == code {
			return p, true
		}
	}
	return api.Problem{}, false
}
