package dns

import "testing"

func TestClash(t *testing.T) {
	for _, tt := range []struct {
		name, kind string
		want       bool
	}{{"C#", "_http._tcp", true}, {"c++", "_http._tcp", false}, {"C#", "_ssh._tcp", false}, {"Go", "_http._tcp", false}} {
		d := Domain{Name: "school", Services: []Service{{Name: "C++", Type: "_http._tcp"}, {Name: tt.name, Type: tt.kind}}}
		if err := d.Clash(); (err != nil) != tt.want {
			t.Errorf("C++ beside %s of %s: %v", tt.name, tt.kind, err)
		}
	}
}
