//go:build e2e

package e2e

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/dynamic"

	"relevo.dev/relevo/test/hosts"
)

// editor creates, updates and deletes Secrets, creates them again, and keeps a map of what the cluster has to hold.
// It suits faults that may lose no acknowledged write.
type editor struct {
	*writer
	from   *node
	prefix string
	random *rand.Rand
	names  [10]string // in use
	// allowed has the contents that each object may have; "" = it does not exist. After a request without an answer
	// there are two, and the object is not used again, since the request may still take effect.
	allowed   map[string][]string
	surprises []string // answers that contradict the map
}

func (c *cluster) secrets(from *node, timeout time.Duration) dynamic.ResourceInterface {
	resource := schema.GroupVersionResource{Version: "v1", Resource: "secrets"}
	return c.dynamicClient(hosts.VIP, from, timeout).Resource(resource).Namespace("default")
}

func (c *cluster) startEditor(from *node, prefix string) *editor {
	e := &editor{from: from, prefix: prefix, random: rand.New(rand.NewPCG(1, 2)), allowed: map[string][]string{}}
	client := c.secrets(from, 2*time.Second)
	answered := false
	e.writer = c.startWriterWith(prefix, 100*time.Millisecond, func(ctx context.Context, unique string) (uint64, error) {
		if !answered { // or an outage would use up all objects from before it
			if _, err := secretContent(ctx, client, unique); err != nil {
				return 0, err
			}
		}
		err := e.edit(ctx, client, unique)
		answered = err == nil
		return 0, err
	})
	return e
}

func (e *editor) edit(ctx context.Context, client dynamic.ResourceInterface, content string) (err error) {
	slot := e.random.IntN(len(e.names))
	if e.names[slot] == "" {
		e.names[slot] = content
		e.allowed[content] = []string{""}
	}
	name := e.names[slot]
	before := e.allowed[name][0]
	secret := &unstructured.Unstructured{Object: map[string]any{"apiVersion": "v1", "kind": "Secret"}}
	secret.SetName(name)
	secret.SetLabels(map[string]string{"content": content})
	contradicts := false
	switch {
	case before == "":
		_, err = client.Create(ctx, secret, metav1.CreateOptions{})
	case e.random.IntN(4) == 0:
		content = ""
		err = client.Delete(ctx, name, metav1.DeleteOptions{})
	default:
		_, err = client.Update(ctx, secret, metav1.UpdateOptions{})
		contradicts = apierrors.IsNotFound(err) // the other two may meet their own effect, if client-go repeats them
	}
	if contradicts {
		e.surprises = append(e.surprises, fmt.Sprintf("%s should have had %q: %v", name, before, err))
	}
	e.allowed[name] = []string{content}
	if err != nil {
		e.allowed[name] = []string{content, before}
		e.names[slot] = ""
	}
	return err
}

// secretContent reads from the datastore. A list may come from the API server's cache.
func secretContent(ctx context.Context, client dynamic.ResourceInterface, name string) (string, error) {
	secret, err := client.Get(ctx, name, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return "", nil
	}
	if err != nil {
		return "", err
	}
	return secret.GetLabels()["content"], nil
}

// deleteAll stops the editor, and deletes the objects that are known to exist.
func (e *editor) deleteAll(c *cluster) {
	c.t.Helper()
	e.end()
	client := c.secrets(e.from, time.Minute)
	for name, allowed := range e.allowed {
		if !slices.Contains(allowed, "") {
			ok(c.t, client.Delete(c.t.Context(), name, metav1.DeleteOptions{}))
			e.allowed[name] = []string{""}
		}
	}
}

// differences stops the editor, and compares a get of each object and a list with the map.
func (e *editor) differences(c *cluster) []string {
	c.t.Helper()
	e.end()
	found := slices.Clone(e.surprises)
	client := c.secrets(e.from, time.Minute)
	list, err := client.List(c.t.Context(), metav1.ListOptions{})
	ok(c.t, err)
	listed := map[string]string{}
	for _, secret := range list.Items {
		listed[secret.GetName()] = secret.GetLabels()["content"]
	}
	for name, allowed := range e.allowed {
		got, err := secretContent(c.t.Context(), client, name)
		ok(c.t, err)
		if !slices.Contains(allowed, got) || !slices.Contains(allowed, listed[name]) {
			found = append(found, fmt.Sprintf("%s has %q, and %q in a list; want one of %q", name, got, listed[name], allowed))
		}
	}
	return found
}

// check fails the test if there are differences.
func (e *editor) check(c *cluster) {
	c.t.Helper()
	found := e.differences(c)
	c.t.Logf("%s: %d creations, updates and deletions of %d objects; %d differ", e.prefix, e.count(), len(e.allowed), len(found))
	if len(found) > 0 {
		c.t.Errorf("the cluster does not hold what its client wrote:\n%s", strings.Join(found, "\n"))
	}
}
