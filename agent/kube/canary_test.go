package kube

import (
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

// TestCanary sends canaries to a server that stores them: the first is created, the second
// replaces it and keeps the names that the first noted. The server refuses lists, whose cost would grow.
func TestCanary(t *testing.T) {
	const path = "/api/v1/namespaces/kube-system/configmaps"
	var stored string
	events := make(chan string, 1)
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		object := r.URL.Path == path+"/relevo-canary"
		switch {
		case r.Method == http.MethodGet && object && stored == "":
			w.WriteHeader(http.StatusNotFound)
			fmt.Fprint(w, `{"kind": "Status", "apiVersion": "v1", "status": "Failure", "reason": "NotFound", "code": 404}`)
		case r.Method == http.MethodGet && object:
			fmt.Fprint(w, stored)
		case r.Method == http.MethodGet && r.URL.Path == path && r.URL.Query().Get("watch") != "":
			w.(http.Flusher).Flush()
			fmt.Fprintf(w, `{"type": "MODIFIED", "object": %s}`, <-events)
		case r.Method == http.MethodPost && r.URL.Path == path && stored == "", r.Method == http.MethodPut && object && stored != "":
			body, _ := io.ReadAll(r.Body)
			var is struct{ Kind, APIVersion string }
			if json.Unmarshal(body, &is) != nil || is.Kind != "ConfigMap" || is.APIVersion != "v1" {
				t.Errorf("%s of %s", r.Method, body)
			}
			stored = strings.Replace(string(body), `"metadata":{`, `"metadata":{"resourceVersion":"8",`, 1)
			events <- stored
			fmt.Fprint(w, stored)
		default:
			t.Errorf("%s %s", r.Method, r.URL)
		}
	}))
	defer s.Close()
	for i, node := range []string{"pi-one", "pi-two"} {
		c, err := New(Config{URL: s.URL, Node: node})
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		got, err := c.Canary(t.Context(), fmt.Sprint("n", i+1), uint64(i+1))
		if err != nil || got != (Canary{FoundTerm: uint64(i), Revision: 8}) {
			t.Fatalf("%+v, %v", got, err)
		}
		mark, err := c.ReadCanary(t.Context())
		if err != nil || !strings.HasPrefix(mark, fmt.Sprintf("n%d term %[1]d at ", i+1)) {
			t.Errorf("the mark is %q, %v", mark, err)
		}
		names, err := c.NodeNames(t.Context())
		if want := map[string]string{"n1": "pi-one", "n2": "pi-two"}; err != nil || len(names) != i+1 || i == 1 && !maps.Equal(names, want) {
			t.Errorf("the names are %v, %v", names, err)
		}
	}
}
