package storage

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"maps"
	"strings"
	"sync"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/addons/volumes/storage/steps"
	"relevo.dev/relevo/agent/api"
)

// answerLife is how long a host's answer serves further plans. Its free room changes as the copies arrive.
const answerLife = 10 * time.Second

// anyNewRecord stands in for every record of which a host has nothing, since its answer is the same for all of them.
var anyNewRecord = api.NamespaceApp("relevo-survey")

// Batch lets the plans of one command share what the hosts have answered, and their choices of second hosts.
// The zero value is ready to use.
type Batch struct {
	readsLoads sync.Once

	mu       sync.Mutex
	answers  map[string]hostAnswer      // by host and question
	assigned map[string]plan.Assignment // by record
}

// assign notes the second host that a plan has chosen.
func (b *Batch) assign(record string, to plan.Assignment) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.assigned == nil {
		b.assigned = map[string]plan.Assignment{}
	}
	b.assigned[record] = to
}

// assignments returns the second hosts that the plans have chosen so far, by record.
func (b *Batch) assignments() map[string]plan.Assignment {
	b.mu.Lock()
	defer b.mu.Unlock()
	return maps.Clone(b.assigned)
}

type hostAnswer struct {
	at    time.Time
	facts steps.Facts
	err   error
}

// PartOf returns what stands for a request's plan in the digest of a batch. It leaves the second host out: that is
// chosen by its free room, which the other services are about to use.
func (r Request) PartOf(plan api.AppPlan) string {
	failsOver := r.App.AutoFailover != nil && *r.App.AutoFailover
	sum := sha256.Sum256(fmt.Appendln(nil, r.To, failsOver, plan.Board, plan.Moves, plan.Makes))
	return fmt.Sprintf("%x-", sum[:4])
}

// Agrees reports whether [Request.AgreedParts] allows a plan.
func (r Request) Agrees(plan api.AppPlan) bool {
	return r.AgreedParts == "" || strings.Contains(r.AgreedParts, r.PartOf(plan))
}

// look runs [steps.Look] on a host, unless that has just answered the same question.
func (b *Batch) look(ctx context.Context, hosts Hosts, host string, args steps.Args) (steps.Facts, error) {
	question, _ := json.Marshal(args) // Plain data cannot fail.
	key := host + string(question)
	b.mu.Lock()
	answer, found := b.answers[key]
	b.mu.Unlock()
	if found && time.Since(answer.at) < answerLife {
		return answer.facts, answer.err
	}
	answer = hostAnswer{}
	answer.err = hosts.Ask(ctx, host, steps.Look, args, &answer.facts)
	answer.at = time.Now()
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.answers == nil {
		b.answers = map[string]hostAnswer{}
	}
	if ctx.Err() == nil {
		b.answers[key] = answer
	}
	return answer.facts, answer.err
}

// askForRecords asks the reachable hosts which records they have. Those that fail are left out.
func (b *Batch) askForRecords(ctx context.Context, hosts Hosts) map[string]steps.Facts {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	all := map[string]steps.Facts{}
	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, host := range Reachable(hosts) {
		wg.Go(func() {
			if facts, err := b.look(ctx, hosts, host, steps.Args{Name: anyNewRecord, ListRecords: true}); err == nil {
				mu.Lock()
				defer mu.Unlock()
				all[host] = facts
			}
		})
	}
	wg.Wait()
	return all
}

// hostsWithout returns the hosts that are known to have nothing under a name. It asks only for a new record.
func (d *Draft) hostsWithout(ctx context.Context, name string) map[string]bool {
	without := map[string]bool{}
	if !d.IsNew() {
		return without
	}
	for host, facts := range d.Request.Batch.askForRecords(ctx, d.Hosts) {
		without[host] = facts.Records != nil && !facts.Records[name]
	}
	return without
}

// CheckRoom fails unless the cluster can have so many further records. protected is the number of protected namespaces
// and services with them, and 0 for applications.
func (c *Controller) CheckRoom(adding, protected int) error {
	c.mu.Lock()
	total := max(protected, len(c.workers)+adding)
	c.mu.Unlock()
	if adding > 0 && total > steps.MaxRecords {
		return fmt.Errorf("a cluster can have %d protected services, namespaces and applications, and these would make %d: "+
			"name fewer, unprotect some, or protect several services as one namespace", steps.MaxRecords, total)
	}
	return nil
}

// RequireRoom refuses the draft's new record if [Controller.CheckRoom] does.
func (d *Draft) RequireRoom(protected int) {
	if err := d.controller.CheckRoom(1, protected); err != nil {
		d.Refuse("%v", err)
	}
}
