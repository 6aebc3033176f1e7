package k3s

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"unicode/utf16"

	"relevo.dev/relevo/systemd"
)

// host creates a root directory with files.
func host(t testing.TB, files map[string]string) string {
	t.Helper()
	root := t.TempDir()
	for path, text := range files {
		full := filepath.Join(root, path)
		if err := os.MkdirAll(filepath.Dir(full), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(full, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return root
}

const own = "etc/rancher/k3s/config.yaml"

func run(args string) systemd.Exec {
	return systemd.Exec{Path: "/usr/local/bin/k3s", Args: strings.Fields(args), EnvironmentFiles: []string{"/etc/default/k3s", "/etc/systemd/system/k3s.service.env"}}
}

// TestRead expects the values that the parser of k3s v1.21.3 returned.
func TestRead(t *testing.T) {
	const env = "etc/systemd/system/k3s.service.env"
	for name, c := range map[string]struct {
		files map[string]string
		args  string
		want  map[string]string // what Get returns
		from  map[string]string
	}{
		"nothing said": {nil, "server", map[string]string{"data-dir": "/var/lib/rancher/k3s", "https-listen-port": "6443", "cluster-dns": "10.43.0.10", "cluster-init": "false",
			"tls-san": "", "flannel-backend": "vxlan"}, map[string]string{"data-dir": ""}},
		"a list from file and arguments is one": {map[string]string{own: "tls-san:\n  - 10.0.0.100\n  - pi.lan\n"}, "server --tls-san 10.0.0.101,x --tls-san=y",
			map[string]string{"tls-san": "10.0.0.100,pi.lan,10.0.0.101,x,y"}, nil},
		"the last of a single value": {map[string]string{own: "data-dir: /srv/a\n"}, "server --data-dir /srv/b",
			map[string]string{"data-dir": "/srv/b"}, map[string]string{"data-dir": "the unit's arguments"}},
		"short names": {map[string]string{own: "i: 10.0.0.7\n"}, "server -d /srv/b -s=", map[string]string{"data-dir": "/srv/b", "node-ip": "10.0.0.7", "server": ""}, nil},
		"a flag wins over its variable": {map[string]string{own: "datastore-endpoint: sqlite:///srv/x.db\n", env: "K3S_DATASTORE_ENDPOINT=mysql://x\nK3S_URL=https://10.0.0.100:6443\n"}, "server",
			map[string]string{"datastore-endpoint": "sqlite:///srv/x.db", "server": "https://10.0.0.100:6443"},
			map[string]string{"server": "K3S_URL in /etc/systemd/system/k3s.service.env", "datastore-endpoint": "/etc/rancher/k3s/config.yaml line 1"}},
		"the variable names the file": {map[string]string{own: "data-dir: /no\n", "etc/x.yaml": "data-dir: /yes\n", "etc/y.yaml": "data-dir: /no\n", env: "# k3s\nK3S_CONFIG_FILE='/etc/x.yaml'\n"},
			"server --config /etc/y.yaml", map[string]string{"data-dir": "/yes"}, map[string]string{"data-dir": "/etc/x.yaml line 1"}},
		"-c": {map[string]string{own: "data-dir: /no\n", "etc/y.yaml": "data-dir: /yes\n"}, "server -c /etc/y.yaml", map[string]string{"data-dir": "/yes"}, nil},
		"the folder beside the file": {map[string]string{own: "disable: traefik\nnode-name: a\nnode-ip: 10.0.0.7\n", own + ".d/20-b.YML": "disable+: [servicelb]\nnode-name: c\n",
			own + ".d/10-a.yaml": "disable+: metrics-server\nnode-name: b\nnode-ip: [10.0.0.8]\n", own + ".d/30.yaml.bak": "node-name: d\n"}, "server",
			map[string]string{"disable": "traefik,metrics-server,servicelb", "node-name": "c", "node-ip": "10.0.0.8"}, map[string]string{"node-name": "/etc/rancher/k3s/config.yaml.d/20-b.YML line 2"}},
		"the folder alone": {map[string]string{own + ".d/a.yaml": "node-name: a\n"}, "agent", map[string]string{"node-name": "a"}, nil},
		"truth": {map[string]string{own: "cluster-init: off\nsecrets-encryption: Yes\ndisable-kube-proxy: \"T\"\nembedded-registry: 0\n"}, "server --disable-helm-controller",
			map[string]string{"cluster-init": "false", "secrets-encryption": "true", "disable-kube-proxy": "true", "embedded-registry": "false", "disable-helm-controller": "true"}, nil},
		"numbers": {map[string]string{own: "write-kubeconfig-mode: 0644\ntoken: 0123_4\nnode-name: 1.10\nagent-token: 1e3\nadvertise-port: \"0644\"\n"}, "server",
			map[string]string{"write-kubeconfig-mode": "420", "token": "668", "node-name": "1.1", "agent-token": "1000", "advertise-port": "0644"}, nil},
		"a key twice":                       {map[string]string{own: "node-name: a\nnode-name: b\n"}, "server", map[string]string{"node-name": "b"}, nil},
		"other programs' flags stay whole":  {map[string]string{own: "kubelet-arg: [\"a=b,c\", d]\n"}, "agent", map[string]string{"kubelet-arg": "a=b,c,d"}, nil},
		"the address of the cluster's DNS":  {map[string]string{own: "service-cidr: 10.96.0.0/12\n"}, "server", map[string]string{"cluster-dns": "10.96.0.10"}, nil},
		"a variable in the unit":            {map[string]string{env: "ARGS=\"--node-name a\"\nDISK=/mnt/ssd\n"}, "server $ARGS --data-dir ${DISK}/k3s", map[string]string{"data-dir": "/mnt/ssd/k3s", "node-name": "a"}, nil},
		"an empty variable":                 {map[string]string{env: "K3S_CLUSTER_INIT=\nK3S_DATA_DIR=\n"}, "server", map[string]string{"cluster-init": "false", "data-dir": DataDir}, nil},
		"the second file of an environment": {map[string]string{"etc/default/k3s": "K3S_URL=a\n", env: "K3S_URL=b\n"}, "agent", map[string]string{"server": "b"}, nil},
	} {
		s, err := Read(host(t, c.files), run(c.args))
		if err != nil {
			t.Errorf("%s: %v", name, err)
		}
		if command, _, _ := strings.Cut(c.args, " "); s.Command() != command {
			t.Errorf("%s: it is a %q", name, s.Command())
		}
		for flag, want := range c.want {
			if got := s.Get(flag); got != want {
				t.Errorf("%s: %s is %q, not %q", name, flag, got, want)
			}
		}
		for flag, want := range c.from {
			if got := s.From(flag); got != want {
				t.Errorf("%s: %s is said in %q, not in %q", name, flag, got, want)
			}
		}
	}
	s, _ := Read(host(t, map[string]string{own: "kubelet-arg: [\"a=b,c\", d]\ntls-san: \"a, b\"\n"}), run("server"))
	if got := slices.Concat(s.All("kubelet-arg"), s.All("tls-san")); !slices.Equal(got, []string{"a=b,c", "d", "a", "b"}) {
		t.Errorf("%q", got)
	}
}

// TestSaved checks that the same settings come out however an editor saves the file.
func TestSaved(t *testing.T) {
	const clean = "# Küche\ntls-san:\n  - 10.0.0.100\ncluster-init: false\nnode-name: n1\n"
	wide := func(text string, high int) string {
		var b []byte
		for _, u := range utf16.Encode([]rune("\ufeff" + text)) {
			pair := [2]byte{byte(u), byte(u)}
			pair[high], pair[1-high] = byte(u>>8), byte(u)
			b = append(b, pair[0], pair[1])
		}
		return string(b)
	}
	for name, text := range map[string]string{
		"clean": clean, "with a mark": "\ufeff" + clean, "little endian": wide(clean, 1), "big endian": wide(clean, 0), "crlf": strings.ReplaceAll(clean, "\n", "\r\n"),
		"cr": strings.ReplaceAll(clean, "\n", "\r"), "blanks at the ends": strings.ReplaceAll(clean, "\n", "  \n"), "tabs at the ends": strings.ReplaceAll(clean, "\n", "\t\n"),
		"a no-break space at the ends": strings.ReplaceAll(clean, "n1\n", "n1\u00a0\n"), "two documents": clean + "---\nnode-name: n2\n", "no last line end": strings.TrimSuffix(clean, "\n"),
	} {
		s, err := Read(host(t, map[string]string{own: text}), run("server"))
		if err != nil || s.Get("tls-san") != "10.0.0.100" || s.Get("cluster-init") != "false" || s.Get("node-name") != "n1" {
			t.Errorf("%s: %v %+v", name, err, s.flags)
		}
	}
}

// TestReadRefuses checks that an error names the place and the correct form of what k3s does
// not accept.
func TestReadRefuses(t *testing.T) {
	const file = "/etc/rancher/k3s/config.yaml"
	for text, want := range map[string]string{
		"# x\ntls-san:\n\t- a\n":                                     file + " line 3: a tab cannot indent: use blanks",
		"tls-san:\n\u00a0 - a\ncluster-init: no":                     file + " line 2: a no-break space cannot indent",
		"a: b\nnode-name:n1\ntls-san: x\n":                           file + " line 2: a blank is missing after the colon: write `node-name: …`",
		"token:secret\n":                                             file + " line 1: a blank is missing after the colon: write `token: …`",
		"node-name:n1\n":                                             file + " line 1: a blank is missing",
		"# K\xfcche\na: b\n":                                         file + " line 1: is not UTF-8: save the file as UTF-8",
		"a\x00:\x00 \x00b\x00\n\x00":                                 file + " line 1: is UTF-16 without a mark",
		"a: b\rnode-name:n1\r":                                       file + " line 2: a blank is missing after the colon",
		"tls-san: \n\u3000- a\nd: no":                                file + " line 2: a no-break space cannot indent",
		"a: b\nnode-name:\u00a0n1\nb: c\n":                           file + " line 2: a no-break space stands after the colon, although it looks like a blank: write `node-name: …`",
		"a: b\ntoken = secret\nb: c\n":                               file + " line 2: a colon and a blank are needed after a key: write `token: …`",
		"a: 'x: y' # b: c: d\ntoken: secret: b":                      file + " line 2: a value with a colon and a blank needs quotes",
		"token: @secret\n":                                           file + " line 1: a value that begins with @ needs quotes",
		"tls-san:\n– a\n":                                            file + " line 2: an entry of a list begins with a hyphen, and not with –",
		"```yaml\na: b\n```\n":                                       file + " line 1: the backquotes around an example",
		"a: b\n--cluster-init: false\n":                              file + " line 2: --cluster-init: write the key without the dashes: cluster-init",
		"a: b\ncluster-init:\n":                                      file + " line 2: cluster-init has no value: write true or false",
		"cluster-init: \"no\"\n":                                     file + ` line 1: cluster-init is "no": write true or false`,
		"kubelet-arg:\n  - max-pods: 10\n":                           file + " line 1: kubelet-arg: a text or a list of texts is needed",
		"a: {b: c\n":                                                 file + " line 1: is not YAML near this line: did not find expected",
		"just words\n":                                               file + " line 1: `key: value` is needed here",
		"x: &x {a: b}\n<<: *x\n":                                     "x: a text or a list",
		"a: b\n<<: {c: d}\n":                                         file + " line 2: relevo cannot read this key",
		"d: /a\ndata-dir: /b\n":                                      file + " line 2: data-dir is already set as d (" + file + " line 1)",
		strings.Repeat("# 34567\n", 8193):                            file + ": is larger than 64 KiB",
		"a: &a [" + strings.Repeat("b,", 2000) + "]\nc: *a\nd: *a\n": "more than 4096 values",
	} {
		s, err := Read(host(t, map[string]string{own: text}), run("server"))
		if s == nil || err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "secret") {
			t.Errorf("%.40q: %v, want %q", text, err, want)
		}
	}
	for args, want := range map[string]string{
		"server --cluster-init false --data-dir /x":              `the unit's arguments: "false" belongs to no flag`,
		"server --cluster-init=maybe":                            `the unit's arguments: cluster-init is "maybe"`,
		"server --data-dir":                                      "--data-dir has no value",
		"server --cluster-init K10aaaaaaaaaaaaaa::server:secret": `"…" belongs to no flag`,
		"server ---x":                                `"---x" is no flag`,
		"server -c /etc/gone.yaml":                   "/etc/gone.yaml: no such file or directory",
		"server --config=https://10.0.0.1/k3s.yaml":  "relevo reads only files of this host",
		"server --config=/etc/rancher/k3s/pipe.yaml": "/etc/rancher/k3s/pipe.yaml: is not a regular file",
	} {
		root := host(t, map[string]string{own: "node-name: a\n"})
		if err := syscall.Mkfifo(filepath.Join(root, "etc/rancher/k3s/pipe.yaml"), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := Read(root, run(args)); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "secret") {
			t.Errorf("%s: %v, want %q", args, err, want)
		}
	}
}

func TestAssignments(t *testing.T) {
	for text, want := range map[string]string{
		"A=b":                     "b",
		"A = b c  \n":             "b c",
		"#A=x\n;A=y\nA='b c' # d": "b c# d",
		"A=\"b\\\"c\\d\"":         `b"c\d`,
		"A='b'\"c\"d'e'":          "bcd'e'",
		"A=b\\\n  c":              "b  c",
		"A='b\nc'\nB=x":           "b\nc",
		"A\nA=b\r\nB=":            "b",
		"A=x\nA=":                 "",
		"A=\\'b":                  "'b",
	} {
		got, is := parseEnvironmentFile(text)["A"]
		if !is || got != want {
			t.Errorf("%q: %q, not %q", text, got, want)
		}
	}
}

func FuzzRead(f *testing.F) {
	f.Add("tls-san: [a, b]\nserver: x\n", "disable+: x\n", "K3S_URL=https://x\n", "server --data-dir /x --tls-san=y -d")
	f.Add("a: &x [*x]\n", "<<: *x", "=", "-- --= - ${ $")
	f.Add("cluster-init: no\n", "b: 0x\n", "A='\\\n\"", "agent -c ${A}")
	f.Fuzz(func(t *testing.T, config, more, env, args string) {
		root := host(t, map[string]string{own: config, own + ".d/a.yaml": more, "etc/default/k3s": env})
		s, err := Read(root, run(args))
		again, _ := Read(root, run(args))
		for flag := range flagKinds {
			value := s.Get(flag)
			if value != again.Get(flag) {
				t.Errorf("%s: once %q, once %q", flag, value, again.Get(flag))
			}
			if _, wrong := s.On(flag); err == nil && wrong != nil && flagKinds[flag]&boolean != 0 && (s.command != Agent || flagKinds[flag]&serverOnly == 0) {
				t.Errorf("%s: %v, and Read did not say so", flag, wrong)
			}
		}
	})
}
