package kube

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"
)

// manager is relevo's name in the managed fields of what it applies.
const manager = "relevo"

// send makes a request for an object of any kind. The path may have a query. An error has the API's own words.
func (c *Client) send(ctx context.Context, method, path, contentType string, body, into any) error {
	const timeout = 3 * Timeout // admission and a slow card take their time
	do := func(into any) error {
		return c.Do(ctx, Request{Method: method, Path: path, ContentType: contentType, Body: body, Timeout: timeout}, into)
	}
	if c.view == nil { // Only a client with a view has many callers.
		return do(into)
	}
	if method == http.MethodGet && into != nil {
		text, err := c.view.pacer.read(ctx, path, do)
		if err != nil {
			return err
		}
		return json.Unmarshal(text, into)
	}
	release, err := c.view.pacer.take(ctx)
	defer release()
	if err != nil {
		return err
	}
	return do(into)
}

// Get reads an object or a list. One that is not there leaves the value as it is. See also [WithView].
func (c *Client) Get(ctx context.Context, path string, into any) error {
	answered, err := c.view.read(ctx, path, into)
	if !answered {
		err = c.send(ctx, http.MethodGet, path, "", nil, into)
	}
	if err != nil && !IsNotFound(err) {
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
	return c.send(ctx, http.MethodPatch, path, mergePatch, patch, into)
}

// Delete deletes an object if it is there.
func (c *Client) Delete(ctx context.Context, path string) error {
	if err := c.send(ctx, http.MethodDelete, path, "", nil, nil); err != nil && !IsNotFound(err) {
		return fmt.Errorf("delete %s: %w", path, err)
	}
	return nil
}

const applying = "?fieldValidation=Strict&fieldManager=" + manager

// Apply makes an object, or sets the fields that it names, whoever has changed them.
func (c *Client) Apply(ctx context.Context, path string, object any) error {
	return c.send(ctx, http.MethodPatch, path+applying+"&force=true", applyPatch, object, nil)
}

// Conflicts returns the fields that Apply would take from somebody else. It changes nothing.
func (c *Client) Conflicts(ctx context.Context, path string, object any) (fields []string, err error) {
	err = c.send(ctx, http.MethodPatch, path+applying+"&dryRun=All", applyPatch, object, nil)
	var refused *StatusError
	if !IsConflict(err) || !errors.As(err, &refused) || len(refused.Details.Causes) == 0 {
		return nil, err
	}
	for _, cause := range refused.Details.Causes {
		_, by, _ := strings.Cut(cause.Message, `"`) // conflict with "kubectl-edit" using apps/v1
		by, _, _ = strings.Cut(by, `"`)
		fields = append(fields, strings.TrimPrefix(cause.Field, ".")+", set by "+by)
	}
	return fields, c.send(ctx, http.MethodPatch, path+applying+"&dryRun=All&force=true", applyPatch, object, nil)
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
	return hasCode(err, http.StatusUnprocessableEntity) || hasCode(err, http.StatusBadRequest) || errors.Is(err, ErrKind) || err != nil && strings.Contains(err.Error(), "failed to create typed patch object")
}
