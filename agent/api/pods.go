package api

// PathPods is the route that returns [Pods].
const PathPods = "/v1/pods"

// Pods lists the pods that are bound to a Node and have not ended.
type Pods struct {
	Pods    []Pod  `json:"pods"`              // by namespace and name
	Omitted int    `json:"omitted,omitempty"` // so many more exist
	Unknown string `json:"unknown,omitempty"` // why there is no list
}

// Pod is a pod and its place.
type Pod struct {
	Host      string `json:"host"` // or the Node, if that is no member
	Namespace string `json:"namespace"`
	Name      string `json:"name"`
	Ready     bool   `json:"ready"`
}
