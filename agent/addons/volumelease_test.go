package addons_test

import (
	"net/http"
	"testing"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/volumelease"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/test/testcluster"
)

// TestPauseWithOlderRelease: the master and the other voter cannot be told of the pause, and have to learn of it.
func TestPauseWithOlderRelease(t *testing.T) {
	founded(t, "n1 n2 n3", func(t *testing.T, w *testcluster.World) {
		for _, name := range []string{"n1", "n3"} {
			w.Host(name).Agent.Mux.Handle("POST "+name+volumelease.PathPause, http.NotFoundHandler())
		}
		begin := time.Now()
		if _, err := w.Host("n2").Order(api.Order{Verb: api.VerbPause}); err != nil {
			t.Fatal(err)
		}
		const twoVolumeRounds = 8 * time.Second
		if took := time.Since(begin); took < twoVolumeRounds || w.Host("n1").LeaseEnd() != lease.Forever {
			t.Errorf("pause has returned after %v, before the older hosts could act on it", took)
		}
	})
}
