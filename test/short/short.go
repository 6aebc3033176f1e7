// Package short lets tests say what `go test -short` leaves out. Another tier runs that; see docs/dev/testing.md.
package short

import (
	"flag"
	"path"
	"reflect"
	"runtime"
	"strings"
	"testing"
)

// Reason is that of a test that is left out. test/verdict does not count such a test as skipped.
const Reason = "left out by -short"

// LeaveOut ends a slow test under -short.
func LeaveOut(t *testing.T) {
	if testing.Short() {
		t.Skip(Reason)
	}
}

// Only limits a package to some tests under -short, unless -run chooses others. It is for TestMain.
func Only(tests ...func(*testing.T)) {
	flag.Parse()
	run := flag.Lookup("test.run").Value
	if !testing.Short() || run.String() != "" {
		return
	}
	var names []string
	for _, test := range tests {
		qualified := runtime.FuncForPC(reflect.ValueOf(test).Pointer()).Name()
		names = append(names, strings.TrimPrefix(path.Ext(qualified), "."))
	}
	_ = run.Set("^(" + strings.Join(names, "|") + ")$") // A string flag takes any text.
}
