package api

import (
	"context"
	"encoding/json"
	"io"
	"net/netip"
	"slices"
	"strings"
	"time"
)

// The verbs that begin and end jobs. Those that begin one answer with [Done.Job] and do not wait for it. With
// DryRun they only plan it.
const (
	VerbDeploy     Verb = "deploy"      // installs k3s as Deploy says
	VerbDeployUndo Verb = "deploy-undo" // takes that back on the board To
	VerbJobStop    Verb = "job-stop"    // ends the job that runs
)

// PathJob is the question that [Jobs] answers.
const PathJob = "/v1/job"

// DeploySpec holds a person's choices. What is empty is chosen for them.
type DeploySpec struct {
	Version string `json:"version,omitempty"` // or a channel
	K3sSource
	VIP          string   `json:"vip,omitempty"`
	Master       string   `json:"master,omitempty"`
	Standbys     []string `json:"standbys,omitempty"`
	Workers      []string `json:"workers,omitempty"`
	Voters       []string `json:"voters,omitempty"` // get no k3s
	NoSwitchover bool     `json:"no_switchover,omitempty"`
	// Spread runs Traefik and CoreDNS on every candidate; nil = as chosen before, or else true.
	Spread *bool `json:"spread,omitempty"`
}

// K3sSource tells where the asked board gets the files of k3s.
type K3sSource struct {
	From     string `json:"from,omitempty"`     // a directory there, or the URL of a mirror; "" = k3s's releases
	Channels string `json:"channels,omitempty"` // URL of a channel server; "" = k3s's
	Proxy    string `json:"proxy,omitempty"`
	NoProxy  string `json:"no_proxy,omitempty"`
}

// JobState tells how far a job or a step is.
type JobState string

// The states.
const (
	JobPlanned JobState = "planned"
	JobRunning JobState = "running"
	JobDone    JobState = "done"
	JobFailed  JobState = "failed"
)

// Job is work on several boards: first its plan, then its progress.
type Job struct {
	Verb  Verb     `json:"verb"`
	State JobState `json:"state"`
	// Digest stands for what the plan would do. An order with it is refused if the plan has changed since.
	Digest string `json:"digest"`

	Version string `json:"version,omitempty"` // of k3s
	From    string `json:"from,omitempty"`    // where its files come from; "" = no board needs any
	VIP     string `json:"vip,omitempty"`
	// The IPv4 networks of the cluster, in a deployment.
	PodNetwork     string `json:"pod_network,omitempty"`
	ServiceNetwork string `json:"service_network,omitempty"`

	Boards    []JobBoard `json:"boards"`
	Steps     []JobStep  `json:"steps"` // none = nothing is missing
	Warnings  []string   `json:"warnings,omitempty"`
	Obstacles []string   `json:"obstacles,omitempty"` // why it cannot begin

	ID      string    `json:"id,omitempty"`
	Leader  string    `json:"leader,omitempty"` // the board that gives the steps
	By      string    `json:"by,omitempty"`
	Started time.Time `json:"started,omitzero"`
	Ended   time.Time `json:"ended,omitzero"`
	Error   string    `json:"error,omitempty"`
}

// RoleWorker is the role in a plan of a board that runs pods and cannot take over.
const RoleWorker Role = "worker"

// JobBoard tells what a board is when the job is done.
type JobBoard struct {
	Node     string   `json:"node"`
	Role     Role     `json:"role"`
	Why      string   `json:"why"`
	Promoted bool     `json:"promoted,omitempty"` // it becomes a server, by a step of another host
	Silent   bool     `json:"silent,omitempty"`   // it does not answer, so the job leaves it out
	Warnings []string `json:"warnings,omitempty"`
	Goes     []string `json:"goes,omitempty"`  // the data that is deleted
	Files    []string `json:"files,omitempty"` // that a change of the virtual IP edits
	Waits    *Waiting `json:"waits,omitempty"` // in the plan of an update
	// Services is in the plan of an update or a reboot.
	Services []Departure `json:"services,omitempty"`
}

// JobStep is one step of the fixed list that the root unit of a board knows. A stage begins when the one before is
// done. Within it the steps of one board follow each other, and boards work side by side.
type JobStep struct {
	Name     string `json:"name"`
	Node     string `json:"node"`
	OnMaster bool   `json:"on_master,omitempty"` // the master carries it out for Node
	Stage    int    `json:"stage"`
	// Args may hold the password of a proxy, so answers to people leave them out.
	Args json.RawMessage `json:"args,omitempty"`
	StepProgress
}

// StepProgress tells how far a step is.
type StepProgress struct {
	State    JobState `json:"state"`
	Note     string   `json:"note,omitempty"` // what it waits for, or why it failed
	Bytes    int64    `json:"bytes,omitempty"`
	Total    int64    `json:"total_bytes,omitempty"`
	Warnings []string `json:"warnings,omitempty"`
}

// Public returns a copy for people.
func (j Job) Public() *Job {
	j.Steps = append([]JobStep{}, j.Steps...)
	for i := range j.Steps {
		j.Steps[i].Args = nil
	}
	if j.Boards == nil {
		j.Boards = []JobBoard{} // scripts expect [], not null
	}
	return &j
}

// Name returns what the job is, with its article.
func (j Job) Name() string {
	if j.Verb == VerbVIPSet {
		return "a change of the virtual IP"
	}
	if strings.HasPrefix(string(j.Verb), "u") {
		return "an " + string(j.Verb)
	}
	return "a " + string(j.Verb)
}

// Command returns the command whose `status` and `stop` people type for the job.
func (j Job) Command() string {
	if j.Verb == VerbDeploy || j.Verb == VerbDeployUndo {
		return "deploy"
	}
	if j.Verb == VerbVIPSet {
		return "vip"
	}
	return "update"
}

// StepsOf returns the steps of one board.
func (j Job) StepsOf(node string) []JobStep {
	return slices.DeleteFunc(slices.Clone(j.Steps), func(s JobStep) bool { return s.Node != node })
}

// Jobs has the newest job of the cluster.
type Jobs struct {
	Job    *Job     `json:"job"` // null = no member that answers has led one
	Failed []string `json:"members_without_answer,omitempty"`
}

// Job returns the newest job.
func (c *Client) Job(ctx context.Context) (Jobs, error) { return get[Jobs](ctx, c, "job") }

// The streams of a deployment. Members call each other at the same paths.
const (
	// PathDeployFile answers with the size of the file ParamFile on ParamNode, as 8 bytes (-1 = there is none), and
	// its content from ParamOffset on.
	PathDeployFile = "/v1/deploy/file"
	// PathDeployKeys answers with [K3sKeys] of the master.
	PathDeployKeys = "/v1/deploy/keys"

	ParamVersion = "version"
	ParamOffset  = "offset"
	ForNode      = "node" // values of ParamFor
	ForServer    = "server"
	ForAdmin     = "admin"
)

// K3sKeys holds what a node, a server or an administrator needs from the master.
type K3sKeys struct {
	Token string `json:"token,omitempty"` // with which nodes join

	AgentToken     string              `json:"agent_token,omitempty"` // if the servers are told one
	Settings       map[string][]string `json:"settings,omitempty"`
	Names          []string            `json:"names,omitempty"` // in the certificate of the API
	KubeconfigMode string              `json:"kubeconfig_mode,omitempty"`
	PodFailover    bool                `json:"pod_failover,omitempty"`

	At   netip.AddrPort `json:"at,omitzero"`
	CA   []byte         `json:"ca,omitempty"` // PEM
	Cert []byte         `json:"cert,omitempty"`
	Key  []byte         `json:"key,omitempty"`
}

// K3sKeys asks the master for the keys of a purpose. Only root on a server may; a member gets [ForNode] during its deployment.
func (c *Client) K3sKeys(ctx context.Context, purpose string) (k K3sKeys, err error) {
	answer, err := c.Stream(ctx, PathDeployKeys, map[string][]string{ParamFor: {purpose}}, nil)
	if err != nil {
		return k, err
	}
	defer answer.Close()
	err = json.NewDecoder(io.LimitReader(answer, maxAnswer)).Decode(&k)
	return k, err
}
