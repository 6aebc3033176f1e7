package kube

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"path"
	"slices"
	"testing"
)

func TestMarkFenced(t *testing.T) {
	var node APINode
	node.Status.NodeInfo.BootID = "second"
	var deleted []string
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.Method == http.MethodDelete:
			deleted = append(deleted, path.Base(r.URL.Path))
		case r.Method == http.MethodPatch:
			json.NewDecoder(r.Body).Decode(&node)
		case path.Base(r.URL.Path) == "pods":
			fmt.Fprint(w, `{"items": [{"metadata": {"namespace": "a", "name": "db"}}, {"spec": {"tolerations": [{"operator": "Exists"}]}}]}`)
		default:
			json.NewEncoder(w).Encode(&node)
		}
	}))
	defer s.Close()
	c, err := New(Config{URL: s.URL})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if err := c.MarkFenced(t.Context(), "n2", "n2", "first"); err == nil || deleted != nil || node.Spec.Taints != nil {
		t.Fatalf("a Node that has booted is marked: %v, %q", err, deleted)
	}
	err = c.MarkFenced(t.Context(), "n2", "n2", "second")
	if n := node.summary(); err != nil || !n.IsFenced() || !n.FenceTaint || n.Off || !slices.Equal(deleted, []string{"db"}) {
		t.Fatalf("%v: the Node is %+v, deleted: %q", err, n, deleted)
	}
	if err := c.MarkOff(t.Context(), "n2", "n2", "off"); err != nil {
		t.Fatal(err)
	}
	if err := c.MarkFenced(t.Context(), "n2", "n2", "second"); err != nil || !node.summary().Off {
		t.Errorf("%v: a person's word is lost: %+v", err, node.summary())
	}
}
