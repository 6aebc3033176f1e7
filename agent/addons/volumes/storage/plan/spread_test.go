package plan

import (
	"fmt"
	"testing"

	"relevo.dev/relevo/agent/api"
)

func TestSecondHostsAreSpread(t *testing.T) {
	for _, c := range []struct {
		name    string
		roomsGB []int64 // the first host is the master
		sizeMB  int64
		want    string
	}{
		{"equal disks", []int64{20, 20, 20}, 10, "[4 6 6]"},
		{"a little more room is worth nothing", []int64{20, 20, 23}, 10, "[4 6 6]"},
		{"a large disk", []int64{20, 20, 900}, 10, "[3 4 9]"},
		{"a nearly full disk", []int64{20, 1, 20}, 10, "[6 3 7]"},
		{"copies on their way fill a disk", []int64{60, 3, 60}, 1100, "[7 1 8]"},
	} {
		var hosts []HostInfo
		for i, gb := range c.roomsGB {
			place := Place{Host: fmt.Sprint(i)}
			hosts = append(hosts, HostInfo{Place: place, Room: gb * 1e9, Architecture: "arm64", Master: i == 0})
		}
		need := Need{api.AppInfo{Architectures: []string{"arm64"}}, c.sizeMB << 20}
		for range 16 {
			target, _ := ChooseCopyTarget(hosts, need, "", "primary")
			Assign(hosts, Assignment{Host: target.Host, Unsent: need.Size})
		}
		var got []int
		for _, host := range hosts {
			got = append(got, host.assigned)
		}
		if fmt.Sprint(got) != c.want {
			t.Errorf("%s: the hosts get %v, want %s", c.name, got, c.want)
		}
	}
}
