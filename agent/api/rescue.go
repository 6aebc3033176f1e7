package api

// WebPort is where the web UI listens, unless its owner has chosen otherwise.
const WebPort = 7443

// Rescue is the last resort that the problems of a status advise. It may lose writes, so only a person orders it.
type Rescue struct {
	Verb Verb   `json:"verb"`           // [VerbRecover] on Node, or [VerbFailover] with force to Node
	Node string `json:"node"`           // the host that goes on
	Page string `json:"page,omitempty"` // URL of a web UI that offers it; "" = none answers at [WebPort]
}
