package cli

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"relevo.dev/relevo/agent/replica/kine"
	"relevo.dev/relevo/agent/replica/kine/kinetest"
	"relevo.dev/relevo/agent/replica/lost"
)

// lostHost makes the files of a host whose control plane was lost in term 2 and again in term 5.
// Its copy follows the present master.
func lostHost(t *testing.T) (config, dir string) {
	t.Helper()
	dir = t.TempDir()
	store, copied := filepath.Join(dir, "kine", "state.db"), filepath.Join(dir, "relevo", "replica", "state.db")
	config = filepath.Join(dir, "relevo.yaml")
	text := fmt.Sprintf(`cluster: home
node: n1
data_dir: %s
candidate:
  control_plane:
    units: [kine.service]
    datastore: {path: %s}
    api: {url: "http://127.0.0.1:8080"}
`, filepath.Join(dir, "relevo"), store)
	if err := os.WriteFile(config, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, f := range []string{store, copied} {
		if err := os.MkdirAll(filepath.Dir(f), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	old := kinetest.New(t, store, false)
	old.Put("/registry/configmaps/default/settings", "1")
	bump := func(term uint64) *kinetest.Writer {
		if _, err := kine.Bump(t.Context(), copied, term, kine.Gap); err != nil {
			t.Fatal(err)
		}
		return kinetest.New(t, copied, false)
	}
	follow := func(from *kinetest.Writer) {
		if err := os.RemoveAll(copied); err != nil {
			t.Fatal(err)
		}
		from.Exec(`VACUUM INTO ?`, copied)
		kinetest.New(t, copied, false).DB.Close()
	}
	follow(old)
	old.Put("/registry/configmaps/default/settings", `{"apiVersion":"v1","kind":"ConfigMap"}`)
	old.Put("/registry/example.org/things/default/\x1b[2Jclear", `{"apiVersion":"example.org/v1","kind":"Thing"}`)
	old.Put("/registry/leases/kube-node-lease/n1", "x")
	old.DB.Close()
	next := bump(2)
	next.DB.Close()
	if _, err := kine.Aside(t.Context(), store, 4); err != nil {
		t.Fatal(err)
	}
	if err := kine.Install(t.Context(), copied, store, 4); err != nil {
		t.Fatal(err)
	}
	if _, err := kine.Bump(t.Context(), store, 4, 2*kine.Gap); err != nil {
		t.Fatal(err)
	}
	again := kinetest.New(t, store, false)
	follow(again)
	again.Put("/registry/leases/kube-node-lease/n1", "y")
	bump(5).DB.Close()
	return config, dir
}

func TestDiffLost(t *testing.T) {
	config, dir := lostHost(t)
	plain := func(s string) string { return strings.ReplaceAll(s, dir, "DIR") }
	ask := func(code int, args ...string) (stdout, stderr string) {
		t.Helper()
		got, out, errs := relevo(t, nil, append([]string{"diff-lost", "--config", config}, args...)...)
		if got != code || strings.ContainsAny(out+errs, "\x1b") {
			t.Errorf("%q: code %d, want %d\n%q\n%q", args, got, code, out, errs)
		}
		return plain(out), plain(errs)
	}
	out, _ := ask(ExitOK)
	golden(t, "diff-lost", out)
	out, _ = ask(ExitDegraded, "2")
	golden(t, "diff-lost-2", out)
	out, _ = ask(ExitOK, "5") // leases do not count as a loss
	golden(t, "diff-lost-5", out)
	out, _ = ask(ExitDegraded, "5", "--all")
	if !strings.Contains(out, "kube-node-lease") {
		t.Error(out)
	}
	out, errs := ask(ExitDegraded, "2", "-o", "json", "--write", filepath.Join(dir, "out"))
	var answer struct {
		Term    uint64
		Reports []struct {
			Objects []struct{ Resource, Namespace, Name, Op, File string }
		}
	}
	if err := json.Unmarshal([]byte(out), &answer); err != nil || answer.Term != 2 || len(answer.Reports) != 1 || len(answer.Reports[0].Objects) != 2 {
		t.Fatalf("%v\n%s", err, out)
	}
	if errs != "written to DIR/out\n" {
		t.Error(errs)
	}
	for _, o := range answer.Reports[0].Objects {
		if _, err := os.Stat(filepath.Join(dir, "out", o.File)); err != nil || o.File == "" {
			t.Errorf("%+v: %v", o, err)
		}
	}
	for _, c := range []struct {
		args []string
		code int
		want string
	}{
		{[]string{"2", "--write", filepath.Join(dir, "out")}, ExitError, "not empty"},
		{[]string{"4"}, ExitError, "this host keeps no datastore from before term 4"},
		{[]string{"1"}, ExitError, "name the next one: `sudo relevo diff-lost 2`"},
		{[]string{"9"}, ExitError, "term 9 is not in the history"},
		{[]string{"--write", "x"}, ExitError, "need a TERM"},
		{[]string{"seven"}, ExitUsage, `not "seven"`},
		{[]string{"0"}, ExitUsage, `not "0"`},
		{[]string{"2", "5"}, ExitUsage, ""},
	} {
		if _, errs := ask(c.code, c.args...); !strings.Contains(errs, c.want) || errs == "" {
			t.Errorf("%q: %s", c.args, errs)
		}
	}

	// A damaged datastore is listed beside the others, and makes the command fail.
	aside := filepath.Join(dir, "kine", "state.db.relevo-aside-4-1")
	if err := os.Truncate(aside, 3000); err != nil {
		t.Fatal(err)
	}
	out, _ = ask(ExitOK)
	if !strings.Contains(out, "damaged") {
		t.Error(out)
	}
	if _, errs := ask(ExitError, "2"); !strings.Contains(errs, "damaged") {
		t.Error(errs)
	}
	if out, errs := ask(ExitError, "5"); !strings.Contains(errs, "damaged") || !strings.Contains(out, "leases") {
		t.Error(out, errs)
	}
}

func TestDiffLostNowhere(t *testing.T) {
	config := filepath.Join(t.TempDir(), "relevo.yaml")
	if err := os.WriteFile(config, []byte("cluster: home\nnode: n1\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if code, _, errs := relevo(t, nil, "diff-lost", "--config", config); code != ExitError || !strings.Contains(errs, "run this on a candidate") {
		t.Errorf("%d %s", code, errs)
	}
}

// TestLostWords checks that each kind of loss has words, and that nothing is to be done only if the cluster is
// as the lost changes had left it.
func TestLostWords(t *testing.T) {
	for _, op := range []lost.Op{lost.Create, lost.Update, lost.Delete, lost.CreateAndDelete} {
		for _, now := range []lost.Now{lost.Older, lost.Newer, lost.Absent} {
			was, is, do := describeLostObject(lost.Object{Op: op, Now: now})
			if gone := op == lost.Delete || op == lost.CreateAndDelete; was == "" || is == "" || do == "" || (do == "nothing") != (gone && now == lost.Absent) {
				t.Errorf("%s, %s: %q, %q, %q", op, now, was, is, do)
			}
		}
	}
}
