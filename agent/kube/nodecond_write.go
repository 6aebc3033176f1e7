package kube

import (
	"context"
	"fmt"
	"net/http"
	"time"

	"relevo.dev/relevo/agent/util/sanitize"
)

// NodeWriter writes the conditions of this host to its Node.
type NodeWriter struct {
	c    *Client
	node string
	ledger
}

// NewNodeWriter returns a writer for the Node called node.
func (c *Client) NewNodeWriter(node string) *NodeWriter { return &NodeWriter{c: c, node: node} }

// Write writes the conditions that changed, and now and then all of them. After an error it
// reads first what the Node has. It sends nothing if there is nothing to write.
func (w *NodeWriter) Write(ctx context.Context, want []Condition, now time.Time) error {
	ctx, cancel := context.WithTimeout(ctx, 4*Timeout)
	defer cancel()
	if w.written == nil {
		var n APINode
		if err := w.c.Read(ctx, nodesPath+"/"+w.node, &n); err != nil {
			return w.explain("read", err)
		}
		w.learn(n.Status.Conditions)
	}
	set, gone, events := w.next(want, now)
	if len(set)+len(gone) == 0 {
		return nil
	}
	if err := w.patch(ctx, set, gone); err != nil {
		w.written = nil
		return w.explain("write conditions to", err)
	}
	w.wrote(set, gone, now)
	for _, e := range events {
		if err := w.create(ctx, e, now); err != nil {
			return w.explain("create an event of", err)
		}
	}
	return nil
}

func (w *NodeWriter) patch(ctx context.Context, set []NodeCondition, gone []string) error {
	list := make([]any, 0, len(set)+len(gone))
	for _, c := range set {
		list = append(list, c)
	}
	for _, t := range gone {
		list = append(list, map[string]string{"type": t, "$patch": "delete"})
	}
	return w.c.Do(ctx, Request{
		Method:      http.MethodPatch,
		Path:        nodesPath + "/" + w.node + "/status",
		Body:        map[string]any{"status": map[string]any{"conditions": list}},
		ContentType: strategicPatch,
		Timeout:     Timeout,
	}, nil)
}

// create creates an event. Its uid is the Node's name, as in the kubelet's events, so that
// `kubectl describe node` shows them together.
func (w *NodeWriter) create(ctx context.Context, e event, now time.Time) error {
	kind := "Normal"
	if e.Warning {
		kind = "Warning"
	}
	at := now.UTC().Truncate(time.Second)
	return w.c.Write(ctx, http.MethodPost, CoreV1+"/namespaces/default/events", map[string]any{
		"apiVersion": "v1", "kind": "Event", "type": kind, "reason": e.Reason, "message": e.Message, "count": 1,
		"metadata":       map[string]any{"generateName": sanitize.Cut(w.node, 40) + ".relevo-", "namespace": "default"},
		"involvedObject": map[string]any{"apiVersion": "v1", "kind": "Node", "name": w.node, "uid": w.node},
		"source":         map[string]any{"component": "relevo", "host": w.node},
		"firstTimestamp": at, "lastTimestamp": at,
	})
}

// explain adds to an error what a person can do.
func (w *NodeWriter) explain(what string, err error) error {
	switch {
	case IsNotFound(err):
		return fmt.Errorf("%s the Node %s: there is none: set kubernetes.node to the name that `kubectl get nodes` shows, or this host runs no kubelet: %w", what, w.node, err)
	case IsForbidden(err):
		return fmt.Errorf("%s the Node %s: not allowed: apply `relevo kubernetes rbac --conditions`: %w", what, w.node, err)
	case IsUnauthorized(err):
		return fmt.Errorf("%s the Node %s: the API does not accept the credentials: is the token expired? (`relevo kubernetes token` makes one): %w", what, w.node, err)
	}
	return fmt.Errorf("%s the Node %s: %w", what, w.node, err)
}
