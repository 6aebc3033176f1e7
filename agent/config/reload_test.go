package config

import (
	"reflect"
	"slices"
	"strings"
	"testing"
)

// TestReload changes every field of the reference, one at a time. Each must either take effect
// or be named as waiting for a restart.
func TestReload(t *testing.T) {
	load := func() *Config {
		c, err := Load("reference.yaml")
		if err != nil {
			t.Fatal(err)
		}
		return c
	}
	live := []string{"Log.Level", "MaxLag", "MaxFailovers", "AcceptManualFailover", "AcceptLostWrites", "Tiebreaker", "Fence.Command", "Fence.Timeout", "Join", "Candidate.Priority", "Candidate.Never", "Candidate.PodFailover", "Candidate.Replica.VerifyInterval", "Candidate.Replica.Synchronous", "Candidate.Rehearsal.Every", "Candidate.Rehearsal.At"}
	var walk func(path string, v reflect.Value, f func(path string, v reflect.Value))
	walk = func(path string, v reflect.Value, f func(string, reflect.Value)) {
		switch {
		case v.Kind() == reflect.Pointer:
			walk(path, v.Elem(), f)
		case v.Kind() == reflect.Struct && !strings.HasPrefix(v.Type().PkgPath(), "net"):
			for i := range v.NumField() {
				if v.Type().Field(i).IsExported() {
					walk(strings.TrimPrefix(path+"."+v.Type().Field(i).Name, "."), v.Field(i), f)
				}
			}
		default:
			f(path, v)
		}
	}
	var paths []string
	walk("", reflect.ValueOf(load()), func(p string, _ reflect.Value) { paths = append(paths, p) })
	for _, p := range paths {
		next := load()
		walk("", reflect.ValueOf(next), func(at string, v reflect.Value) {
			if at != p {
				return
			}
			switch v.Kind() {
			case reflect.String:
				v.SetString(v.String() + "x")
			case reflect.Int, reflect.Int64:
				v.SetInt(v.Int() + 1<<20) // memory counts in MiB
			case reflect.Bool:
				v.SetBool(!v.Bool())
			case reflect.Slice:
				v.Set(reflect.Append(v, reflect.ValueOf("x")))
			default:
				v.SetZero()
			}
		})
		if reflect.DeepEqual(next, load()) {
			continue // an address that was not set
		}
		if slices.Contains([]string{"Kubernetes.API.ServerName", "Candidate.ControlPlane.API.ServerName", "Candidate.ControlPlane.API.StartByBoard"}, p) ||
			strings.HasPrefix(p, "Candidate.ControlPlane.Datastore.") && next.YAML() == load().YAML() {
			continue // it has no key, or only for etcd
		}
		now, waiting := load().Reload(next)
		if restart, _ := next.Pending(load().Settings()); !slices.Equal(restart, waiting) {
			t.Errorf("%s: the check announces a restart for %v, the reload for %v", p, restart, waiting)
		}
		if took := reflect.DeepEqual(now, next); took != (slices.Contains(live, p) || strings.HasPrefix(p, "Kubernetes.") || strings.HasPrefix(p, "Domains.") || strings.HasPrefix(p, "Backup.") || strings.HasPrefix(p, "Updates.") || strings.HasPrefix(p, "Health.") && p != "Health.Probe") || took != (len(waiting) == 0) {
			t.Errorf("%s: taken over: %v, waits for a restart: %v", p, took, waiting)
		}
	}
}
