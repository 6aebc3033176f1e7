package kube

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"relevo.dev/relevo/agent/util/wait"
)

// The canary is a ConfigMap.
const (
	canaryNamespace = "kube-system"
	canaryName      = "relevo-canary"
	canaryList      = "/api/v1/namespaces/" + canaryNamespace + "/configmaps"
	canaryPath      = canaryList + "/" + canaryName
	canaryOnly      = "metadata.name=" + canaryName // as a field selector

	// writtenKey is the key of the newest mark in its data.
	writtenKey = "written"
	// nodeKey begins the keys under which masters note Kubernetes' names of their hosts, for
	// the masters after them.
	nodeKey = "node."
	// maxNoted limits how many keys the canary has.
	maxNoted = 32
)

// Canary tells what the proof found, also if it failed half-way.
type Canary struct {
	FoundTerm uint64 // of the mark that was there before; 0 = there was none
	Revision  int64  // at which the API stored the new mark; 0 = it did not
}

// watchLimit limits the wait for the watch. The API server first reads all ConfigMaps into its cache, which
// takes long if they are many.
const watchLimit = 5 * time.Second

// Canary proves that the API works from end to end: it writes an object, marked with this host's name and term,
// reads it back, and sees it in a watch. Each request concerns that one object, so the cost does not grow with the
// cluster, and only ctx limits them.
func (c *Client) Canary(ctx context.Context, node string, term uint64) (Canary, error) {
	var out Canary
	mark := fmt.Sprintf("%s term %d at %s", node, term, time.Now().UTC().Format(time.RFC3339Nano))
	was, err := c.getCanary(ctx)
	if err != nil && !IsNotFound(err) {
		return out, fmt.Errorf("canary: read before writing: %w", err)
	}
	if f := strings.Fields(was.Data[writtenKey]); len(f) > 2 {
		out.FoundTerm, _ = strconv.ParseUint(f[2], 10, 64)
	}
	wrote, err := c.putCanary(ctx, was.ResourceVersion, c.canaryData(was.Data, node, mark), false)
	if err != nil {
		return out, fmt.Errorf("canary: write: %w", err)
	}
	out.Revision, _ = strconv.ParseInt(wrote.ResourceVersion, 10, 64)

	// Without a resourceVersion a read goes to the datastore, not to a cache.
	read, err := c.getCanary(ctx)
	if err != nil {
		return out, fmt.Errorf("canary: read back: %w", err)
	}
	if read.Data[writtenKey] != mark {
		return out, fmt.Errorf("canary: read back %q, wrote %q: the API does not serve what it stored", read.Data[writtenKey], mark)
	}
	if err := c.waitForMark(ctx, mark); err != nil {
		return out, inconclusive{fmt.Errorf("canary: written and read, but not seen in a watch yet: %v", err)}
	}
	return out, nil
}

// TryCanary finds out whether the credentials allow the canary, and stores nothing.
func (c *Client) TryCanary(ctx context.Context) error {
	was, err := c.getCanary(ctx)
	if err == nil || IsNotFound(err) {
		_, err = c.putCanary(ctx, was.ResourceVersion, was.Data, true)
	}
	if err != nil {
		return fmt.Errorf("try to write the ConfigMap %s/%s: %w", canaryNamespace, canaryName, err)
	}
	return nil
}

// waitForMark watches the canary until it has the mark.
func (c *Client) waitForMark(ctx context.Context, mark string) error {
	ctx, cancel := context.WithTimeout(ctx, watchLimit)
	defer cancel()
	// Revision 0 asks the cache, which learns of the write as every watching client does.
	events, err := c.watch(ctx, canaryList, url.Values{"fieldSelector": {canaryOnly}, "resourceVersion": {"0"}})
	if err != nil {
		return err
	}
	defer events.Close()
	for {
		var seen APIConfigMap
		_, err := events.next(&seen)
		switch {
		case errors.Is(err, io.EOF):
			return errors.New("the watch ended before it saw what was written")
		case err != nil:
			return fmt.Errorf("the watch failed: %w", err)
		case seen.Data[writtenKey] == mark:
			return nil
		}
	}
}

func (c *Client) getCanary(ctx context.Context) (*APIConfigMap, error) {
	out := &APIConfigMap{}
	err := c.Do(ctx, Request{Path: canaryPath}, out)
	return out, err
}

// putCanary replaces the canary of a version, or creates it if that is "". A bare API server
// makes its namespace a moment after it is ready, so creation waits for that.
func (c *Client) putCanary(ctx context.Context, version string, data map[string]string, dryRun bool) (*APIConfigMap, error) {
	obj := &APIConfigMap{
		APIVersion: "v1",
		Kind:       "ConfigMap",
		Name:       canaryName, Namespace: canaryNamespace, ResourceVersion: version,
		Labels: map[string]string{"app.kubernetes.io/managed-by": "relevo"},
		Data:   data,
	}
	req := Request{Method: http.MethodPost, Path: canaryList, Body: obj}
	if version != "" {
		req = Request{Method: http.MethodPut, Path: canaryPath, Body: obj}
	}
	if dryRun {
		req.Path += "?dryRun=All"
	}
	for {
		out := &APIConfigMap{}
		err := c.Do(ctx, req, out)
		if !IsNotFound(err) || version != "" || !wait.For(ctx, 200*time.Millisecond) {
			return out, err
		}
	}
}

// canaryData returns the data of the next canary: the names that the last one noted, this
// host's, and the mark.
func (c *Client) canaryData(was map[string]string, host, mark string) map[string]string {
	data := map[string]string{writtenKey: mark}
	for k, v := range was {
		if strings.HasPrefix(k, nodeKey) && len(data) < maxNoted {
			data[k] = v
		}
	}
	if c.cfg.Node != "" {
		data[nodeKey+host] = c.cfg.Node
	}
	return data
}

// ReadCanary returns the mark of the newest canary, "" if no promotion wrote one yet.
func (c *Client) ReadCanary(ctx context.Context) (string, error) {
	m, err := c.getCanary(ctx)
	if IsNotFound(err) {
		return "", nil
	}
	if err != nil {
		return "", fmt.Errorf("canary: read: %w", err)
	}
	return m.Data[writtenKey], nil
}

// NodeNames returns Kubernetes' names of the hosts that were masters, by relevo's names.
func (c *Client) NodeNames(ctx context.Context) (map[string]string, error) {
	m, err := c.getCanary(ctx)
	if err != nil && !IsNotFound(err) { // a webhook may have refused every canary
		return nil, fmt.Errorf("read the canary: %w", err)
	}
	out := map[string]string{}
	for k, v := range m.Data {
		if host, ok := strings.CutPrefix(k, nodeKey); ok {
			out[host] = v
		}
	}
	return out, nil
}
