package server

import (
	"net/http"
	"runtime"

	"relevo.dev/relevo/agent/api"
)

// maxStacks has room for about a thousand goroutines. The buffer does not grow, because each attempt to fill it
// pauses the whole agent.
const maxStacks = 1 << 20

// withStacks adds [api.PathStacks] to next, the routes of the socket. guard must wrap the result: it requires an
// admin for an action that [api.Rules] lacks, and on the socket that is root.
func withStacks(next http.Handler) http.Handler {
	mux := http.NewServeMux()
	mux.Handle("/", next)
	handle(mux, http.MethodGet, api.PathStacks, writeStacks)
	return mux
}

// writeStacks calls no component, so it also answers while the agent is deadlocked.
func writeStacks(w http.ResponseWriter, _ *http.Request) {
	buffer := make([]byte, maxStacks)
	length := runtime.Stack(buffer, true)
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	w.Write(buffer[:length])
}
