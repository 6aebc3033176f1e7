package server

import (
	"testing"
	"testing/fstest"
)

func TestOwnHost(t *testing.T) {
	etc := fstest.MapFS{
		"resolv.conf": {Data: []byte("; search old.example\nsearch . Router.example. shop.example\ndomain isp.example\noptions rotate\n")},
		"hosts":       {Data: []byte("127.0.1.1\tpi1.hosts.example pi1 # pi1.old.example\n0.0.0.0 ads.example\n")},
	}
	for want, headers := range map[bool][]string{
		true: {
			"192.0.2.1:7948", "[::1]", "localhost", "shed", "pi1:7948", "pi1.local", "PI1.home.arpa.:7948", "shed.lan",
			"pi1.kernel.example", "pi1.router.example", "shed.shop.example", "pi1.isp.example", "pi1.hosts.example",
		},
		false: {
			"", ".local", "pi1..", "pi2.home.arpa", "pi1.other.example", "pi1.home.arpa.other.example", "pi1.other.isp.example",
			"other.isp.example", "pi1.old.example", "pi1.rotate", "ads.example",
			"pi1.school.internal", // another cluster chooses the address of this name
		},
	} {
		for _, header := range headers {
			if got := isOwnHost(header, "shed", "Pi1.kernel.example", etc); got != want {
				t.Errorf("%q: got %v, want %v", header, got, want)
			}
		}
	}
	if isOwnHost("", "", "", fstest.MapFS{}) {
		t.Error("a host without a name accepts an empty header")
	}
}
