// These tests make thousands of handshakes. Those of package peer and on hosts have the post-quantum key exchange.
//go:debug tlsmlkem=0

package integration

import (
	"testing"

	"relevo.dev/relevo/test/scratch"
)

func TestMain(m *testing.M) { scratch.Main(m) }
