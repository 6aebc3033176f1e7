package kube

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"math/rand/v2"
	"net/http"
	"net/url"
	"strconv"
	"time"

	kubewait "k8s.io/apimachinery/pkg/util/wait"

	"relevo.dev/relevo/agent/util/wait"
)

const (
	// pageSize limits the memory for one response while a collection is listed.
	pageSize = 100
	// minWatch is the shortest time after which the server is asked to end a watch.
	minWatch = 5 * time.Minute
	// stableAfter is how long a mirror has to work until earlier failures no longer delay it.
	stableAfter = time.Minute
)

// Object is a struct that embeds [ObjectMeta].
type Object interface{ Meta() ObjectMeta }

// Store receives the objects of a [Mirror].
type Store[O Object] interface {
	Replace(all []O)
	Update(*O)
	Delete(*O)
}

// Mirror keeps a store equal to a collection in the API server: it lists the collection, watches it from the list's
// version, and lists it again after any failure. Meanwhile the store keeps what it has.
type Mirror[O Object] struct {
	Client   *Client
	Path     string // of the collection
	Selector string // of labels; "" = all objects
	Store    Store[O]
	// Report is called with the result of each list and of each attempt to start a watch.
	Report func(error)
	// Listed gets the version of each list, before the store gets its objects. It may be nil, like Lost.
	Listed func(version string)
	// Lost is called whenever a list or a watch has failed, so that the store may miss changes.
	Lost func()
}

// Run works until ctx ends.
func (m Mirror[O]) Run(ctx context.Context) {
	// A failover or a restart of the API server takes seconds.
	backoff := wait.Backoff{First: 200 * time.Millisecond, Longest: 5 * time.Second}
	for {
		started := time.Now()
		m.listAndWatch(ctx)
		if m.Lost != nil {
			m.Lost()
		}
		if time.Since(started) > stableAfter {
			backoff.Reset()
		}
		if !wait.For(ctx, kubewait.Jitter(backoff.Next(), 0.3)) {
			return
		}
	}
}

func (m Mirror[O]) listAndWatch(ctx context.Context) {
	version, err := m.list(ctx)
	m.report(ctx, err)
	for err == nil {
		version, err = m.watch(ctx, version)
	}
}

func (m Mirror[O]) report(ctx context.Context, err error) {
	// An expired version is routine: the next list replaces it.
	if ctx.Err() == nil && !hasCode(err, http.StatusGone) {
		m.Report(err)
	}
}

// list fills the store, and returns the version of the list.
func (m Mirror[O]) list(ctx context.Context) (string, error) {
	query := url.Values{"labelSelector": {m.Selector}, "limit": {strconv.Itoa(pageSize)}}
	var all []O
	for {
		var page struct {
			Metadata struct{ ResourceVersion, Continue string }
			Items    []O
		}
		if err := m.Client.Do(ctx, Request{Path: m.Path + "?" + query.Encode(), Timeout: 6 * Timeout}, &page); err != nil {
			return "", err
		}
		if page.Metadata.ResourceVersion == "" {
			return "", errors.New("the API server's response is not a list")
		}
		all = append(all, page.Items...)
		if page.Metadata.Continue == "" {
			if m.Listed != nil {
				m.Listed(page.Metadata.ResourceVersion)
			}
			m.Store.Replace(all)
			return page.Metadata.ResourceVersion, nil
		}
		query.Set("continue", page.Metadata.Continue)
	}
}

// watch applies the changes after a version until the server ends the watch, and returns the version to continue from.
func (m Mirror[O]) watch(ctx context.Context, version string) (string, error) {
	duration := minWatch + rand.N(minWatch)
	watchCtx, cancel := context.WithTimeout(ctx, duration+time.Minute) // in case the server hangs
	defer cancel()
	started := time.Now()
	events, err := m.Client.watch(watchCtx, m.Path, url.Values{
		"labelSelector":       {m.Selector},
		"resourceVersion":     {version},
		"allowWatchBookmarks": {"true"},
		"timeoutSeconds":      {strconv.Itoa(int(duration.Seconds()))},
	})
	m.report(ctx, err)
	if err != nil {
		return "", err
	}
	defer events.Close()
	for {
		var object O
		kind, err := events.next(&object)
		// A watch that ends at once counts as a failure, or it would be reopened without a pause.
		if errors.Is(err, io.EOF) && time.Since(started) >= time.Second {
			return version, nil
		}
		if err != nil {
			return "", err
		}
		switch kind {
		case "ADDED", "MODIFIED":
			m.Store.Update(&object)
		case "DELETED":
			m.Store.Delete(&object)
		}
		version = object.Meta().ResourceVersion // a BOOKMARK has nothing else
	}
}

// WakeOnChange leaves a wake-up whenever a collection has been listed or has changed, until ctx ends. It also does so
// while access is denied, so that the caller meets that error and can report it. After [WithView] it shares
// the view's watch.
func (c *Client) WakeOnChange(ctx context.Context, collection string, wake chan<- struct{}) {
	if c.view.subscribe(ctx, collection, wake) {
		return
	}
	report := func(err error) {
		if IsForbidden(err) || IsUnauthorized(err) {
			wait.Wake(wake)
		}
	}
	Mirror[anyObject]{Client: c, Path: collection, Store: waker(wake), Report: report}.Run(ctx)
}

type anyObject struct {
	ObjectMeta `json:"metadata"`
}

type waker chan<- struct{}

func (w waker) Replace([]anyObject) { wait.Wake(w) }
func (w waker) Update(*anyObject)   { wait.Wake(w) }
func (w waker) Delete(*anyObject)   { wait.Wake(w) }

// eventStream is an open watch.
type eventStream struct {
	io.Closer
	decoder *json.Decoder
}

func (c *Client) watch(ctx context.Context, path string, query url.Values) (*eventStream, error) {
	body, err := c.stream(ctx, Request{Path: path + "?watch=true&" + query.Encode()})
	if err != nil {
		return nil, err
	}
	return &eventStream{Closer: body, decoder: json.NewDecoder(body)}, nil
}

// next waits for an event, decodes its object, and returns its type. The error is io.EOF if the server ended the watch.
func (s *eventStream) next(object any) (string, error) {
	var event struct {
		Type   string
		Object json.RawMessage
	}
	if err := s.decoder.Decode(&event); err != nil {
		return "", err
	}
	if event.Type != "ERROR" {
		return event.Type, json.Unmarshal(event.Object, object)
	}
	status := &StatusError{}
	if err := json.Unmarshal(event.Object, status); err != nil {
		return "", err
	}
	return "", status
}
