package kube

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

func TestWakeOnChangeOutlastsDenials(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := scripted(t, exchange{code: 403}, exchange{code: 401}, exchange{code: 200, body: `{"metadata": {"resourceVersion": "1"}}`})
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		wake := make(chan struct{}, 9)
		client.WakeOnChange(ctx, nodesPath, wake)
		if len(wake) != 3 {
			t.Errorf("two denials and a list have left %d wake-ups", len(wake))
		}
	})
}
