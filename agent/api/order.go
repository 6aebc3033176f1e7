package api

import (
	"context"
	"fmt"
	"net/http"
	"time"
)

// Verb names the action of an order.
type Verb string

// The verbs.
const (
	// VerbPause stops automatic promotion. The master keeps running even without a quorum.
	VerbPause Verb = "pause"
	// VerbResume ends a pause once the holder has confirmed that it knows. With Force the
	// person guarantees that no holder runs any more.
	VerbResume Verb = "resume"
	// VerbStepDown works like VerbSwitchover. With Force the master stops even if no standby
	// can take over.
	VerbStepDown Verb = "step-down"
	// VerbFailover promotes a standby where the agents would not do so by themselves. With
	// Force, readiness, lag, the limit of failovers and the number of voters are ignored.
	VerbFailover Verb = "failover"
	// VerbLeave takes the asked host out of the cluster, with its vote; a master hands over
	// first. Its agent keeps running until somebody stops it.
	VerbLeave Verb = "leave"
	// VerbRemove takes out the member To, which is lost for good.
	VerbRemove Verb = "remove"
	// VerbAcknowledge resets the count of automatic failovers, and ends the reports of lost writes.
	VerbAcknowledge Verb = "acknowledge"
	// VerbVerify compares the copy of the standby To ("" = of each standby) with the master's
	// datastore. A copy that differs is made again, unless Keep is set.
	VerbVerify Verb = "verify"
	// VerbTokenCreate makes a token that lets hosts join; Token describes it.
	VerbTokenCreate Verb = "token-create"
	// VerbTokenRevoke withdraws the token To; "" = all tokens.
	VerbTokenRevoke Verb = "token-revoke"
	// VerbRotate changes what To names: gossip-key, ca or tokens. With Finish it completes a
	// change of the CA although members are missing.
	VerbRotate Verb = "rotate"
	// VerbRotateCancel cancels a change of the CA (To is ca), as long as the new CA has issued
	// nothing.
	VerbRotateCancel Verb = "rotate-cancel"
	// VerbReplace lets the host with Key take the place of the member To, whose certificates
	// then end. That host joins with an invitation.
	VerbReplace Verb = "replace"
	// VerbPromote makes the member To a server: it gets the CA's key, and may be a candidate.
	VerbPromote Verb = "promote"
	// VerbDemote makes the server To a member.
	VerbDemote Verb = "demote"
	// VerbRestrict demotes the hosts of an upgraded cluster that need not be servers, and changes the CA.
	VerbRestrict Verb = "restrict"
	// VerbRecover makes the asked host the only voter after most of the others are lost for
	// good. To names the lost ones, separated by commas.
	VerbRecover Verb = "recover"
	// VerbRehearse tries a promotion on the standby To; "" = on each standby.
	VerbRehearse Verb = "rehearse"
)

// Order asks the agent to change something.
type Order struct {
	Verb  Verb   `json:"verb"`
	To    string `json:"to,omitempty"` // the node or thing that the verb is about
	Why   string `json:"why,omitempty"`
	Force bool   `json:"force,omitempty"`
	Keep  bool   `json:"keep,omitempty"` // only compare, do not copy again
	// Finish completes a change of the CA that waits for members.
	Finish bool `json:"finish,omitempty"`
	// DryRun only checks whether a switchover, a recovery, a job or leaving would be carried out. It
	// changes nothing, so the audit does not record it.
	DryRun bool `json:"dry_run,omitempty"`
	// Key is for VerbReplace: the SHA-256 of a public key.
	Key []byte `json:"key,omitempty"`
	// Server is for VerbReplace: the invitation is a server's.
	Server bool `json:"server,omitempty"`
	// RenamedTo is for VerbLeave: the name under which the same host has joined again.
	RenamedTo string `json:"renamed_to,omitempty"`
	// By names the person as the command line knows it: with sudo the agent only sees root.
	By string `json:"by,omitempty"`
	// Token is for VerbTokenCreate; nil = the defaults.
	Token *TokenSpec `json:"token,omitempty"`
	// Domain is for VerbDomainInvite and VerbDomainAccept.
	Domain *DomainSpec `json:"domain,omitempty"`
	// Notify is for the verbs about notification targets.
	Notify *NotifySpec `json:"notify,omitempty"`
	// Deploy is for VerbDeploy; nil = the defaults.
	Deploy *DeploySpec `json:"deploy,omitempty"`
	// Update is for VerbUpdate, VerbReboot and VerbUpgrade; nil = the defaults.
	Update *UpdateSpec `json:"update,omitempty"`
	// App is for the [AppVerbs], VerbVolumeAdopt and VerbWorkloadsProtect; nil = the defaults.
	App *AppSpec `json:"app,omitempty"`
	// Fence is for VerbWorkloadsProtect: whether the hosts of the services may fall silent for them; nil = as before.
	Fence *bool `json:"fence,omitempty"`
	// Applications is for VerbBackup: this backup and the later ones include the data of applications.
	Applications bool `json:"applications,omitempty"`
	// Digest is that of the plan which the person has agreed to; "" = any.
	Digest string `json:"digest,omitempty"`
}

// Place tells which host carries out an order.
type Place int

// The places. An order that an agent does not know goes to the arbiter, which may have a newer release.
const (
	OnArbiter  Place = iota
	OnMaster         // the host that holds the term
	OnThisHost       // the one that was asked
)

// Action carries out one kind of order. d has the present term, and Do adds the rest.
type Action struct {
	Verb Verb
	On   Place
	Do   func(ctx context.Context, o Order, d Done) (Done, error)
}

// Done answers an Order.
type Done struct {
	Text string `json:"text"`           // what was done, and what follows
	Next string `json:"next,omitempty"` // what the owner may type now, after VerbLeave
	Term uint64 `json:"term"`           // the newest term before the order
	// Unchanged means that all was as the order asks already.
	Unchanged bool `json:"unchanged,omitempty"`
	// Plan is set for VerbSwitchover, VerbRecover, VerbRestrict and the dry run of a forced VerbFailover.
	Plan *Plan `json:"plan,omitempty"`
	// Verified is set for VerbVerify, by node.
	Verified []Verification `json:"verified,omitempty"`
	// Token is the secret that a new host, or another domain, needs. It is shown only here.
	Token string `json:"token,omitempty"`
	// Rehearsed is set for VerbRehearse, by node.
	Rehearsed []Rehearsal `json:"rehearsed,omitempty"`
	// Tested is set for VerbNotifyAdd and VerbNotifyTest.
	Tested []NotifyTarget `json:"tested,omitempty"`
	// Logs is set for VerbAppLog, if the application has a container.
	Logs []ContainerLog `json:"logs,omitempty"`
	// Backup is set for VerbBackup.
	Backup *BackupRequest `json:"backup,omitempty"`
	// Job is set for the verbs that begin one.
	Job *Job `json:"job,omitempty"`
	// App is set for the [AppVerbs].
	App *AppPlan `json:"app,omitempty"`
	// Protection is set for VerbWorkloadsProtect.
	Protection *ProtectionPlan `json:"protection,omitempty"`
}

// Explanation tells why a term's master became master, and what the arbiter would do now.
type Explanation struct {
	Term    uint64  `json:"term"`
	Change  *Change `json:"change"`  // of Term
	Arbiter string  `json:"arbiter"` // its view follows; "" = no arbiter is known
	// What the arbiter would do if the holder were lost now:
	Possible   bool     `json:"possible"`
	To         string   `json:"to,omitempty"`
	Over       bool     `json:"over"`                             // the term may be given to another host
	Wait       float64  `json:"wait_seconds,omitempty"`           // until then, if no renewal comes
	Why        []string `json:"why,omitempty"`                    // why nothing would happen
	ClusterWhy []string `json:"why_cluster,omitempty"`            // those reasons that concern no single candidate
	Notes      []string `json:"notes,omitempty"`                  // the evidence, one line for each candidate
	Failed     []string `json:"members_without_answer,omitempty"` // with the reason
	Views      []View   `json:"views"`                            // by name
	// Holder tells what is known about the holder: its renewals, its state in gossip, and who
	// reaches its API through the network.
	Holder []string `json:"holder,omitempty"`
	// Timeline lists what the members noticed around the change, oldest first. If the newest
	// term was asked for without its number, it shows the recent past.
	Timeline []Sight `json:"timeline"`
	// Knew is when the first member learned of Term; zero if no member remembers.
	Knew time.Time `json:"knew,omitzero"`
}

// Sight is one thing that a member noticed.
type Sight struct {
	At   time.Time `json:"at"` // by the clock of the answering host
	Node string    `json:"node"`
	Term uint64    `json:"term"` // the newest that the member knew then
	Text string    `json:"text"`
}

// View shows how one member sees the mastership.
type View struct {
	Node           string   `json:"node"`
	Term           uint64   `json:"term"`
	Phase          string   `json:"phase"`   // of its lease holder state machine
	Arbiter        string   `json:"arbiter"` // the arbiter, as this member sees it
	LeaseRemaining *float64 `json:"lease_remaining_seconds"`
	Copy           string   `json:"copy,omitempty"` // state of its copy of the datastore
}

// Do gives the agent an order.
func (c *Client) Do(ctx context.Context, o Order) (Done, error) {
	return post[Done](ctx, c, "do", o)
}

// Explain asks about the master of a term; 0 = the newest.
func (c *Client) Explain(ctx context.Context, term uint64) (Explanation, error) {
	return ask[Explanation](ctx, c, http.MethodGet, fmt.Sprintf("explain?term=%d", term), nil)
}
