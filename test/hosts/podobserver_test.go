package hosts

import (
	"testing"
	"time"
)

func TestInterleaved(t *testing.T) {
	for order, want := range map[string]bool{"aaa": false, "aabb": false, "abc": false, "aba": true, "aabbbba": true, "abcb": true} {
		var all []answer
		for i, host := range order {
			sent := time.Unix(int64(10*(i+1)), 0)
			all = append(all, answer{host: string(host), from: sent, to: sent.Add(time.Second)})
		}
		if got := interleaved(all); got != want {
			t.Errorf("answers of %s: %v, want %v", order, got, want)
		}
	}
}
