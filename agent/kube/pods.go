package kube

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"
)

// Pod has what tells where a pod is, what it takes, and why it does not run.
type Pod struct {
	Metadata struct {
		Name, Namespace, UID, DeletionTimestamp string
		CreationTimestamp                       string
		OwnerReferences                         []struct {
			Kind, Name string
			Controller bool
		}
	}
	Spec struct {
		NodeName    string
		HostNetwork bool
	}
	Status struct {
		Phase, Message                           string
		StartTime                                string // "" = no kubelet has reported on it
		Conditions                               []struct{ Type, Status, Message string }
		InitContainerStatuses, ContainerStatuses []ContainerStatus
		PodIPs                                   []struct{ IP string }
	}
}

// ContainerStatus is what the kubelet tells of a container.
type ContainerStatus struct {
	Name             string
	ContainerID      string
	RestartCount     int
	State, LastState struct {
		Waiting, Terminated *struct {
			Reason, Message string
			ExitCode        int
		}
	}
}

// Pods returns the pods that have not ended, in a namespace or with "" in all, and with a label unless that is "".
func (c *Client) Pods(ctx context.Context, namespace, label string) ([]Pod, error) {
	if namespace != "" {
		namespace = "/namespaces/" + namespace
	}
	var list struct{ Items []Pod }
	err := c.Get(ctx, "/api/v1"+namespace+"/pods?fieldSelector=status.phase!=Failed,status.phase!=Succeeded&labelSelector="+label, &list)
	return list.Items, err
}

// Ready reports whether a pod answers, and is not being deleted.
func (p Pod) Ready() bool {
	return p.Metadata.DeletionTimestamp == "" && slices.ContainsFunc(p.Status.Conditions, func(c struct{ Type, Status, Message string }) bool {
		return c.Type == "Ready" && c.Status == "True"
	})
}

// PullFailure returns the kubelet's words for an image that it cannot get; "" = there is no such failure.
func (s ContainerStatus) PullFailure() string {
	if w := s.State.Waiting; w != nil && (strings.Contains(w.Reason, "Image") || w.Reason == "RegistryUnavailable") {
		return w.Reason + ": " + w.Message
	}
	return ""
}

// crashes is how often a container may end before it counts as broken.
const crashes = 2

// Trouble tells why a pod does not answer; "" = it names no reason. With lasting that will not pass by itself.
func (p Pod) Trouble() (why string, lasting bool) {
	for _, s := range slices.Concat(p.Status.InitContainerStatuses, p.Status.ContainerStatuses) {
		w, ended := s.State.Waiting, s.LastState.Terminated
		switch {
		case s.PullFailure() != "":
			return s.PullFailure(), true
		case w != nil && ended != nil:
			words := strings.TrimSpace(ended.Message)
			why = fmt.Sprintf("its container %s ends with code %d (%s)", s.Name, ended.ExitCode, ended.Reason)
			if words != "" {
				why += ": " + words[max(0, len(words)-300):]
			}
			return why, s.RestartCount >= crashes
		case w != nil && w.Message != "":
			return w.Reason + ": " + w.Message, false
		}
	}
	for _, c := range p.Status.Conditions {
		if c.Type == "PodScheduled" && c.Status == "False" {
			return explainScheduling(c.Message), false
		}
	}
	return "", false
}

// Warning returns the newest warning about a pod, such as a volume that cannot be mounted; "" = there is none.
func (c *Client) Warning(ctx context.Context, p Pod) string {
	var events struct {
		Items []struct{ Reason, Message string }
	}
	_ = c.Get(ctx, "/api/v1/namespaces/"+p.Metadata.Namespace+"/events?fieldSelector=type=Warning,involvedObject.uid="+p.Metadata.UID, &events) // only a hint
	for _, event := range slices.Backward(events.Items) {
		if event.Reason != "FailedScheduling" {
			return event.Message
		}
		// In each move the pod waits for a Node at first, and that Event outlives the wait.
		if p.Spec.NodeName == "" {
			return explainScheduling(event.Message)
		}
	}
	return ""
}

// Node summarises an [APINode] for decisions about where pods can run.
type Node struct {
	Name, Architecture, Address string
	Labels                      map[string]string
	Boot                        string // as its kubelet last reported it
	Machine                     string // its host's machine-id
	SecondNode                  string // the Node that its host runs instead, since it got another host name; only [Client.NodeList] knows it
	Memory                      string // that pods may request
	Closed                      string // why it takes no new pod; "" = it does
	Cordoned                    bool
	CordonedSince               time.Time // zero = it is not, or Kubernetes has not noticed yet
	InMaintenance               bool      // that cordon is relevo's
	NotReady                    string    // why; "" = it is Ready, or has no such condition yet
	Unheard                     bool      // its kubelet has been silent for a while
	SilentSince                 time.Time // when Kubernetes gave its kubelet up; zero = it has not
	Off                         bool      // somebody has said that it is out of service
	FenceTaint                  bool      // it is out of service only by [Client.MarkFenced], which is no reason to give its data up
	FencedBoot                  string    // see [Node.IsFenced]
	DiskFailed                  bool      // see [Client.SetDiskFailed]
	Pressure                    string    // what its kubelet is so short of that it evicts pods, such as "disk space"
}

// taintCordoned is what the controller manager adds to a cordoned Node, with the time.
const taintCordoned = "node.kubernetes.io/unschedulable"

// closedBy explains the taints that nobody sets by hand.
var closedBy = map[string]string{
	taintDiskFailed:                      "its disk has failed: `relevo status` has the steps to replace it",
	outOfService:                         "it still counts as off: try again a minute after it is back",
	"node.kubernetes.io/unreachable":     "its kubelet is silent: try again when `kubectl get nodes` calls it Ready",
	"node.kubernetes.io/not-ready":       "its kubelet is not ready: try again when `kubectl get nodes` calls it Ready",
	taintCordoned:                        "it is cordoned: `kubectl uncordon` takes that back",
	"node.kubernetes.io/disk-pressure":   "its kubelet finds its disk too full for another pod: make room there",
	"node.kubernetes.io/memory-pressure": "its kubelet finds too little memory for another pod",
}

// shortages has the value of [Node.Pressure] for each taint.
var shortages = map[string]string{
	"node.kubernetes.io/disk-pressure":   "disk space",
	"node.kubernetes.io/memory-pressure": "memory",
	"node.kubernetes.io/pid-pressure":    "process IDs",
}

// NodeList returns all Nodes. Their labels may be shared, and must not be changed.
func (c *Client) NodeList(ctx context.Context) ([]Node, error) {
	var memo *Memo
	if c.view != nil { // Such a client reads them often.
		memo = &c.view.nodes
	}
	nodes, err := List(ctx, c, memo, nodesPath, func(text json.RawMessage) (Node, error) {
		node, err := Unmarshal[APINode](text)
		return node.summary(), err
	})
	markSecondNodes(nodes)
	return nodes, err
}

// markSecondNodes sets [Node.SecondNode]. Either sign alone would mislead: copies of a card share their machine-id,
// and DHCP gives a dead host's address to another.
func markSecondNodes(nodes []Node) {
	for i, first := range nodes {
		if first.SilentSince.IsZero() || first.Machine == "" {
			continue
		}
		for _, second := range nodes {
			if second.SilentSince.IsZero() && second.Machine == first.Machine && second.Address == first.Address {
				nodes[i].SecondNode = second.Name
			}
		}
	}
}

func (n *APINode) summary() Node {
	s := Node{Name: n.Name, Labels: n.Labels, Architecture: n.Status.NodeInfo.Architecture, Memory: n.Status.Allocatable.Memory}
	s.Boot = n.Status.NodeInfo.BootID
	s.Machine = n.Status.NodeInfo.MachineID
	s.FencedBoot = n.Annotations[fencedBoot]
	s.Cordoned = n.Spec.Unschedulable
	s.InMaintenance = s.Cordoned && !n.CordonedByOperator()
	for _, a := range n.Status.Addresses {
		if a.Type == "InternalIP" && s.Address == "" {
			s.Address = a.Address
		}
	}
	for _, c := range n.Status.Conditions {
		if c.Type == "Ready" && c.Status != "True" {
			s.NotReady = cmp.Or(c.Message, "its condition Ready is "+c.Status)
		}
		if c.Type == "Ready" && c.Status == "Unknown" {
			s.SilentSince = c.LastChange
		}
	}
	for _, raw := range n.Spec.Taints { // a cordon and a kubelet that is not ready become taints, too
		var t taint
		if err := json.Unmarshal(raw, &t); err != nil {
			continue
		}
		s.Unheard = s.Unheard || t.Key == TaintUnreachable
		s.DiskFailed = s.DiskFailed || t.Key == taintDiskFailed
		if t.Key == outOfService {
			s.FenceTaint = n.Annotations[taintedBy] == byFence
			s.Off = !s.FenceTaint
		}
		if t.Key == taintCordoned && s.Cordoned {
			s.CordonedSince = t.Added
		}
		s.Pressure = cmp.Or(s.Pressure, shortages[t.Key])
		if t.Effect != "PreferNoSchedule" {
			s.Closed = cmp.Or(closedBy[t.Key], "it has the taint "+t.Key+", so it takes no pods")
		}
	}
	return s
}
