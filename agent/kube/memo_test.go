package kube

import (
	"context"
	"encoding/json"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

type fixedList string

func (l fixedList) Get(_ context.Context, _ string, into any) error {
	return json.Unmarshal([]byte(l), into)
}

func TestMemoDecodesOnceAndForgets(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		memo := new(Memo)
		list := func(text fixedList, want []int, wantDecoded int) {
			t.Helper()
			decoded := 0
			got, err := List(t.Context(), text, memo, "", func(text json.RawMessage) (int, error) {
				decoded++
				return Unmarshal[int](text)
			})
			if err != nil || !slices.Equal(got, want) || decoded != wantDecoded {
				t.Errorf("%s gives %v (%v), of which %d were decoded; want %d", text, got, err, decoded, wantDecoded)
			}
		}
		list(`{"items": [1, 2]}`, []int{1, 2}, 2)
		if got, _ := List(t.Context(), fixedList(`{"items": [1]}`), memo, "", Unmarshal[float64]); got[0] != 1 {
			t.Errorf("another type gets %v", got)
		}
		for range 5 {
			time.Sleep(time.Minute)
			list(`{"items": [2]}`, []int{2}, 0)
		}
		list(`{"items": [1, 2]}`, []int{1, 2}, 1)
		time.Sleep(3 * memoLife)
		synctest.Wait()
		if memo.recent != nil || len(memo.former) > 0 {
			t.Errorf("it keeps %v and %v", memo.recent, memo.former)
		}
	})
}
