package hangup

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"
)

// TestRelayToLostHost: an agent passes a stream on, and cannot connect. The body that it has received waits for the
// answer, and a server's body cannot be closed before its end.
func TestRelayToLostHost(t *testing.T) {
	lost := &http.Transport{DialContext: func(context.Context, string, string) (net.Conn, error) { return nil, errors.New("no route") }}
	relay := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, in *http.Request) {
		http.NewResponseController(w).EnableFullDuplex()
		w.Header().Set("Connection", "close")
		out, _ := http.NewRequestWithContext(in.Context(), http.MethodPost, "http://lost/", in.Body)
		if _, err := lost.RoundTrip(Guard(out)); err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
		}
	}))
	defer relay.Close()

	body, sender := io.Pipe()
	defer sender.Close()
	go sender.Write([]byte("hello"))
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	context.AfterFunc(ctx, func() { sender.Close() })
	request, _ := http.NewRequestWithContext(ctx, http.MethodPost, relay.URL, body)
	response, err := relay.Client().Do(request)
	if err != nil {
		t.Fatalf("the relay has not refused: %v", err)
	}
	defer response.Body.Close()
	if why, _ := io.ReadAll(response.Body); string(why) != "no route\n" {
		t.Errorf("the refusal is %q", why)
	}
}
