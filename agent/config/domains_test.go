package config

import (
	"fmt"
	"strings"
	"testing"
)

func TestDNSAsPeopleWriteIt(t *testing.T) {
	for text, want := range map[string]string{
		`listen: 192.0.2.1`:                "192.0.2.1:53",
		`listen: ":5300"`:                  "0.0.0.0:5300",
		`listen: "::"`:                     "[::]:53",
		`listen: pi1`:                      "such as 0.0.0.0:53",
		`allow: [192.0.2.7/24, 192.0.2.9]`: "[192.0.2.0/24 192.0.2.9/32]",
		`allow: [lan]`:                     "is not a network",
	} {
		c, err := Parse(strings.NewReader("cluster: home\nnode: n1\ndns: {"+text+"}\n"), "test")
		got := fmt.Sprint(err)
		if err == nil {
			got = fmt.Sprint(c.DNS)
		}
		if !strings.Contains(got, want) {
			t.Errorf("%s: %s, want %s", text, got, want)
		}
	}
}
