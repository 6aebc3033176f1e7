package golden

import (
	"bytes"
	"encoding/json"
	"reflect"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/health"
)

// emptyAnswers returns the type of each answer.
func emptyAnswers() map[string]any {
	return map[string]any{
		"status": &api.Status{}, "members": &api.Members{}, "services": &api.Services{}, "health": &api.Health{}, "history": &api.History{},
		"audit": &api.Audit{}, "explain": &api.Explanation{}, "doctor": &[]api.Finding{}, "tokens": &api.Tokens{}, "rotation": &api.Rotation{}, "done": &api.Done{},
		"access": &api.AccessList{}, "domains": &api.Domains{}, "notifications": &api.Notifications{},
		"apps": &api.Apps{}, "backups": &api.Backups{}, "job": &api.Jobs{}, "volumes": &api.Volumes{}, "workloads": &api.Workloads{},
	}
}

// TestTypes decodes each old answer into today's types, which must know all keys, and encodes it
// again. This covers keys that the cluster of TestCluster never shows, such as neighbours.
func TestTypes(t *testing.T) {
	if *record != "" {
		for name, full := range map[string]bool{"keys": true, "zero": false} {
			all := answers{}
			for name, v := range emptyAnswers() {
				fill(reflect.ValueOf(v).Elem(), full)
				all[name] = v
			}
			write(t, name, all)
		}
	}
	// The records of a cluster's states have aliases of keys, which the command line adds. TestCluster compares those.
	for _, state := range append(records(t, "keys"), records(t, "zero")...) {
		for name, old := range read(t, state) {
			for _, line := range changed(name, old, decode(t, name, old)) {
				t.Errorf("%s: %s", state, line)
			}
		}
	}
}

// decode decodes an old answer into today's type, which must know all keys, and returns what that
// encodes to.
func decode(t *testing.T, name string, old any) (now any) {
	t.Helper()
	v, ok := emptyAnswers()[name]
	if !ok {
		t.Fatalf("no type for the answer to %s", name)
	}
	b, err := json.Marshal(old)
	if err != nil {
		t.Fatal(err)
	}
	dec := json.NewDecoder(bytes.NewReader(b))
	dec.DisallowUnknownFields()
	if err := dec.Decode(v); err != nil {
		t.Errorf("%s: today's type does not read the old answer: %v", name, err)
	}
	if b, err = json.Marshal(v); err == nil {
		err = json.Unmarshal(b, &now)
	}
	if err != nil {
		t.Fatal(err)
	}
	return now
}

// fill sets everything below v, with one element in each list. If full is set, it chooses values
// that omitempty keeps, else zero values.
func fill(v reflect.Value, full bool) {
	switch v.Kind() {
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		fill(v.Elem(), full)
		return
	case reflect.Map:
		key, value := reflect.New(v.Type().Key()).Elem(), reflect.New(v.Type().Elem()).Elem()
		fill(key, true)
		fill(value, full)
		v.Set(reflect.MakeMap(v.Type()))
		v.SetMapIndex(key, value)
		return
	case reflect.Slice:
		if raw, ok := v.Addr().Interface().(*json.RawMessage); ok {
			*raw = json.RawMessage("{}")
			return
		}
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		fill(v.Index(0), full)
		return
	}
	switch x := v.Addr().Interface().(type) {
	case *time.Time:
		if full {
			*x = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
		}
		return
	case *health.Value:
		if full {
			*x = health.Of(1)
		}
		return
	case *health.Truth:
		if full {
			*x = health.Yes
		}
		return
	}
	if v.Kind() == reflect.Struct {
		for _, f := range reflect.VisibleFields(v.Type()) {
			if f.IsExported() && !f.Anonymous {
				fill(v.FieldByIndex(f.Index), full)
			}
		}
		return
	}
	if !full {
		return
	}
	switch v.Kind() {
	case reflect.String:
		v.SetString("x")
	case reflect.Bool:
		v.SetBool(true)
	case reflect.Float64, reflect.Float32:
		v.SetFloat(1)
	default:
		if v.CanInt() {
			v.SetInt(1)
		} else {
			v.SetUint(1)
		}
	}
}
