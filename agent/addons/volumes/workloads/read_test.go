package workloads

import (
	"context"
	"encoding/json"
	"slices"
	"testing"

	"relevo.dev/relevo/agent/addons/volumes/storage"
	"relevo.dev/relevo/agent/addons/volumes/workloads/judge"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/kube"
)

// cannedAPI answers each read with the same text, and keeps the last patch.
type cannedAPI struct {
	storage.Kubernetes
	answer string
	patch  []byte
}

func (c *cannedAPI) Get(_ context.Context, _ string, into any) error {
	return json.Unmarshal([]byte(c.answer), into)
}

func (c *cannedAPI) Merge(_ context.Context, _ string, patch, _ any) (err error) {
	c.patch, err = json.Marshal(patch)
	return err
}

func TestReadNetwork(t *testing.T) {
	n, err := readNetwork(t.Context(), &cannedAPI{answer: `{"items": [{}]}`}, "")
	if err != nil || len(n.Services) != 1 || len(n.Ingresses) != 1 || len(n.Classes) != 1 {
		t.Errorf("%+v, %v", n, err)
	}
}

func TestOnlyChangedHomesAreWritten(t *testing.T) {
	for key, want := range map[string]string{
		"a": "",
		"b": `{"data":{"a":null,"b":"{\"host\":\"n1\"}"},"metadata":{"name":"relevo-host-paths"}}`,
	} {
		client := &cannedAPI{answer: `{"data": {"a": "{\"host\": \"n1\"}"}}`}
		stored, err := readHomes(t.Context(), client)
		if err == nil {
			err = updateHomes(t.Context(), client, stored, []judge.Service{{Key: key, Home: stored["a"]}, {Key: "stateless"}})
		}
		if err != nil || string(client.patch) != want {
			t.Errorf("for %s it writes %s: %v", key, client.patch, err)
		}
	}
}

func TestReplacementWithAnotherNode(t *testing.T) {
	var member gossip.Member
	member.Node = "n1"
	member.Addr = "10.0.0.4"
	nodes := []kube.Node{{Name: "n1", Address: "10.0.0.1", NotReady: "silent"}, {Name: "n4", Address: member.Addr}}
	if members, replaced := membersByNode([]gossip.Member{member}, nodes); members["n4"].Node != "n1" || !slices.Equal(replaced, []string{"n1"}) {
		t.Errorf("%v, %v", members, replaced)
	}
}
