package health

import "testing"

func TestTraffic(t *testing.T) {
	link := func(name string, received, sent float64) Link {
		return Link{Name: name, Received: Of(received), Sent: Of(sent)}
	}
	before := &Report{Uptime: Of(100), Links: []Link{link("eth0", 1000, 500), link("wlan0", 4e9, 10)}}
	now := &Report{Uptime: Of(110), Links: []Link{link("usb0", 9e9, 9e9), link("eth0", 3000, 1500), link("wlan0", 5, 20)}}
	if got := traffic(before, now); got != Of(300) {
		t.Errorf("the traffic is %v, want that of eth0 alone", got)
	}
	if got := traffic(&Report{}, now); got.known {
		t.Errorf("the first round has %v", got)
	}
}
