package pods

import (
	"cmp"
	"context"
	"slices"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/util/sanitize"
)

// An admission webhook on Nodes can keep Kubernetes from tainting a lost one, and so from ever evicting its pods. The
// webhook's own pod may be among them.

// taintPatience is the interval of the node controller.
const taintPatience = 5 * time.Second

// awaitTaint taints the Node if the node controller is late. It has the pods replaced without the taint if a webhook
// prevents that.
func (s *suspect) awaitTaint(ctx context.Context) error {
	if time.Since(s.lostSince) < taintPatience {
		return nil
	}
	_, err := s.client.Taint(ctx, s.node.Name)
	return s.replaceIfBlocked(ctx, err)
}

// replaceIfBlocked returns err, and first deletes the pods if a webhook caused it. The scheduler may put replacements on
// the lost Node, so that is repeated. Each deleted pod stays until the host is back, so the pauses double.
func (s *suspect) replaceIfBlocked(ctx context.Context, err error) error {
	if kube.WebhookOf(err) == nil || time.Now().Before(s.nextReplace) {
		return err
	}
	s.replacePause = max(time.Second, 2*s.replacePause)
	s.nextReplace = time.Now().Add(s.replacePause)
	return cmp.Or(s.replace(ctx), err)
}

// noteWebhook keeps the outcome of a request about a host for [Mover.Problems], and reports whether a webhook blocked it.
func (m *Mover) noteWebhook(ctx context.Context, client Kubernetes, host string, err error) bool {
	hook := client.FindWebhook(ctx, err)
	if hook == nil {
		m.blocked.Delete(host)
		return false
	}
	m.blocked.Store(host, api.Problem{
		Severity: api.Warning,
		Code:     api.CodeWebhookBlocks,
		Values:   api.Values{Node: host, Name: hook.Name},
		What:     "the webhook " + hook.Name + " blocks the failover of the pods of " + host,
		Why:      sanitize.Line(err.Error(), 400),
		Do:       hook.Advice(),
	})
	return true
}

// Problems names the webhooks that block this master.
func (m *Mover) Problems() (problems []api.Problem) {
	for _, problem := range m.blocked.Range {
		problems = append(problems, problem.(api.Problem))
	}
	slices.SortFunc(problems, func(a, b api.Problem) int { return cmp.Compare(a.Values.Node, b.Values.Node) })
	return problems
}
