// Package server serves the API of an agent over HTTP.
//
// Requests come in on three ways:
//
//	unix socket   everything; the kernel tells which user asks (socket.go, caller.go)
//	peer port     everything, for holders of an access (remote.go, grants.go)
//	TCP           /metrics, /healthz and /readyz only, without credentials
//
// The server enforces [api.Rules], and reports every change, also a refused
// one, for the audit (audit.go). It touches the socket's file and nothing else on the host;
// [api.ProcessMetrics] reads /proc/self.
package server
