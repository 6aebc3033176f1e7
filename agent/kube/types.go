package kube

import (
	"encoding/json"
	"sync"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/runtime/serializer"
)

// The types of this file have only the fields that relevo reads and writes. Those of
// k8s.io/api would add 3.4 MB to the ARMv6 binary, and a list of Nodes would take four times
// the memory while it is decoded, on boards that have 512 MB.

var (
	coreV1      = schema.GroupVersion{Version: "v1"}
	discoveryV1 = schema.GroupVersion{Group: "discovery.k8s.io", Version: "v1"}
)

// codecs returns the codecs that know these types.
var codecs = sync.OnceValue(func() runtime.NegotiatedSerializer {
	s := runtime.NewScheme()
	for kind, o := range map[string]runtime.Object{
		"ConfigMap": &apiConfigMap{}, "Service": &APIService{}, "ServiceList": &APIServiceList{}, "Node": &APINode{}, "NodeList": &APINodeList{},
	} {
		s.AddKnownTypeWithName(coreV1.WithKind(kind), o)
	}
	s.AddKnownTypeWithName(discoveryV1.WithKind("EndpointSlice"), &APISlice{})
	s.AddKnownTypeWithName(discoveryV1.WithKind("EndpointSliceList"), &APISliceList{})
	metav1.AddToGroupVersion(s, coreV1) // errors, and the events of a watch
	metav1.AddToGroupVersion(s, discoveryV1)
	return serializer.NewCodecFactory(s).WithoutConversion()
})

// apiConfigMap carries the canary.
type apiConfigMap struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata,omitempty"`
	Data              map[string]string `json:"data,omitempty"`
}

type APIService struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata,omitempty"`
	Spec              struct {
		Type        string   `json:"type"`
		ClusterIP   string   `json:"clusterIP"`
		ExternalIPs []string `json:"externalIPs"`
		IPFamilies  []string `json:"ipFamilies"`
		Policy      string   `json:"externalTrafficPolicy"`
		Class       string   `json:"loadBalancerClass"`
		Ports       []struct {
			Name        string `json:"name"`
			Protocol    string `json:"protocol"`
			AppProtocol string `json:"appProtocol"`
			Port        int    `json:"port"`
			NodePort    int    `json:"nodePort"`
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

type APIServiceList struct {
	metav1.TypeMeta `json:",inline"`
	metav1.ListMeta `json:"metadata,omitempty"`
	Items           []APIService `json:"items"`
}

type APISlice struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata,omitempty"`
	Endpoints         []struct {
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

type APISliceList struct {
	metav1.TypeMeta `json:",inline"`
	metav1.ListMeta `json:"metadata,omitempty"`
	Items           []APISlice `json:"items"`
}

type APINode struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata,omitempty"`
	Spec              struct {
		Taints []json.RawMessage `json:"taints"` // written back as they are, with fields that relevo does not know
	} `json:"spec"`
	Status struct {
		Addresses []struct {
			Type    string `json:"type"`
			Address string `json:"address"`
		} `json:"addresses"`
		Conditions []NodeCondition `json:"conditions"`
	} `json:"status"`
}

type APINodeList struct {
	metav1.TypeMeta `json:",inline"`
	metav1.ListMeta `json:"metadata,omitempty"`
	Items           []APINode `json:"items"`
}

// DeepCopyObject makes these types runtime.Objects. Nothing changes one of them after it was
// decoded, so a copy may share what the original points to.

func (o *apiConfigMap) DeepCopyObject() runtime.Object   { c := *o; return &c }
func (o *APIService) DeepCopyObject() runtime.Object     { c := *o; return &c }
func (o *APIServiceList) DeepCopyObject() runtime.Object { c := *o; return &c }
func (o *APISlice) DeepCopyObject() runtime.Object       { c := *o; return &c }
func (o *APISliceList) DeepCopyObject() runtime.Object   { c := *o; return &c }
func (o *APINode) DeepCopyObject() runtime.Object        { c := *o; return &c }
func (o *APINodeList) DeepCopyObject() runtime.Object    { c := *o; return &c }
