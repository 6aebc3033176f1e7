package events

import (
	"context"
	"time"

	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/health"
)

const (
	writeEvery = 5 * time.Second
	retryAfter = time.Minute
)

// writeConditions writes the conditions of this host to its Node object until ctx ends, if that is configured. An
// API that does not answer is no problem of this host: what still holds is written later.
func (n *Notifier) writeConditions(ctx context.Context) error {
	t := time.NewTicker(writeEvery)
	defer t.Stop()
	var w nodeWriter
	defer w.close()
	var notBefore time.Time
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-t.C:
		}
		cfg := n.cluster.Live.Load()
		api, local, ok := cfg.KubernetesAPI()
		if !cfg.Kubernetes.Conditions || !ok || local && n.cluster.Phase() != lease.Master || n.cluster.Simulated {
			w.close()
			n.noteNodeError(nil)
			n.cluster.Live.Await(ctx, func(c *config.Config) bool { return c.Kubernetes.Conditions })
			continue
		}
		if time.Now().Before(notBefore) || n.monitor.Latest().At.IsZero() {
			continue
		}
		err := w.write(ctx, api, n.cluster.KubernetesNode(), n.monitor.Conditions())
		if ctx.Err() != nil {
			return nil
		}
		if err != nil {
			notBefore = time.Now().Add(retryAfter)
		}
		n.noteNodeError(err)
	}
}

// NodeError returns why conditions are not written to Kubernetes; "" = they are.
func (n *Notifier) NodeError() string {
	if e := n.nodeErr.Load(); e != nil {
		return *e
	}
	return ""
}

// noteNodeError keeps err for NodeError, and logs when the errors begin and end.
func (n *Notifier) noteNodeError(err error) {
	text := ""
	if err != nil {
		text = err.Error()
	}
	was := n.nodeErr.Swap(&text)
	switch {
	case text != "" && (was == nil || *was == ""):
		n.log.Warn("conditions are not written to Kubernetes", "err", err)
	case text == "" && was != nil && *was != "":
		n.log.Info("conditions are written to Kubernetes again")
	}
}

// nodeWriter writes to one Node object through one API. It connects anew when either changes.
type nodeWriter struct {
	api    config.KubernetesAPI
	node   string
	client *kube.Client // nil = not connected
	to     *kube.NodeWriter
}

func (w *nodeWriter) write(ctx context.Context, api config.KubernetesAPI, node string, conditions []health.Condition) error {
	if w.client == nil || w.api != api || w.node != node {
		w.close()
		client, err := kube.Open(api)
		if err != nil {
			return err
		}
		*w = nodeWriter{api, node, client, client.NewNodeWriter(node)}
	}
	return w.to.Write(ctx, kubeConditions(conditions), time.Now())
}

func (w *nodeWriter) close() {
	if w.client != nil {
		w.client.Close()
	}
	*w = nodeWriter{}
}

// kubeConditions translates conditions into those of a Node object. The advice becomes part of the
// message.
func kubeConditions(conditions []health.Condition) []kube.Condition {
	out := make([]kube.Condition, 0, len(conditions))
	for _, c := range conditions {
		status := "Unknown"
		switch c.Status {
		case health.Yes:
			status = "True"
		case health.No:
			status = "False"
		}
		k := kube.Condition{Type: string(c.Type), Status: status, Reason: c.Reason, Message: c.Message, Since: c.Since}
		if c.Status == health.Yes && c.Advice != "" {
			k.Message += "; " + c.Advice
		}
		out = append(out, k)
	}
	return out
}
