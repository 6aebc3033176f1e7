package rehearse

import (
	"time"

	"relevo.dev/relevo/agent/api"
)

// Result returns the report as people get it, of a rehearsal that node began at begin.
func (r Report) Result(node string, begin time.Time) api.Rehearsal {
	out := api.Rehearsal{Node: node, At: begin.UTC(), OK: r.Err == nil, Depth: string(r.Depth), ReadySeconds: r.Ready.Seconds(), Why: r.Shallow}
	for _, s := range r.Steps {
		out.Steps, out.Seconds = append(out.Steps, api.Step{Name: s.Name, Seconds: s.Took.Seconds()}), out.Seconds+s.Took.Seconds()
	}
	if r.Err != nil {
		out.Error = r.Err.Error()
	}
	return out
}
