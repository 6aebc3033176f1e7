package steps

import (
	"os"
	"strings"
	"testing"
)

func TestCheckRename(t *testing.T) {
	root := t.TempDir()
	if err := CheckRename(root); err != nil {
		t.Errorf("without data: %v", err)
	}
	os.MkdirAll(root+"/wiki/data", 0o700)
	if err := CheckRename(root); err == nil || !strings.Contains(err.Error(), "has the data of the application wiki") {
		t.Errorf("with data: %v", err)
	}
}
