package config

import (
	"time"

	"relevo.dev/relevo/agent/util/plaintext"
)

// Short formats a duration as relevo.yaml has it: 1m, not 1m0s.
func Short(d time.Duration) string { return plaintext.FormatDuration(d) }
