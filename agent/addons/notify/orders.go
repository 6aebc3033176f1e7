package notify

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"

	"relevo.dev/relevo/agent/addons/notify/alert"
	"relevo.dev/relevo/agent/addons/notify/target"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/util/sanitize"
)

// Orders lists the requests about targets. None needs a quorum.
func (m *Manager) Orders() []api.Action {
	return []api.Action{
		{Verb: api.VerbNotifyAdd, On: api.OnThisHost, Do: m.handleOrder},
		{Verb: api.VerbNotifyTest, On: api.OnThisHost, Do: m.handleOrder},
		{Verb: api.VerbNotifyRemove, On: api.OnThisHost, Do: m.handleOrder},
	}
}

// handleOrder returns no error with a secret, since viewers read errors in the audit log.
func (m *Manager) handleOrder(ctx context.Context, o api.Order, d api.Done) (api.Done, error) {
	d.Term = m.cluster.Term.Load()
	m.fetchNews(ctx, m.members(), nil)
	spec := cmp.Or(o.Notify, &api.NotifySpec{})
	if o.Verb == api.VerbNotifyAdd {
		return m.addTarget(ctx, *spec, d)
	}
	name := strings.TrimSpace(cmp.Or(o.To, spec.URL))
	found, err := matchRecipients(m.snapshot().recipients, name)
	if err != nil {
		return m.answerNoTarget(o.Verb, name, d, err)
	}
	if o.Verb == api.VerbNotifyTest {
		d.Tested = m.sendTest(ctx, found)
		return d, nil
	}
	if name == "" || len(found) > 1 {
		return d, errors.New("name one notification target by its ID: `relevo notify list` shows the IDs")
	}
	d.Text, err = m.removeTarget(ctx, found[0])
	return d, err
}

// answerNoTarget answers a request whose name matches no target, as notFound says. A removal may be a repeat. A
// removed target leaves only its ID, so no other name can be told from a mistyped one.
func (m *Manager) answerNoTarget(verb api.Verb, name string, d api.Done, notFound error) (api.Done, error) {
	neverExisted := IsID(name) && !slices.ContainsFunc(m.snapshot().book, func(r record) bool { return r.ID == name })
	if verb != api.VerbNotifyRemove || name == "" || neverExisted {
		return d, notFound
	}
	d.Text = notFound.Error()
	d.Unchanged = true
	return d, nil
}

// matchRecipients returns the targets with an ID, kind, host or URL; "" = all.
func matchRecipients(all []recipient, name string) ([]recipient, error) {
	if len(all) == 0 {
		return nil, errors.New("the cluster has no notification target: `sudo relevo notify add URL` adds one")
	}
	var found []recipient
	for _, r := range all {
		parsed, _ := target.Parse(name, r.Kind == target.Heartbeat) // name need not be a URL
		hostname, _, _ := net.SplitHostPort(r.Host)                 // it need not have a port
		ntfy, _ := target.Parse(target.AsNtfy(name), false)
		if parsed == r.Target || ntfy == r.Target || slices.Contains([]string{"", r.id, string(r.Kind), r.Host, hostname}, strings.ToLower(name)) {
			found = append(found, r)
		}
	}
	if len(found) == 0 {
		return nil, errors.New("no notification target has that ID, kind, host or URL: `relevo notify list` shows them")
	}
	return found, nil
}

func (m *Manager) addTarget(ctx context.Context, spec api.NotifySpec, d api.Done) (api.Done, error) {
	if !spec.Heartbeat && m.client.IsNtfy(ctx, spec.URL) {
		spec.URL = target.AsNtfy(spec.URL)
	}
	t, err := target.Parse(spec.URL, spec.Heartbeat)
	if err != nil {
		return d, fmt.Errorf("add a notification target: %w", err)
	}
	ignored := ""
	if parts := target.Ignored(spec.URL, spec.Heartbeat); len(parts) > 0 {
		ignored = " These parts of the URL have no effect: " + strings.Join(parts, ", ") + "."
	}
	s := m.snapshot()
	if i := slices.IndexFunc(s.recipients, func(r recipient) bool { return r.Target == t }); i >= 0 {
		d.Text = fmt.Sprintf("The target %s exists already.%s", s.recipients[i], ignored)
		d.Unchanged = true
		return d, nil
	}
	if len(s.recipients) >= maxTargets {
		return d, fmt.Errorf("add a notification target: the limit is %d; `sudo relevo notify remove ID` makes room", maxTargets)
	}
	r := recipient{Target: t, id: shortHash([]byte(rand.Text()))[:idLength]}
	if !s.inUse && (len(s.ledger.Open) > 0 || s.ledger.Term != 0) { // nobody who was told of these still listens
		m.update(func(s *state) { s.ledger = s.ledger.Cleared(m.node) })
	}
	where, err := m.commit(ctx, book{{ID: r.id, Number: s.book.nextNumber(), URL: spec.URL, Heartbeat: spec.Heartbeat}})
	if err != nil {
		return d, err
	}
	d.Text = fmt.Sprintf("Added the target %s %s.%s", r, where, ignored)
	d.Tested = m.sendTest(ctx, []recipient{r})
	return d, nil
}

func (m *Manager) removeTarget(ctx context.Context, r recipient) (string, error) {
	var removals book
	for _, id := range append([]string{r.id}, r.duplicates...) {
		removals = append(removals, record{ID: id, Number: m.snapshot().book.nextNumber()})
	}
	where, err := m.commit(ctx, removals)
	if err != nil {
		return "", err
	}
	return fmt.Sprintf("Removed the target %s %s.", r, where), nil
}

// commit puts records in force, and says how many hosts have stored them.
func (m *Manager) commit(ctx context.Context, records book) (string, error) {
	m.update(func(s *state) { s.addRecords(records) })
	count := len(m.syncAll(ctx, m.peers(isAlive)))
	err := m.saveBook()
	if err != nil && count == 0 {
		return "", fmt.Errorf("the change is in force, but no host has stored it yet: %w; `relevo health` shows whether the disk is full or read-only", err)
	}
	if err == nil {
		count++
	}
	total := 1 + len(m.peers(func(member) bool { return true }))
	if count < total {
		return fmt.Sprintf("on %d of %d hosts; the others follow when they are back or upgraded", count, total), nil
	}
	return "on all hosts", nil
}

func (m *Manager) sendTest(ctx context.Context, recipients []recipient) []api.NotifyTarget {
	status, jobRuns := m.status.Attributed(ctx)
	n := alert.Test(alert.Observation{Status: status, Job: jobRuns, At: m.cluster.Now().Local()}, m.snapshot().ledger)
	results := make([]api.NotifyTarget, len(recipients))
	var wg sync.WaitGroup
	for i, r := range recipients {
		results[i] = r.toAPI()
		wg.Go(func() {
			why := ""
			if err := m.client.Send(ctx, r.Target, n); err != nil {
				results[i].Error = target.Explain(err)
				why = "its last test from " + m.node + " failed (" + m.cluster.Now().Local().Format("2006-01-02 15:04") + "): " + err.Error()
			}
			m.update(func(s *state) { s.failedTests = withEntry(s.failedTests, r.id, why) })
		})
	}
	wg.Wait()
	return results
}

// List returns the targets, with what the sender knows about them.
func (m *Manager) List(ctx context.Context) (list api.Notifications, err error) {
	if m.mayHaveURLs(m.node) {
		return m.handleList(ctx, m.node, cluster.Empty{})
	}
	err = errors.New("this host does not have the notification targets, and reaches no server")
	for _, node := range m.cluster.Signers(false) {
		if err = m.cluster.Ask(ctx, node, PathList, cluster.Empty{}, &list); err == nil {
			break
		}
	}
	sanitize.All(&list, sanitize.MaxItems)
	return list, err
}

func (m *Manager) handleList(ctx context.Context, _ string, _ cluster.Empty) (api.Notifications, error) {
	list := api.Notifications{Sender: alert.Elect(toAlertMembers(m.members())), Targets: []api.NotifyTarget{}}
	failures := m.snapshot().failures
	if list.Sender != "" && list.Sender != m.node {
		resp, err := m.sync(ctx, list.Sender)
		if err != nil {
			list.Sender = ""
		}
		failures = resp.Failures
	}
	s := m.snapshot()
	for _, r := range s.recipients {
		t := r.toAPI()
		t.Pending = len(s.ledger.Pending(r.id))
		t.Error = sanitize.Line(cmp.Or(failures[r.id], s.failedTests[r.id]), sanitize.MaxText)
		list.Targets = append(list.Targets, t)
	}
	return list, nil
}
