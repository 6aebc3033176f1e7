package kube

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime/schema"
)

// exchange is a request that a test expects, with its response.
type exchange struct {
	request    string // a part of its URL, content type and body
	delay      time.Duration
	code       int
	retryAfter string
	body       string
	err        error
}

// script is a transport that plays exchanges. After the last one, a request waits for its context.
type script struct {
	t    *testing.T
	left []exchange
}

func (s *script) RoundTrip(req *http.Request) (*http.Response, error) {
	if len(s.left) == 0 {
		<-req.Context().Done()
		return nil, req.Context().Err()
	}
	next := s.left[0]
	s.left = s.left[1:]
	body, _ := io.ReadAll(req.Body)
	if got := fmt.Sprintf("%s %s %s", req.URL, req.Header.Get("Content-Type"), body); !strings.Contains(got, next.request) {
		s.t.Errorf("the request is %s, want %s", got, next.request)
	}
	time.Sleep(next.delay)
	if next.err != nil {
		return nil, next.err
	}
	return &http.Response{
		StatusCode: next.code,
		Status:     http.StatusText(next.code),
		Header:     http.Header{"Retry-After": {next.retryAfter}},
		Body:       io.NopCloser(strings.NewReader(next.body)),
	}, nil
}

func scripted(t *testing.T, exchanges ...exchange) *Client {
	c, err := New(Config{URL: "http://api.invalid/prefix/"})
	if err != nil {
		t.Fatal(err)
	}
	s := &script{t: t, left: exchanges}
	c.HTTP.Transport = s
	t.Cleanup(func() {
		if len(s.left) > 0 {
			t.Errorf("requests that were not sent: %+v", s.left)
		}
	})
	return c
}

func TestDo(t *testing.T) {
	read := Request{Path: "/a?selector=b!=c", Timeout: Timeout}
	write := Request{Method: http.MethodPatch, Path: "/a", Body: []int{1}, Timeout: Timeout}
	var busy []exchange
	for range maxRetries + 1 {
		busy = append(busy, exchange{code: 429, retryAfter: "0", body: `{"message": "busy"}`})
	}
	for name, c := range map[string]struct {
		request   Request
		exchanges []exchange
		want      string
	}{
		"URL":             {read, []exchange{{request: "/prefix/a?selector=b%21%3Dc&timeout=5s", code: 200}}, "<nil>"},
		"a broken read":   {read, []exchange{{err: syscall.ECONNRESET}, {err: io.EOF}, {code: 200}}, "<nil>"},
		"a broken write":  {write, []exchange{{err: syscall.ECONNRESET}}, `": connection reset`},
		"no server":       {read, []exchange{{err: syscall.ECONNREFUSED}}, "refused"},
		"Retry-After":     {write, []exchange{{code: 503, retryAfter: "1"}, {request: mergePatch + " [1]", code: 201}}, "<nil>"},
		"always busy":     {read, busy, "busy"},
		"too long a wait": {read, []exchange{{code: 429, retryAfter: "10", body: `{"message": "busy"}`}}, "deadline exceeded; the last attempt failed: busy"},
		"a proxy's page":  {read, []exchange{{code: 502, body: "<html>"}}, "Bad Gateway: <html>"},
		"no response":     {read, nil, "deadline exceeded"},
		"an empty name":   {Request{Method: http.MethodDelete, Path: nodesPath + "/"}, nil, "empty or invalid name"},
	} {
		synctest.Test(t, func(t *testing.T) {
			err := scripted(t, c.exchanges...).Do(t.Context(), c.request, nil)
			if !strings.Contains(fmt.Sprint(err), c.want) {
				t.Errorf("%s: %v, want %s", name, err, c.want)
			}
		})
	}
}

// TestErrorsLikeAPIMachinery compares the classes of errors with those of Kubernetes' own library.
func TestErrorsLikeAPIMachinery(t *testing.T) {
	pods, cause := schema.GroupResource{Resource: "pods"}, errors.New("cause")
	for _, sent := range []*apierrors.StatusError{
		apierrors.NewNotFound(pods, "a"), apierrors.NewAlreadyExists(pods, "a"), apierrors.NewConflict(pods, "a", cause),
		apierrors.NewForbidden(pods, "a", cause), apierrors.NewUnauthorized(""), apierrors.NewBadRequest("bad"),
		apierrors.NewInvalid(schema.GroupKind{Kind: "Pod"}, "a", nil), apierrors.NewInternalError(cause), apierrors.NewResourceExpired("old"),
	} {
		body, err := json.Marshal(sent.ErrStatus)
		if err != nil {
			t.Fatal(err)
		}
		err = scripted(t, exchange{code: int(sent.ErrStatus.Code), body: string(body)}).Read(t.Context(), "/a", nil)
		got := fmt.Sprint(err, IsNotFound(err), IsAlreadyExists(err), IsConflict(err), IsForbidden(err), IsUnauthorized(err), Refused(err))
		want := fmt.Sprint(sent, apierrors.IsNotFound(sent), apierrors.IsAlreadyExists(sent), apierrors.IsConflict(sent),
			apierrors.IsForbidden(sent), apierrors.IsUnauthorized(sent), apierrors.IsInvalid(sent) || apierrors.IsBadRequest(sent))
		if got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

func TestQuantity(t *testing.T) {
	for text, want := range map[string]int64{
		"129e6": 129_000_000, "129E6": 129_000_000, "129M": 129_000_000, "1.5Gi": 3 << 29, "100m": 1, "1Ei": 1 << 60,
		"": 0, "-1Gi": 0, "5MB": 0, "1e-999999999": 0, "99999999Pi": math.MaxInt64, "1e30": math.MaxInt64,
	} {
		if got := Quantity(text); got != want {
			t.Errorf("%q is %d, want %d", text, got, want)
		}
	}
	for text, want := range map[string]int64{"250m": 250, "1.5": 1500, "5e-1": 500, "1Ei": math.MaxInt64} {
		if got := MilliQuantity(text); got != want {
			t.Errorf("%q is %d thousandths, want %d", text, got, want)
		}
	}
}

// callLog is a store that records its calls.
type callLog []string

func (l *callLog) Replace(all []APINode) { *l = append(*l, fmt.Sprint("replace ", len(all))) }
func (l *callLog) Update(n *APINode)     { *l = append(*l, "update "+n.Name) }
func (l *callLog) Delete(n *APINode)     { *l = append(*l, "delete "+n.Name) }

func (l *callLog) report(err error) {
	if err != nil {
		*l = append(*l, err.Error())
	}
}

func TestMirror(t *testing.T) {
	page := func(version, next string) string {
		return fmt.Sprintf(`{"metadata": {"resourceVersion": %q, "continue": %q}, "items": [{}]}`, version, next)
	}
	change := func(kind, version string) string {
		return fmt.Sprintf(`{"type": %q, "object": {"metadata": {"name": "a", "resourceVersion": %q}}}`, kind, version)
	}
	const list = "nodes?labelSelector=k&limit="
	synctest.Test(t, func(t *testing.T) {
		client := scripted(t,
			// A list reaches the store whole or not at all.
			exchange{request: list, code: 200, body: page("1", "more")},
			exchange{request: "continue=more", code: 410},
			exchange{request: list, code: 200, body: page("2", "more")},
			exchange{request: "continue=more", code: 200, body: page("2", "")},
			// A watch that has run out continues from its last event.
			exchange{request: "labelSelector=k&resourceVersion=2&", delay: minWatch, code: 200, body: change("ADDED", "3") + change("BOOKMARK", "7")},
			exchange{request: "resourceVersion=7&", delay: minWatch, code: 200},
			// A new list follows an expired version, a cut-off event, and a watch that ends at once.
			exchange{request: "resourceVersion=7&", delay: minWatch, code: 200, body: change("DELETED", "8") + `{"type": "ERROR", "object": {"code": 410}}`},
			exchange{request: list, code: 200, body: page("9", "")},
			exchange{request: "resourceVersion=9&", delay: minWatch, code: 200, body: `{"type": "ADD`},
			exchange{request: list, code: 200, body: page("10", "")},
			exchange{request: "resourceVersion=10&", code: 200},
			// Failures leave the store as it is.
			exchange{request: list, code: 403, body: `{"message": "denied"}`},
			exchange{request: list, code: 200, body: `{}`},
			exchange{request: list, code: 200, body: page("11", "")},
		)
		ctx, cancel := context.WithTimeout(t.Context(), 5*minWatch)
		defer cancel()
		var log callLog
		Mirror[APINode]{Client: client, Path: nodesPath, Selector: "k", Store: &log, Report: log.report}.Run(ctx)
		const want = "replace 2, update a, delete a, replace 1, replace 1, denied, the API server's response is not a list, replace 1"
		if got := strings.Join(log, ", "); got != want {
			t.Errorf("got  %s\nwant %s", got, want)
		}
	})
}
