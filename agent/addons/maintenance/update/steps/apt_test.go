package steps

import (
	"errors"
	"strings"
	"testing"
)

func TestOnlyFailedDownloadsBlameTheNetwork(t *testing.T) {
	for output, want := range map[string]bool{
		"E: Failed to fetch http://mirror.invalid/InRelease  Temporary failure resolving 'mirror.invalid'\n":                true,
		"E: Failed to fetch http://mirror.invalid/InRelease  Error writing to file - write (28: No space left on device)\n": false,
		"E: Malformed entry 1 in list file /etc/apt/sources.list (Suite)\n":                                                 false,
		"": false,
	} {
		err := aptFailure(output, errors.New("exit status 100"))
		if strings.Contains(err.Error(), "internet") != want {
			t.Errorf("%q: %v", output, err)
		}
	}
}
