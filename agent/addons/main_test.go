// These tests make thousands of handshakes. Those of package peer and on hosts have the post-quantum key exchange.
// The second setting selects X25519 here. Go would prefer P-384, which takes a fifth of these tests' time.
//go:debug tlsmlkem=0
//go:debug tlsdemote256ecc=0

package addons_test

import (
	"testing"

	"relevo.dev/relevo/test/scratch"
	"relevo.dev/relevo/test/short"
)

// TestMain names one test of each subject, for `make test` and `make race`. `make test-agents` runs all.
func TestMain(m *testing.M) {
	short.Only(TestBackupSchedule, TestCloudy, TestDomains, TestGuest, TestJobs, TestMetrics, TestNotifyShortFailure, TestPoweroff,
		TestWebSessions)
	scratch.Main(m)
}
