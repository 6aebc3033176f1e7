package agent_test

import (
	"testing"

	"relevo.dev/relevo/test/scratch"
)

func TestMain(m *testing.M) { scratch.Main(m) }
