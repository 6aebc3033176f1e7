package peer

import (
	"io"
	"net/http"
	"testing"
	"testing/synctest"
)

// TestStreamEndsWithItsConnection: the other host is lost before it has answered, and the body waits for that answer.
func TestStreamEndsWithItsConnection(t *testing.T) {
	silent := http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { io.Copy(io.Discard, r.Body) })
	withSlowPeer(t, 0, silent, func(t *testing.T, _ *labNet, a, b *Port) {
		body, sender := io.Pipe()
		defer sender.Close()
		req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "/data", body)
		if err != nil {
			t.Fatal(err)
		}
		ended := make(chan error, 1)
		go func() {
			_, err := a.Stream("n2", req)
			ended <- err
		}()
		io.WriteString(sender, "m")
		synctest.Wait()
		b.DropNode("n1")
		synctest.Wait()
		if len(ended) == 0 || <-ended == nil {
			t.Error("it has not failed")
		}
	})
}
