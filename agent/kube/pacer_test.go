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

// countingServer answers each request with the number of those that had arrived before it.
type countingServer struct {
	delay time.Duration

	mu                  sync.Mutex
	count, running, top int
}

func (s *countingServer) RoundTrip(*http.Request) (*http.Response, error) {
	s.mu.Lock()
	number := s.count
	s.count++
	s.running++
	s.top = max(s.top, s.running)
	s.mu.Unlock()
	time.Sleep(s.delay)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.running--
	return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(strings.NewReader(fmt.Sprint(number)))}, nil
}

func (s *countingServer) arrived() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.count
}

func withPacer(t *testing.T, delay time.Duration, test func(*testing.T, *Client, *countingServer, *sync.WaitGroup)) {
	synctest.Test(t, func(t *testing.T) {
		s := &countingServer{delay: delay}
		c := scripted(t)
		c.HTTP.Transport = s
		defer c.KeepView(t.Context(), func() bool { return false })()
		var wg sync.WaitGroup
		defer wg.Wait()
		test(t, c, s, &wg)
	})
}

func TestManyCallersShareFreshReads(t *testing.T) {
	withPacer(t, 100*time.Millisecond, func(t *testing.T, c *Client, s *countingServer, wg *sync.WaitGroup) {
		const callers = 50
		for range callers {
			wg.Go(func() {
				before := s.arrived()
				number := -1
				if err := c.Get(t.Context(), nodesPath, &number); err != nil || number < before {
					t.Errorf("a call after %d requests has the answer to number %d: %v", before, number, err)
				}
				if err := c.Merge(t.Context(), nodesPath+"/a", nil, nil); err != nil {
					t.Error(err)
				}
			})
			time.Sleep(5 * time.Millisecond)
		}
		wg.Wait()
		if reads := s.count - callers; s.top > paceWidth || reads < 1 || reads > callers/4 {
			t.Errorf("%d reads, and %d requests at once", reads, s.top)
		}
	})
}

func TestSharedReadOutlastsItsFirstCaller(t *testing.T) {
	withPacer(t, 10*time.Second, func(t *testing.T, c *Client, s *countingServer, wg *sync.WaitGroup) {
		for range paceWidth {
			wg.Go(func() { _ = c.Delete(t.Context(), nodesPath+"/a") })
		}
		synctest.Wait()
		impatient, cancel := context.WithTimeout(t.Context(), paceTurn/2)
		defer cancel()
		wg.Go(func() { _ = c.Get(impatient, nodesPath, new(int)) })
		synctest.Wait()
		if err := c.Get(t.Context(), nodesPath, new(int)); err != nil || s.top <= paceWidth {
			t.Errorf("%v, with %d requests at once", err, s.top)
		}
	})
}
