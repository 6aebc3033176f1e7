package folder

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
	"unicode/utf16"

	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/api"
)

const catalogue = "../../../../../packaging/apps/catalogue"

// example returns the files of the directory that the manual shows.
func example(t testing.TB) (info, manifests string) {
	text, err := os.ReadFile("../../../../../docs/apps-own.md")
	blocks := strings.Split(string(text), "```yml\n")
	if err != nil || len(blocks) < 3 {
		t.Fatalf("the manual has no example: %v", err)
	}
	info, _, _ = strings.Cut(blocks[1], "```")
	manifests, _, _ = strings.Cut(blocks[2], "```")
	return info, manifests
}

func readTexts(info, manifests string) (*Folder, []string) {
	return read("notes", fstest.MapFS{"app.yaml": {Data: []byte(info)}, "manifests.yaml": {Data: []byte(manifests)}})
}

func TestCatalogue(t *testing.T) {
	shelf := Shelf{Catalogue: catalogue}
	if names := strings.Join(shelf.Names(), " "); names != "adguard copyparty dokuwiki etherpad gitea mosquitto pigallery2 syncthing" {
		t.Errorf("it has %s", names)
	}
	ports := map[int]string{}
	for _, name := range shelf.Names() {
		f, err := shelf.Find(name)
		if err != nil {
			t.Error(err)
			continue
		}
		texts := []map[string]string{f.About}
		for _, q := range f.Questions {
			texts = append(texts, q.Label)
		}
		if slices.ContainsFunc(texts, func(w map[string]string) bool { return w["es"] == "" || w["ca"] == "" }) || f.Icon == "" {
			t.Errorf("%s lacks a language, or its icon", name)
		}
		answers, wrong := f.ResolveAnswers(nil, nil)
		again, _ := f.ResolveAnswers(nil, nil)
		if len(wrong) > 0 || !slices.ContainsFunc(f.Questions, func(q api.AppQuestion) bool { return q.Type == "password" && answers[q.Key] != again[q.Key] }) {
			t.Errorf("%s cannot be installed with its defaults, or gets no password of its own: %v", name, wrong)
		}
		for _, o := range f.Objects {
			for _, p := range o.NodePorts() {
				if other := ports[p.NodePort]; other != "" && other != name {
					t.Errorf("%s and %s have the port %d", other, name, p.NodePort)
				}
				ports[p.NodePort] = name
			}
		}
	}
}

func TestOwnHidesCatalogue(t *testing.T) {
	own := t.TempDir()
	if err := os.CopyFS(filepath.Join(own, "gitea"), os.DirFS(catalogue+"/mosquitto")); err != nil {
		t.Fatal(err)
	}
	shelf := Shelf{catalogue, own}
	if f, err := shelf.Find("Gitea"); err != nil || !f.Own || f.MainPort().Name != "mqtt" {
		t.Errorf("%+v, %v", f, err)
	}
	if _, err := shelf.Find("../gitea"); err == nil || !strings.Contains(err.Error(), "only for adguard, ") {
		t.Error(err)
	}
}

func TestMistakes(t *testing.T) {
	info, manifests := example(t)
	if _, mistakes := readTexts(info, manifests); mistakes != nil {
		t.Fatal(mistakes)
	}
	for _, c := range []struct{ old, new, want string }{
		{"licence:", "lisence:", "app.yaml: line 5: there is no key lisence"},
		{"memory: 16Mi\n", "memory: much\n", "memory: give what must be free"},
		{"memory: 16Mi\n", "memory: 1e999999999\n", "memory: give what must be free"},
		{"memory: 16Mi\n", "memory: 2Mi\n", "the containers request 8 MB"},
		{"arm64", "riscv", `"riscv" is none of`},
		{"folders: [www]", "folders: [../etc]", "not a folder inside the data"},
		{`"1000:1000"`, "www-data", "by numbers"},
		{"type: password", "type: password, default: admin123", "a password has no default"},
		{"type: text", "type: number", "its default must be a whole number"},
		{"key: GREETING, type", "key: HELLO, type", `the ConfigMap answers has no key "GREETING"`},
		{"kind: Service", "kind: Service\n\tfoo", "manifests.yaml: line"},
		{"kind: Service", "kind: Service\nkind: Service", `"kind" already defined`},
		{"kind: Service", "kinds: Service", "needs apiVersion, kind and metadata.name"},
		{"kind: Deployment", "kind: StatefulSet", "only the pods of a Deployment"},
		{"metadata: {name: notes}", "metadata: {name: notes, namespace: default}", "name no namespace"},
		{"metadata: {name: notes}", "metadata: {name: ../../nodes}", "may have small letters"},
		{"metadata: {name: notes}", "metadata: {name: relevo-app}", "that name is taken"},
		{"selector: {app: notes}", "selector: {app: note}", "its selector finds no pod"},
		{"volumeMounts: [{name: data, mountPath: /data}]", "stdin: true", "nothing that it writes would be kept"},
		{"type: Recreate", "type: RollingUpdate", "two pods would write"},
		{"strategy:", "replicas: 2\n  strategy:", "it runs once"},
		{"busybox:1.35.0", "busybox", "needs the tag of a version"},
		{"busybox:1.35.0", "busybox:latest", "needs the tag of a version"},
		{"readinessProbe", "livenessProbe", "needs a readinessProbe"},
		{"limits: {memory: 32Mi}", "limits: {}", "a limit for memory"},
		{"runAsNonRoot: true", "runAsNonRoot: no", "Pod Security restricted"},
		{"persistentVolumeClaim: {claimName: data}", "hostPath: {path: /}", "level: privileged"},
		{", nodePort: 30090", "", "give each port a nodePort"},
		{"nodePort: 30090", `nodePort: "30090"`, "spec.ports.0.nodeport cannot be a string"},
		{"type: NodePort", "type: NodePort\n  note: " + strings.Repeat("x", MaxSize), "kB are the limit"},
		{"kind: Service", "kind: Service\n#" + strings.Repeat("x", maxFile), "256 kB are the limit"},
	} {
		if !strings.Contains(info+manifests, c.old) {
			t.Errorf("the example has no %q", c.old)
		}
		_, mistakes := readTexts(strings.Replace(info, c.old, c.new, 1), strings.Replace(manifests, c.old, c.new, 1))
		if got := strings.Join(mistakes, "\n"); !strings.Contains(got, c.want) {
			t.Errorf("with %.60q: %q; want %q", c.new, got, c.want)
		}
	}
}

// TestAsPeopleSave checks that other encodings, line ends and spellings give the same directory.
func TestAsPeopleSave(t *testing.T) {
	info, manifests := example(t)
	want, _ := readTexts(info, manifests)
	for name, change := range map[string]func(string) string{
		"Windows":                   func(s string) string { return "\ufeff" + strings.ReplaceAll(s, "\n", "\r\n") },
		"empty documents":           func(s string) string { return "---\n" + strings.ReplaceAll(s, "\n---\n", "\n---\n# nothing\n---\n") },
		"spellings":                 strings.NewReplacer("licence", "license", "arm64", "linux/AArch64", "memory: 16Mi\n", "memory: 16 MiB\n", "type: text", "type: Text").Replace,
		"Windows-1252 in a comment": func(s string) string { return "# K\xfcche\n" + s },
		"UTF-16": func(s string) string {
			out := []byte{0xff, 0xfe}
			for _, unit := range utf16.Encode([]rune(s)) {
				out = append(out, byte(unit), byte(unit>>8))
			}
			return string(out)
		},
	} {
		f, mistakes := read("notes", fstest.MapFS{"App.YML": {Data: []byte(change(info))}, "all.yml": {Data: []byte(change(manifests))},
			"._all.yml": {Data: []byte("\x00\x05")}, "all.yml~": {}, "README.md": {}})
		if f == nil || f.Checksum() != want.Checksum() {
			t.Errorf("%s: %v", name, mistakes)
		}
	}
	if f, mistakes := readTexts(info, "# x\nmetadata: K\xfcche\n"+manifests); f != nil || !strings.Contains(fmt.Sprint(mistakes), "line 2 has text in another encoding") {
		t.Errorf("a value in Windows-1252: %v", mistakes)
	}
}

func TestAnswers(t *testing.T) {
	f := &Folder{Name: "x"}
	f.Questions = []api.AppQuestion{{Key: "USER", Type: "name", Default: "admin", Once: true}, {Key: "THE_PASSWORD", Type: "password"}, {Key: "N", Type: "number", Default: "1"},
		{Key: "ON", Type: "bool", Default: "false"}, {Key: "SIZE", Type: "choice", Choices: []string{"Small", "Large"}, Default: "Small"}}
	got, wrong := f.ResolveAnswers(map[string]string{"user": " Ann ", "the-password": "", "N": "007", "on": "Yes", "SIZE": "large"}, nil)
	if len(wrong) > 0 || got["USER"]+got["N"]+got["ON"]+got["SIZE"] != "ann7trueLarge" || len(got["THE_PASSWORD"]) != 20 {
		t.Errorf("%v, %v", got, wrong)
	}
	if again, wrong := f.ResolveAnswers(map[string]string{"USER": "ann"}, got); len(wrong) > 0 || again["THE_PASSWORD"] != got["THE_PASSWORD"] || again["N"] != "7" {
		t.Errorf("the answers of before are not kept: %v, %v", again, wrong)
	}
	for pair, want := range map[string]string{"USER=bob": "only at its first start", "USER=-rf": "must have up to 32", "THE_PASSWORD=secret": "8 to 72", "THE_PASSWORD=two\nsecret lines": "one line",
		"N=1.5": "whole number", "ON=perhaps": "true or false", "SIZE=\xff": "UTF-8", "SIZE=huge": "one of Small, Large", "COLOUR=red": "it asks for USER, "} {
		key, answer, _ := strings.Cut(pair, "=")
		if _, wrong := f.ResolveAnswers(map[string]string{key: answer}, got); len(wrong) != 1 || !strings.Contains(wrong[0], want) || strings.Contains(wrong[0], "secret") {
			t.Errorf("%q: %q", pair, wrong)
		}
	}
}

func TestRender(t *testing.T) {
	f, _ := readTexts(example(t))
	sum, hostile := f.Checksum(), "\"'\n- ${x} $(y) {{z}}\r\n---\nkind: Pod"
	objects := f.Render(map[string]string{"GREETING": hostile, "PASSWORD": `a"b $c`}, plan.Address{Host: "wall", Port: 30500}, "10.0.0.5", "")
	if f.Checksum() != sum || len(objects) != 4 || !objects[3].IsDeployment() {
		t.Fatalf("the folder has changed, or the Deployment is not last: %v", objects)
	}
	if objects[0].ensureMap("data")["GREETING"] != hostile || objects[0].ensureMap("data")["PASSWORD"] != nil || objects[1].ensureMap("data")["PASSWORD"] != base64.StdEncoding.EncodeToString([]byte(`a"b $c`)) {
		t.Errorf("the answers are %v", objects[:2])
	}
	text, _ := json.Marshal(objects)
	for _, want := range []string{`"nodePort":30500`, `"relevo.dev/host":"wall"`, `"APP_HOST":"wall.local"`, `"nodeSelector":{"data.relevo.dev/notes":"here"}`} {
		if !strings.Contains(string(text), want) {
			t.Errorf("%s lacks %s", text, want)
		}
	}
}

func FuzzRead(f *testing.F) {
	info, manifests := example(f)
	f.Add(info, manifests)
	f.Add("a: &a [*a]", "- x\n---\n? [1]\n: 2\n---\nkind: Deployment\napiVersion: apps/v1\nmetadata: {name: x, labels: 3}\nspec: []")
	f.Fuzz(func(t *testing.T, info, manifests string) {
		folder, mistakes := readTexts(info, manifests)
		if (folder == nil) == (len(mistakes) == 0) {
			t.Fatal("want a folder, or mistakes")
		}
		if folder != nil {
			answers, _ := folder.ResolveAnswers(nil, nil)
			if _, err := json.Marshal(folder.Render(answers, plan.Address{}, "", "")); err != nil {
				t.Fatal(err)
			}
		}
	})
}
