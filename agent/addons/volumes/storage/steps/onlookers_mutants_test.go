//go:build mutants

package steps

import "testing"

func TestNegativeControlsOfOldPaths(t *testing.T) {
	t.Run("spreading", func(t *testing.T) {
		offSpreading = true
		defer func() { offSpreading = false }()
		h := newOldPathHost(t)
		c := h.startContainer("ro")
		c.mirrors("first")
		h.protect()
		c.mirrors("") // The job has deleted the file, and reports success.
	})
	t.Run("mount first", func(t *testing.T) {
		offMountFirst = true
		defer func() { offMountFirst = false }()
		h := newOldPathHost(t)
		c := h.startContainer("ro")
		c.mirrors("first")
		h.onlyEnclose()
		c.mirrors("")
	})
	t.Run("floor", func(t *testing.T) {
		offFloor = true
		defer func() { offFloor = false }()
		if !newOldPathHost(t).isBareBetweenMounts() {
			t.Error("the path is not seen bare, although it has no floor")
		}
	})
}
