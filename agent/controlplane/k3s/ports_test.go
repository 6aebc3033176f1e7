package k3s

import (
	"slices"
	"testing"
)

func TestAPIPorts(t *testing.T) {
	for settings, want := range map[string][]uint16{
		"":                                       {6443, 6444},
		"https-listen-port: 7000":                {7000, 7001},
		"apiserver-port: 9000":                   {6443, 9000},
		"supervisor-port: 9345":                  {6443, 6444, 9345},
		"kube-apiserver-arg: [secure-port=9001]": {6443, 9001},
		"https-listen-port: many":                nil,
	} {
		s, err := Read(host(t, map[string]string{ConfigFile: settings}), run("server"))
		if got := s.APIPorts(); !slices.Equal(got, want) {
			t.Errorf("%q: %v (%v), want %v", settings, got, err, want)
		}
	}
}
