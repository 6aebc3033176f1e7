package workloads

import (
	"errors"
	"testing"

	"relevo.dev/relevo/agent/addons/volumes/storage"
	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/addons/volumes/workloads/judge"
	"relevo.dev/relevo/agent/api"
)

func TestLossOfOneServiceIsAccepted(t *testing.T) {
	var records []storage.Overview
	var services []judge.Service
	for _, name := range []string{"wiki", "shop", "sound"} {
		record := &plan.Record{Name: api.ServiceApp("home", name)}
		if name != "sound" {
			record.Asides = []plan.Aside{{Host: "n2", Name: "aside-1"}}
		}
		records = append(records, storage.Overview{Record: record})
		services = append(services, judge.Service{Namespace: "home", Name: name, Title: name, App: record.Name})
	}
	services[1].Earlier = judge.Earlier{Record: "ns.home.shop", Claims: []string{"data"}}
	for name, want := range map[string]string{"wiki": "ns.home.wiki", "home/wiki": "ns.home.wiki", "ns.home.shop": "ns.home.shop", "sound": "", "ns.home.sound": ""} {
		if got, err := chooseAcceptance(records, services, name); got.lostWrites != want || (err == nil) != (want != "") {
			t.Errorf("%s stands for %+v (%v)", name, got, err)
		}
	}
	if _, err := chooseAcceptance(records, services, "ns.home.sound"); !errors.Is(err, errLacksNothing) {
		t.Errorf("a loss that another device has accepted gives %v", err)
	}
}
