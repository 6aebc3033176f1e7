package kube

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

// manager is relevo's name in the managed fields of what it applies.
const manager = "relevo"

// send makes a request for an object of any kind. The path may have a query. An error has the API's own words.
func (c *Client) send(ctx context.Context, method, path, contentType string, body, into any) error {
	path, query, _ := strings.Cut(path, "?")
	r := c.Core.Verb(method).AbsPath(path).Timeout(3 * Timeout) // admission and a slow card take their time
	params, err := url.ParseQuery(query)
	if err != nil {
		return err
	}
	for key := range params {
		r.Param(key, params.Get(key))
	}
	if body != nil {
		text, err := json.Marshal(body)
		if err != nil {
			return err
		}
		r.SetHeader("Content-Type", contentType).Body(text)
	}
	raw, err := r.DoRaw(ctx)
	var status metav1.Status
	switch {
	case err != nil && json.Unmarshal(raw, &status) == nil && status.Message != "":
		return &apierrors.StatusError{ErrStatus: status}
	case err != nil || into == nil:
		return err
	}
	return json.Unmarshal(raw, into)
}

// Get reads an object or a list. One that is not there leaves the value as it is.
func (c *Client) Get(ctx context.Context, path string, into any) error {
	if err := c.send(ctx, http.MethodGet, path, "", nil, into); err != nil && !apierrors.IsNotFound(err) {
		return fmt.Errorf("read %s: %w", path, err)
	}
	return nil
}

// Create makes an object in the list at path, and decodes it as it is stored.
func (c *Client) Create(ctx context.Context, path string, object, into any) error {
	return c.send(ctx, http.MethodPost, path, "application/json", object, into)
}

// Merge changes some fields of an object. A resourceVersion in the patch makes it fail if the object has changed since.
func (c *Client) Merge(ctx context.Context, path string, patch, into any) error {
	return c.send(ctx, http.MethodPatch, path, string(types.MergePatchType), patch, into)
}

// Delete deletes an object if it is there.
func (c *Client) Delete(ctx context.Context, path string) error {
	if err := c.send(ctx, http.MethodDelete, path, "", nil, nil); err != nil && !apierrors.IsNotFound(err) {
		return fmt.Errorf("delete %s: %w", path, err)
	}
	return nil
}

const applying = "?fieldValidation=Strict&fieldManager=" + manager

// Apply makes an object, or sets the fields that it names, whoever has changed them.
func (c *Client) Apply(ctx context.Context, path string, object any) error {
	return c.send(ctx, http.MethodPatch, path+applying+"&force=true", string(types.ApplyPatchType), object, nil)
}

// Conflicts returns the fields that Apply would take from somebody else. It changes nothing.
func (c *Client) Conflicts(ctx context.Context, path string, object any) (fields []string, err error) {
	err = c.send(ctx, http.MethodPatch, path+applying+"&dryRun=All", string(types.ApplyPatchType), object, nil)
	var refused *apierrors.StatusError
	if !apierrors.IsConflict(err) || !errors.As(err, &refused) || refused.ErrStatus.Details == nil {
		return nil, err
	}
	for _, cause := range refused.ErrStatus.Details.Causes {
		_, by, _ := strings.Cut(cause.Message, `"`) // conflict with "kubectl-edit" using apps/v1
		by, _, _ = strings.Cut(by, `"`)
		fields = append(fields, strings.TrimPrefix(cause.Field, ".")+", set by "+by)
	}
	return fields, c.send(ctx, http.MethodPatch, path+applying+"&dryRun=All&force=true", string(types.ApplyPatchType), object, nil)
}

// ErrKind means that an object cannot be in a namespace of this cluster.
var ErrKind = errors.New("this cluster has no such kind in its namespaces")

// ListPath returns the path of the objects of a kind in a namespace.
func (c *Client) ListPath(ctx context.Context, namespace, apiVersion, kind string) (string, error) {
	group := "/apis/" + apiVersion
	if apiVersion == "v1" {
		group = "/api/v1"
	}
	var known struct {
		Resources []struct {
			Name, Kind string
			Namespaced bool
		}
	}
	if err := c.Get(ctx, group, &known); err != nil {
		return "", err
	}
	for _, r := range known.Resources {
		if r.Kind == kind && r.Namespaced && !strings.Contains(r.Name, "/") {
			return group + "/namespaces/" + namespace + "/" + r.Name, nil
		}
	}
	return "", fmt.Errorf("%s of %s: %w", kind, apiVersion, ErrKind)
}

// Refused reports whether the API has refused a request for what it says, so that another try is of no use.
func Refused(err error) bool {
	// The API server answers an unknown field, or one of another type, with 500.
	return apierrors.IsInvalid(err) || apierrors.IsBadRequest(err) || errors.Is(err, ErrKind) || err != nil && strings.Contains(err.Error(), "failed to create typed patch object")
}
