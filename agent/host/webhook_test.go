package host

import (
	"context"
	"errors"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/host/takeover"
	"relevo.dev/relevo/agent/kube"
)

// hungCanary is an API that is ready, and never answers the canary.
type hungCanary struct{}

func (hungCanary) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.URL.Path == "/readyz" {
		return &http.Response{StatusCode: http.StatusOK, Body: http.NoBody}, nil
	}
	<-r.Context().Done()
	return nil, r.Context().Err()
}

func TestHungWebhookIsNoHungAPI(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k := &kubeAPI{cfg: config.API{URL: "http://api.invalid"}}
		c, err := k.connect(false)
		if err != nil {
			t.Fatal(err)
		}
		c.HTTP.Transport = hungCanary{}
		k.lastCanary.err = markInconclusive(&kube.StatusError{Code: 500, Message: `failed calling webhook "policy.example.org": context deadline exceeded`})
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
		defer cancel()
		for range 2 {
			if err := k.Healthy(ctx); !errors.Is(err, takeover.ErrUnchecked) || kube.WebhookOf(err) == nil {
				t.Fatalf("the API is judged: %v", err)
			}
		}
	})
}
