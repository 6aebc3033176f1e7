package health

import "testing"

func TestMemoryOfThisHost(t *testing.T) {
	total, err := MemoryTotal("/")
	if err != nil || total < 64<<20 {
		t.Fatalf("%d bytes in total, %v", total, err)
	}
	if available, err := MemoryAvailable(); err != nil || available <= 0 || available > total {
		t.Errorf("%d of %d bytes are available, %v", available, total, err)
	}
	if _, err := MemoryTotal(t.TempDir()); err == nil {
		t.Error("a missing /proc/meminfo is not reported")
	}
}
