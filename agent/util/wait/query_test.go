package wait

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

func TestQuery(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var q Query[int]
		results := make(chan int, 1)
		expect := func(when string, want int) {
			t.Helper()
			got := q.Get(t.Context(), time.Second, func(context.Context) int { return <-results })
			if got != want {
				t.Errorf("%s: got %d, want %d", when, got, want)
			}
		}
		results <- 1
		expect("at first", 1)
		results <- 2
		expect("while that is fresh", 1)
		time.Sleep(queryFresh)
		expect("after that", 2)
		time.Sleep(queryFresh)
		expect("while the call hangs", 2)
		time.Sleep(queryStale)
		expect("when it has hung for long", 0)
		results <- 3
		expect("when it has ended", 3)
	})
}
