package storage

import (
	"reflect"
	"testing"

	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/api"
)

func TestMemberHasOnlyItsOwnVolumeCopied(t *testing.T) {
	records := []plan.Record{{Name: "wiki", Primary: plan.Place{Host: "m3"}, CopyTarget: plan.Place{Host: "m4"}}}
	ask := func(from string, verb api.Verb) (Request, error) {
		order := api.Order{Verb: verb, To: "wiki", Force: true}
		order.App = &api.AppSpec{CopyOn: "m5", AcceptEmpty: true}
		return ownCopyRequest(from, Request{Order: order}, records)
	}
	if got, err := ask("m3", api.VerbAppCopy); err != nil || got.Force || !reflect.DeepEqual(got.App, &api.AppSpec{}) {
		t.Errorf("its own volume: %+v with %+v, %v; want a copy without its choices", got, got.App, err)
	}
	if _, err := ask("m4", api.VerbAppCopy); err == nil {
		t.Error("another host may order a copy")
	}
	if _, err := ask("m3", api.VerbAppMove); err == nil {
		t.Error("it may move its volume")
	}
}
