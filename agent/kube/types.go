package kube

import (
	"encoding/json"
	"time"
)

// The types of this file have only the fields that relevo reads and writes. Those of
// k8s.io/api would add 3.4 MB to the ARMv6 binary, and a list of Nodes would take four times
// the memory while it is decoded, on boards that have 512 MB.

// The paths of API groups.
const (
	CoreV1      = "/api/v1"
	DiscoveryV1 = "/apis/discovery.k8s.io/v1"
)

// ObjectMeta is the metadata of any object.
type ObjectMeta struct {
	Name              string            `json:"name,omitempty"`
	Namespace         string            `json:"namespace,omitempty"`
	ResourceVersion   string            `json:"resourceVersion,omitempty"`
	CreationTimestamp time.Time         `json:"creationTimestamp,omitzero"`
	Labels            map[string]string `json:"labels,omitempty"`
	Annotations       map[string]string `json:"annotations,omitempty"`
}

// Meta implements [Object].
func (m ObjectMeta) Meta() ObjectMeta { return m }

// APIConfigMap is a ConfigMap.
type APIConfigMap struct {
	APIVersion string `json:"apiVersion"`
	Kind       string `json:"kind"`
	ObjectMeta `json:"metadata"`
	Data       map[string]string `json:"data,omitempty"`
}

// APIService is a Service.
type APIService struct {
	ObjectMeta `json:"metadata"`
	Spec       struct {
		Type        string            `json:"type"`
		ClusterIP   string            `json:"clusterIP"`
		ExternalIPs []string          `json:"externalIPs"`
		IPFamilies  []string          `json:"ipFamilies"`
		Policy      string            `json:"externalTrafficPolicy"`
		Class       string            `json:"loadBalancerClass"`
		Selector    map[string]string `json:"selector"`
		Ports       []struct {
			Name        string          `json:"name"`
			Protocol    string          `json:"protocol"`
			AppProtocol string          `json:"appProtocol"`
			Port        int             `json:"port"`
			NodePort    int             `json:"nodePort"`
			TargetPort  json.RawMessage `json:"targetPort"` // a number or a name
		} `json:"ports"`
	} `json:"spec"`
	Status struct {
		LoadBalancer struct {
			Ingress []struct {
				IP string `json:"ip"`
			} `json:"ingress"`
		} `json:"loadBalancer"`
	} `json:"status"`
}

// APIServiceList is a list of Services.
type APIServiceList struct {
	Items []APIService `json:"items"`
}

// APISlice is an EndpointSlice.
type APISlice struct {
	ObjectMeta `json:"metadata"`
	Endpoints  []struct {
		NodeName   string `json:"nodeName"`
		Conditions struct {
			Ready *bool `json:"ready"` // nil = unknown, which counts as true
		} `json:"conditions"`
	} `json:"endpoints"`
	Ports []struct {
		Name *string `json:"name"`
		Port *int    `json:"port"`
	} `json:"ports"`
}

// APINode is a Node. Every read of Nodes decodes into it.
type APINode struct {
	ObjectMeta `json:"metadata"`
	Spec       struct {
		Unschedulable bool              `json:"unschedulable"`
		Taints        []json.RawMessage `json:"taints"` // written back as they are, with fields that relevo does not know
	} `json:"spec"`
	Status struct {
		Addresses []struct {
			Type    string `json:"type"`
			Address string `json:"address"`
		} `json:"addresses"`
		Conditions  []NodeCondition `json:"conditions"`
		Allocatable struct {
			Memory string `json:"memory"`
		} `json:"allocatable"`
		NodeInfo struct {
			Architecture string `json:"architecture"`
			BootID       string `json:"bootID"`
			MachineID    string `json:"machineID"`
		} `json:"nodeInfo"`
	} `json:"status"`
}

// Ready reports whether the Node's condition Ready is true.
func (n *APINode) Ready() bool {
	for _, c := range n.Status.Conditions {
		if c.Type == "Ready" {
			return c.Status == "True"
		}
	}
	return false
}
