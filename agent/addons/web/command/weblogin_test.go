package command

import (
	"testing"
)

func TestPageURL(t *testing.T) {
	for at, want := range map[string]string{
		"pi1.local": "https://pi1.local:7443/", " 10.0.0.1:8443 ": "https://10.0.0.1:8443/", "fd00::1": "https://[fd00::1]:7443/",
		"HTTPS://example.org/relevo": "https://example.org/relevo/", "http://localhost:7080/": "http://localhost:7080/",
		"http://pi1.local": "", "ftp://pi1": "", "two words": "",
	} {
		if u, err := pageURL(at, 7443); (err != nil) != (want == "") || err == nil && u.String() != want {
			t.Errorf("%q gives %v, %v; want %q", at, u, err, want)
		}
	}
}
