package web

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"strings"
	"time"
)

const (
	// questionLimit is a little more than an agent takes for a question. After it the connection is closed, and
	// the next request looks for another agent.
	questionLimit = 7 * time.Second
	orderLimit    = 5 * time.Minute
)

// forward passes a request to an agent, and its answer back. The answer is not read, so its size costs no memory.
func forward(w http.ResponseWriter, r *http.Request, x *session) {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		fail(w, http.StatusRequestEntityTooLarge, "read the request: "+err.Error())
		return
	}
	ctx, limit := r.Context(), questionLimit
	if r.Method == http.MethodPost {
		// An order is carried out to its end when the browser is closed, or loses the virtual IP by it.
		ctx, limit = context.WithoutCancel(ctx), orderLimit
		http.NewResponseController(w).SetWriteDeadline(time.Now().Add(limit + writeLimit))
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	resp, err := x.agent.Send(ctx, r.Method, strings.TrimPrefix(r.URL.Path, "/api/")+"?"+r.URL.Query().Encode(), bytes.NewReader(body))
	if err != nil {
		x.agent.Close() // its other connections lead to the same agent
		fail(w, http.StatusBadGateway, err.Error())
		return
	}
	defer resp.Body.Close()
	w.Header().Set("Content-Type", "application/json")
	w.Header()["Date"] = resp.Header["Date"]
	w.WriteHeader(resp.StatusCode)
	io.Copy(w, resp.Body)
}
