package kube

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// podServer is an API server with pods, whose watch tells only what the test sends.
type podServer struct {
	mu             sync.Mutex
	lists, watches int
	hangs          bool
	events         *io.PipeWriter
}

func podText(namespace, name string, version int, phase string) string {
	return fmt.Sprintf(`{"metadata":{"namespace":%q,"name":%q,"resourceVersion":"%d","labels":{%[2]q:""},"managedFields":[{"manager":"x"}]},"status":{"phase":%[4]q}}`,
		namespace, name, version, phase)
}

func (s *podServer) RoundTrip(req *http.Request) (*http.Response, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.hangs {
		s.mu.Unlock()
		<-req.Context().Done()
		s.mu.Lock()
		return nil, req.Context().Err()
	}
	text := "{}"
	switch {
	case req.URL.Query().Has("watch"):
		s.watches++
		body, events := io.Pipe()
		s.events = events
		context.AfterFunc(req.Context(), func() { events.Close() })
		return &http.Response{StatusCode: http.StatusOK, Body: body}, nil
	case req.Method == http.MethodPatch:
		text = podText("a", "web", 20, "Patched")
	case strings.HasSuffix(req.URL.Path, "/pods"):
		s.lists++
		text = `{"metadata":{"resourceVersion":"10"},"items":[` +
			podText("a", "job", 1, "Succeeded") + "," + podText("a", "web", 2, "Running") + "," + podText("b", "db", 3, "Running") + "]}"
	}
	return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(strings.NewReader(text))}, nil
}

func (s *podServer) send(kind, object string) {
	synctest.Wait()
	fmt.Fprintf(s.events, `{"type":%q,"object":%s}`, kind, object)
	synctest.Wait()
}

// withView runs a test with a client that keeps a view. want compares the pods of a path with their names and phases.
func withView(t *testing.T, test func(t *testing.T, c *Client, s *podServer, want func(ctx context.Context, path, pods string))) {
	synctest.Test(t, func(t *testing.T) {
		s := new(podServer)
		c := scripted(t)
		c.HTTP.Transport = s
		defer c.KeepView(t.Context(), func() bool { return false })()
		test(t, c, s, func(ctx context.Context, path, want string) {
			t.Helper()
			var list struct{ Items []Pod }
			err := c.Get(ctx, CoreV1+path, &list)
			var got []string
			for _, pod := range list.Items {
				got = append(got, pod.Metadata.Name+":"+pod.Status.Phase)
			}
			if err != nil || strings.Join(got, " ") != want {
				t.Errorf("%s has %q (%v), want %q", path, got, err, want)
			}
			synctest.Wait()
		})
	})
}

func TestViewAnswersWithoutRequests(t *testing.T) {
	withView(t, func(t *testing.T, c *Client, s *podServer, want func(context.Context, string, string)) {
		const all = "job:Succeeded web:Running db:Running"
		ctx := WithView(t.Context())
		want(ctx, "/pods", all)
		want(ctx, "/namespaces/a/pods?resourceVersion=0&fieldSelector=status.phase!=Failed,status.phase!=Succeeded", "web:Running")
		want(ctx, "/pods?labelSelector=db", "db:Running")
		var one RawList
		if err := c.Get(ctx, CoreV1+"/pods?fieldSelector=metadata.name=db", &one); err != nil || strings.Contains(string(one.Items[0]), "manager") {
			t.Errorf("it keeps %s: %v", one.Items, err)
		}
		if s.lists != 1 || s.watches != 1 {
			t.Errorf("%d lists, %d watches", s.lists, s.watches)
		}
		want(t.Context(), "/pods", all)
		want(Afresh(ctx), "/pods", all)
		want(ctx, "/pods?labelSelector=a=b", all)
		want(ctx, "/pods?fieldSelector=spec.nodeName=n1", all)
		if s.lists != 5 {
			t.Errorf("four reads that the view must not answer have made %d lists", s.lists-1)
		}
	})
}

func TestViewHasOwnWrites(t *testing.T) {
	withView(t, func(t *testing.T, c *Client, s *podServer, want func(context.Context, string, string)) {
		const web = "/pods?labelSelector=web"
		ctx := WithView(t.Context())
		patch := func(query string) {
			if err := c.Merge(ctx, CoreV1+"/namespaces/a/pods/web"+query, nil, nil); err != nil {
				t.Error(err)
			}
		}
		want(ctx, web, "web:Running")
		patch("?dryRun=All")
		want(ctx, web, "web:Running")
		patch("")
		want(ctx, web, "web:Patched")
		s.send("MODIFIED", podText("a", "web", 15, "Earlier"))
		want(ctx, web, "web:Patched")
		s.events.CloseWithError(io.ErrUnexpectedEOF)
		time.Sleep(time.Second) // The next list is older than the write.
		want(ctx, web, "web:Patched")
		s.send("DELETED", podText("a", "web", 21, "Patched"))
		patch("") // Its answer was under way.
		want(ctx, web, "")
	})
}

func TestOldViewTellsItsAge(t *testing.T) {
	withView(t, func(t *testing.T, c *Client, s *podServer, want func(context.Context, string, string)) {
		age := func() time.Time {
			ctx, asOf := WithLastView(t.Context())
			want(ctx, "/namespaces/b/pods", "db:Running")
			return asOf()
		}
		age()
		time.Sleep(time.Minute)
		heard := time.Now()
		if asOf := age(); !asOf.IsZero() {
			t.Errorf("a quiet cluster is as of %v", asOf)
		}
		s.hangs = true
		time.Sleep(time.Minute)
		if asOf := age(); !asOf.Equal(heard) {
			t.Errorf("with a hung server it is as of %v, want %v", asOf, heard)
		}
		s.events.CloseWithError(io.ErrUnexpectedEOF)
		synctest.Wait()
		if asOf := age(); !asOf.Equal(heard) {
			t.Errorf("without a watch it is as of %v, want %v", asOf, heard)
		}
		if err := c.Get(WithView(t.Context()), CoreV1+"/pods", new(RawList)); err == nil {
			t.Error("a routine check gets the old view")
		}
	})
}

func TestUnreadViewCostsNothing(t *testing.T) {
	withView(t, func(t *testing.T, c *Client, s *podServer, want func(context.Context, string, string)) {
		time.Sleep(time.Hour)
		if s.lists+s.watches > 0 {
			t.Errorf("%d lists and %d watches before any read", s.lists, s.watches)
		}
		want(WithView(t.Context()), "/namespaces/b/pods", "db:Running")
		time.Sleep(3 * viewIdle)
		synctest.Wait()
		before := s.lists + s.watches
		time.Sleep(time.Hour)
		if s.lists+s.watches > before || len(c.view.collections) > 0 {
			t.Errorf("it has made %d further requests, and keeps %d collections", s.lists+s.watches-before, len(c.view.collections))
		}
	})
}

func TestSubscribersShareAWatch(t *testing.T) {
	withView(t, func(t *testing.T, c *Client, s *podServer, _ func(context.Context, string, string)) {
		a, b := make(chan struct{}, 1), make(chan struct{}, 1)
		go c.WakeOnChange(WithView(t.Context()), CoreV1+"/namespaces/a/pods", a)
		go c.WakeOnChange(WithView(t.Context()), CoreV1+"/namespaces/b/pods", b)
		synctest.Wait()
		<-a
		<-b
		s.send("ADDED", podText("b", "new", 11, "Pending"))
		if len(a) != 0 || len(b) != 1 || s.watches != 1 {
			t.Errorf("a pod in b has woken a %d and b %d times, with %d watches", len(a), len(b), s.watches)
		}
	})
}
