package hosts

import (
	"context"
	"path/filepath"
	"testing"
)

// TestPlaces checks that two labs never get the same place, and that a place is free again after its lab.
func TestPlaces(t *testing.T) {
	pattern := filepath.Join(t.TempDir(), "%d.lock")
	once, cancel := context.WithCancel(t.Context())
	cancel()
	first, err := claimPlace(once, pattern, 2)
	if err != nil {
		t.Fatal(err)
	}
	second, err := claimPlace(once, pattern, 2)
	if err != nil || second.name == first.name {
		t.Fatalf("the second lab got %q beside %q: %v", second.name, first.name, err)
	}
	defer second.lock.Close()
	if third, err := claimPlace(once, pattern, 2); err == nil {
		t.Fatalf("a third lab got %s of two places", third.name)
	}
	first.lock.Close()
	next, err := claimPlace(once, pattern, 2)
	if err != nil || next.name != first.name {
		t.Fatalf("after the end of %s the next lab got %q: %v", first.name, next.name, err)
	}
	next.lock.Close()
}
