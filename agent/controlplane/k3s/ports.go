package k3s

import "strconv"

// APIPorts returns the ports on which a server with these settings answers requests to the Kubernetes API. Behind its
// public port k3s runs kube-apiserver on an inner one, which its scheduler, its controllers and some CNI plugins use.
func (s *Settings) APIPorts() []uint16 {
	public := parsePort(s.Get("https-listen-port"))
	inner := parsePort(s.Flags("kube-apiserver-arg").Last("secure-port").Value)
	if inner == 0 {
		inner = parsePort(s.Get("apiserver-port"))
	}
	if inner == 0 && public != 0 {
		inner = public + 1
	}
	var ports []uint16
	for _, port := range []uint16{public, inner, parsePort(s.Get("supervisor-port"))} {
		if port != 0 {
			ports = append(ports, port)
		}
	}
	return ports
}

// parsePort returns 0 for a text that is not a port.
func parsePort(text string) uint16 {
	port, err := strconv.ParseUint(text, 10, 16)
	if err != nil {
		return 0
	}
	return uint16(port)
}
