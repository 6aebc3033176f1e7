package rehearse

import (
	"time"

	"relevo.dev/relevo/agent/api"
)

// Result converts the report to the API's type, for a rehearsal that node began at begin.
func (r Report) Result(node string, begin time.Time) api.Rehearsal {
	result := api.Rehearsal{
		Node:         node,
		At:           begin.UTC(),
		OK:           r.Err == nil,
		Depth:        string(r.Depth),
		ReadySeconds: r.Ready.Seconds(),
		Why:          r.WhyNotStarted,
	}
	for _, step := range r.Steps {
		result.Steps = append(result.Steps, api.Step{Name: step.Name, Seconds: step.Took.Seconds()})
		result.Seconds += step.Took.Seconds()
	}
	if r.Err != nil {
		result.Error = r.Err.Error()
	}
	return result
}
