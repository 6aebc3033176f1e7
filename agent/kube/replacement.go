package kube

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
)

// replicaSetController is the user whose pods admission rules expect. They may exempt relevo's own, an administrator.
const replicaSetController = "system:serviceaccount:kube-system:replicaset-controller"

// CreateReplacement creates the pod that the ReplicaSet controller would create for a deleted one. If that makes one too
// many, the controller deletes one, and prefers one that is not ready.
func (c *Client) CreateReplacement(ctx context.Context, pod NodePod) error {
	if pod.Owner.Kind != "ReplicaSet" {
		return nil
	}
	var set struct {
		Metadata struct{ UID, DeletionTimestamp string }
		Spec     struct {
			Replicas int
			Template struct {
				Metadata map[string]json.RawMessage
				Spec     json.RawMessage
			}
		}
	}
	err := c.Get(ctx, "/apis/apps/v1/namespaces/"+pod.Namespace+"/replicasets/"+pod.Owner.Name, &set)
	if err != nil || set.Spec.Replicas == 0 || set.Metadata.DeletionTimestamp != "" {
		return err
	}
	owner := map[string]any{"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": pod.Owner.Name, "uid": set.Metadata.UID, "controller": true, "blockOwnerDeletion": true}
	metadata := map[string]any{"generateName": pod.Owner.Name + "-", "ownerReferences": []any{owner}}
	for _, key := range []string{"labels", "annotations", "finalizers"} {
		metadata[key] = set.Spec.Template.Metadata[key]
	}
	request := Request{
		Method: http.MethodPost, Path: CoreV1 + "/namespaces/" + pod.Namespace + "/pods", As: replicaSetController, Timeout: Timeout,
		Body: map[string]any{"metadata": metadata, "spec": set.Spec.Template.Spec},
	}
	if err := c.Do(ctx, request, nil); err != nil {
		return fmt.Errorf("create a pod of the ReplicaSet %s/%s: %w", pod.Namespace, pod.Owner.Name, err)
	}
	return nil
}
