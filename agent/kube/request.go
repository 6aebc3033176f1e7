package kube

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"path"
	"strconv"
	"strings"
	"time"

	utilnet "k8s.io/apimachinery/pkg/util/net"

	"relevo.dev/relevo/agent/util/wait"
)

// The content types of patches.
const (
	mergePatch     = "application/merge-patch+json"
	strategicPatch = "application/strategic-merge-patch+json"
	jsonPatch      = "application/json-patch+json"
	applyPatch     = "application/apply-patch+yaml"
)

// maxRetries limits how often one request is repeated.
const maxRetries = 10

// Request is a request to the API server.
type Request struct {
	Method      string        // "" = GET
	Path        string        // may have a query
	Body        any           // sent as JSON; nil = none
	ContentType string        // "" = a merge patch for PATCH, else JSON
	As          string        // the user to impersonate; "" = none
	Timeout     time.Duration // 0 = only the context limits the request
}

// Do sends a request, and decodes the response unless into is nil. A refusal by the API server is a [*StatusError].
func (c *Client) Do(ctx context.Context, r Request, into any) error {
	if r.Timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, r.Timeout)
		defer cancel()
	}
	body, err := c.stream(ctx, r)
	if err != nil {
		return err
	}
	defer body.Close()
	text, err := io.ReadAll(body)
	if err != nil {
		return fmt.Errorf("read the API server's response: %w", err)
	}
	c.view.observe(r, text)
	if into == nil {
		return nil
	}
	if err := json.Unmarshal(text, into); err != nil {
		return fmt.Errorf("decode the API server's response: %w", err)
	}
	return nil
}

// Read gets an object or a list within [Timeout]. Unlike [Client.Get], it fails if there is none.
func (c *Client) Read(ctx context.Context, path string, into any) error {
	return c.Do(ctx, Request{Path: path, Timeout: Timeout}, into)
}

// Write sends a change within [Timeout], and discards the response.
func (c *Client) Write(ctx context.Context, method, path string, body any) error {
	return c.Do(ctx, Request{Method: method, Path: path, Body: body, Timeout: Timeout}, nil)
}

// stream returns the body of a successful response.
func (c *Client) stream(ctx context.Context, r Request) (io.ReadCloser, error) {
	for retries := 0; ; retries++ {
		req, err := c.newRequest(ctx, r)
		if err != nil {
			return nil, err
		}
		if err := c.limiter.Wait(ctx); err != nil {
			return nil, fmt.Errorf("%s %s: %w", req.Method, req.URL.Path, err)
		}
		res, err := c.HTTP.Do(req)
		if err == nil && res.StatusCode < http.StatusMultipleChoices {
			return res.Body, nil
		}
		delay, retry := retryDelay(req, res, err)
		if err == nil {
			err = statusOf(res)
			res.Body.Close()
		}
		if !retry || retries == maxRetries {
			return nil, err
		}
		if !wait.For(ctx, delay) {
			return nil, fmt.Errorf("%w; the last attempt failed: %v", ctx.Err(), err)
		}
	}
}

// retryDelay has the rules of client-go's REST client: a request is repeated if the server asks for that, and a
// read also if its connection broke. A write may have taken effect then.
func retryDelay(req *http.Request, res *http.Response, err error) (delay time.Duration, retry bool) {
	if err != nil {
		broken := utilnet.IsConnectionReset(err) || utilnet.IsProbableEOF(err)
		return time.Second, broken && req.Method == http.MethodGet
	}
	if res.StatusCode != http.StatusTooManyRequests && res.StatusCode < http.StatusInternalServerError {
		return 0, false
	}
	seconds, err := strconv.Atoi(res.Header.Get("Retry-After"))
	return time.Duration(seconds) * time.Second, err == nil
}

func (c *Client) newRequest(ctx context.Context, r Request) (*http.Request, error) {
	target, err := c.urlOf(r)
	if err != nil {
		return nil, err
	}
	var body []byte
	if r.Body != nil {
		body, err = json.Marshal(r.Body)
		if err != nil {
			return nil, err
		}
	}
	req, err := http.NewRequestWithContext(ctx, r.Method, target, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	if r.As != "" {
		req.Header.Set("Impersonate-User", r.As)
	}
	req.Header.Set("Accept", "application/json, */*")
	if r.Method == http.MethodPatch {
		req.Header.Set("Content-Type", cmp.Or(r.ContentType, mergePatch))
	} else if r.Body != nil {
		req.Header.Set("Content-Type", cmp.Or(r.ContentType, "application/json"))
	}
	return req, nil
}

func (c *Client) urlOf(r Request) (string, error) {
	resource, rawQuery, _ := strings.Cut(r.Path, "?")
	// With an empty name, a request for one object would go to the whole collection.
	if path.Clean(resource) != resource {
		return "", fmt.Errorf("the API path %q has an empty or invalid name", resource)
	}
	query, err := url.ParseQuery(rawQuery)
	if err != nil {
		return "", err
	}
	if r.Timeout > 0 {
		query.Set("timeout", r.Timeout.String()) // so that the server gives up, too
	}
	target := *c.base
	target.Path = path.Join(target.Path, resource)
	target.RawQuery = query.Encode()
	return target.String(), nil
}
