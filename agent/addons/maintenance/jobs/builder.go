package jobs

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"slices"

	"relevo.dev/relevo/agent/api"
)

// Builder collects the steps of a job.
type Builder struct {
	api.Job
	OnMaster []string // names of the steps that the master runs on behalf of a host
	stage    int
}

// Next begins a stage.
func (j *Builder) Next() { j.stage++ }

// Add adds steps of one board.
func (j *Builder) Add(node string, args any, names ...string) {
	text, _ := json.Marshal(args) // it has nothing that JSON lacks
	for _, name := range names {
		j.Steps = append(j.Steps, api.JobStep{Name: name, Node: node, Stage: j.stage, Args: text, OnMaster: slices.Contains(j.OnMaster, name),
			State: api.JobPlanned})
	}
}

// Seal ends a plan. The digest has what a person was shown and what the steps will do, without the sizes that change.
func (j *Builder) Seal() api.Job {
	if len(j.Obstacles) > 0 {
		j.Steps = nil
	}
	h := sha256.New()
	fmt.Fprintln(h, j.Verb, j.Version, j.From, j.VIP, j.PodNetwork, j.ServiceNetwork)
	for _, b := range j.Boards {
		fmt.Fprintln(h, b.Node, b.Role, b.Goes, b.Files)
	}
	for _, s := range j.Steps {
		fmt.Fprintln(h, s.Node, s.Name)
	}
	j.State, j.Digest = api.JobPlanned, hex.EncodeToString(h.Sum(nil)[:8])
	return j.Job
}
