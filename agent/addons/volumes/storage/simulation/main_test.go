package simulation

import (
	"testing"

	"relevo.dev/relevo/test/scratch"
	"relevo.dev/relevo/test/short"
)

// TestMain names one test of each subject, for `make test`. `make test-agents` runs all.
func TestMain(m *testing.M) {
	short.Only(TestProtectMoveLoseUnprotect, TestAutoFailover, TestRestoreOfACopyThatIsGone)
	scratch.Main(m)
}
