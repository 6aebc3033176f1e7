package takeover

import "testing"

// TestHungStepOutlivesItsEntry: readiness may drop a step that has ended while a promotion is about to wait for it.
func TestHungStepOutlivesItsEntry(t *testing.T) {
	ended := make(chan struct{})
	takeover := &Takeover{hung: []hungStep{{description: "install", ended: ended}}}
	awaited := takeover.firstHung()
	close(ended)
	if step := takeover.firstHung(); step != nil {
		t.Errorf("%s has ended, and still counts as hung", step.description)
	}
	if awaited.ended != ended {
		t.Error("the promotion would wait for ever, on a channel that is not its step's")
	}
}
