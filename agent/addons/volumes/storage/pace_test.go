package storage

import (
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/api"
)

func TestLongCopiesDelayNoSmallOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := NewController(t.Context(), nil, nil, "")
		large := &plan.Copy{Size: 5 << 30}
		for range 3 { // None of them ends.
			go c.awaitCopyTurn(t.Context(), &plan.Record{Copy: large})
			go c.awaitCopyTurn(t.Context(), &plan.Record{Copy: large, AutoFailover: new(plan.AutoFailover)})
		}
		time.Sleep(time.Minute)
		begin := time.Now()
		if _, ok := c.awaitCopyTurn(t.Context(), new(plan.Record)); !ok || time.Since(begin) > 0 {
			t.Errorf("it has waited for %v", time.Since(begin))
		}
	})
}

func TestSlowCopiesDoNotPileUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := NewController(t.Context(), nil, nil, "")
		var running atomic.Int32
		for range 100 { // None of them ends.
			go func() {
				if _, ok := c.awaitCopyTurn(t.Context(), &plan.Record{AutoFailover: new(plan.AutoFailover)}); ok {
					running.Add(1)
				}
			}()
		}
		time.Sleep(time.Hour)
		begin := time.Now()
		move := &plan.Record{Work: &plan.Work{Verb: api.VerbAppMove, Steps: []string{plan.CopyData}}}
		if _, ok := c.awaitCopyTurn(t.Context(), move); !ok || time.Since(begin) > 0 || running.Load() != maxScheduled {
			t.Errorf("%d copies run, and a move has waited for %v", running.Load(), time.Since(begin))
		}
	})
}

func TestUrgentTurnsGoFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		queue := turns{width: 1}
		granted := make(chan string, 9)
		for _, name := range []string{"copy 1", "copy 2", "move 1", "move 2", "move 3"} {
			go func() {
				release := queue.take(t.Context(), name[0] == 'm', longTurn)
				granted <- name
				time.Sleep(time.Second)
				release()
			}()
			time.Sleep(time.Millisecond)
		}
		time.Sleep(time.Minute)
		close(granted)
		var order []string
		for name := range granted {
			order = append(order, name)
		}
		if !slices.Equal(order, []string{"copy 1", "move 1", "move 2", "move 3", "copy 2"}) || queue.running != 0 {
			t.Errorf("the order is %q, and %d turns have not ended", order, queue.running)
		}
	})
}

func TestHungHostTakesFewConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var limit callLimit
		var open, failed atomic.Int32
		for range 100 {
			go func() {
				err := limit.do(t.Context(), "n2", func() error {
					open.Add(1)
					<-t.Context().Done()
					return nil
				})
				if err != nil {
					failed.Add(1)
				}
			}()
		}
		time.Sleep(time.Minute)
		err := limit.do(t.Context(), "n3", func() error { return nil })
		if err != nil || open.Load() != maxCalls || failed.Load() != 100-maxCalls {
			t.Errorf("%d calls are open, %d have failed, and one to another host: %v", open.Load(), failed.Load(), err)
		}
	})
}
