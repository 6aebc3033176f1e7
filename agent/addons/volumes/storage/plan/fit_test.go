package plan

import (
	"strings"
	"testing"

	"relevo.dev/relevo/agent/api"
)

func TestChoose(t *testing.T) {
	host := func(name string, mb int64, change func(*HostInfo)) HostInfo {
		b := HostInfo{Host: name, Memory: mb << 20, Room: 1 << 30, Architecture: "arm64", UnrequestedMemory: mb << 20}
		change(&b)
		return b
	}
	hosts := []HostInfo{host("n1", 4000, func(b *HostInfo) { b.Master = true }), host("n2", 300, func(*HostInfo) {}), host("n3", 900, func(*HostInfo) {}),
		host("n4", 900, func(b *HostInfo) { b.Architecture = "arm" }), host("n5", 900, func(b *HostInfo) { b.Room = 5 << 20 }), host("n6", 900, func(b *HostInfo) { b.UnrequestedMemory = 100 << 20 })}
	need := Need{api.AppInfo{Architectures: []string{"amd64", "arm64"}, Memory: 512 << 20}, 10 << 20}
	for _, c := range []struct{ named, but, want string }{{"", "", "n3"}, {"", "n3", "n1"}, {"n1", "", "n1"}, {"n2", "", "n2 has 300 MB free, 512 are needed"},
		{"n4", "", "n4 is arm, and there is an image only for amd64 and arm64"}, {"n5", "", "the disk of n5 has room for 5 MB, 11 are needed"},
		{"n6", "", "n6 has 100 MB free, 512 are needed"}, {"n3", "n3", "it needs a host other than n3"}, {"n9", "", "n9 is not a member: `relevo members` lists them"}} {
		if p, why := ChooseHost(hosts, need, c.named, c.but); p.Host+strings.Join(why, ";") != c.want {
			t.Errorf("%+v: %v, %v", c, p, why)
		}
	}
	if p, why := ChooseCopyTarget(hosts[:2], need, "", "n1"); p.Host != "n2" || len(why) != 1 {
		t.Errorf("a copy on a small host is better than none: %v, %v", p, why)
	}
}
