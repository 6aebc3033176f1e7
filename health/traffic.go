package health

import (
	"math"
	"slices"
)

// traffic returns the bytes per second that the links received and sent between two reports. A link that is new, or
// whose counters were reset or have wrapped, does not count.
func traffic(before, now *Report) Value {
	seconds := now.Uptime.number - before.Uptime.number
	if !before.Uptime.known || seconds <= 0 {
		return Value{}
	}
	var sum Value
	for _, link := range now.Links {
		i := slices.IndexFunc(before.Links, func(l Link) bool { return l.Name == link.Name && l.Received.known && l.Sent.known })
		if i < 0 {
			continue
		}
		received := link.Received.number - before.Links[i].Received.number
		sent := link.Sent.number - before.Links[i].Sent.number
		if received >= 0 && sent >= 0 {
			sum = Of(sum.number + math.Round((received+sent)/seconds))
		}
	}
	return sum
}
