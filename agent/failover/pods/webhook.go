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

// taintTimeout is how long the node controller gets to taint a lost Node. It is the interval of that controller.
const taintTimeout = 5 * time.Second

// awaitTaint taints the Node if the node controller is late. It has the pods replaced without the taint if a webhook
// prevents that.
func (s *suspect) awaitTaint(ctx context.Context) error {
	if time.Since(s.lostSince) < taintTimeout {
		return nil
	}
	_, err := s.client.Taint(ctx, s.node.Name)
	return s.replaceIfBlocked(ctx, err)
}

// replaceIfBlocked deletes the suspect's pods if a webhook has caused err. It returns the deletion's error, or else err.
// The scheduler may put replacements on the untainted Node, so later calls delete again. Each deleted pod remains as
// Terminating until the host is back, so the pauses between deletions double.
func (s *suspect) replaceIfBlocked(ctx context.Context, err error) error {
	if kube.WebhookOf(err) == nil || time.Now().Before(s.nextReplace) {
		return err
	}
	s.replacePause = max(time.Second, 2*s.replacePause)
	s.nextReplace = time.Now().Add(s.replacePause)
	return cmp.Or(s.replacePods(ctx), err)
}

// trackWebhookProblem reports whether a webhook has caused err, the outcome of a request about host. It sets or clears
// the host's entry in [Mover.Problems] accordingly.
func (m *Mover) trackWebhookProblem(ctx context.Context, client Kubernetes, host string, err error) bool {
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
	slices.SortStableFunc(problems, func(a, b api.Problem) int { return cmp.Compare(a.Values.Node, b.Values.Node) })
	return problems
}
