package detect

import (
	"os"
	"strings"
	"testing"
	"testing/fstest"
)

func TestCmdlineFiles(t *testing.T) {
	for config, want := range map[string]string{
		"": "cmdline.txt",
		"[all]\nos_prefix=current/\n[tryboot]\nos_prefix=new/\n[all]\ncmdline=cmdline.txt\n": "current/cmdline.txt new/cmdline.txt",
		"\ufeffcmdline=other.txt # mine\r\n#cmdline=cmdline.txt\r\n":                         "other.txt",
		"os_prefix=test-":                                      "test-cmdline.txt",
		"os_prefix=gone/":                                      "cmdline.txt",
		"os_prefix=new/\nos_prefix=":                           "cmdline.txt",
		"os_prefix=current/\ncmdline=/other.txt":               "other.txt",
		"include syscfg.txt\ninclude missing.txt":              "other.txt",
		"include config.txt":                                   "cmdline.txt",
		"[gpio4=1]\ninclude syscfg.txt":                        "cmdline.txt other.txt",
		"[pi4]\ncmdline=cmdline.txt\n[all]\ncmdline=other.txt": "other.txt",
		"[none]\ncmdline=other.txt":                            "cmdline.txt",
		"cmdline=../../outside.txt":                            "",
	} {
		line := &fstest.MapFile{Data: []byte("root=LABEL=writable\n")}
		root := t.TempDir()
		err := os.CopyFS(root, fstest.MapFS{
			"sys/fs/cgroup/cgroup.controllers":  {Data: []byte("cpu\n")},
			"boot/firmware/config.txt":          {Data: []byte(config)},
			"boot/firmware/syscfg.txt":          {Data: []byte("cmdline=other.txt\n")},
			"boot/firmware/cmdline.txt":         line,
			"boot/firmware/other.txt":           line,
			"boot/firmware/test-cmdline.txt":    line,
			"boot/firmware/current/cmdline.txt": line,
			"boot/firmware/new/cmdline.txt":     line,
			"outside.txt":                       line,
		})
		if err != nil {
			t.Fatal(err)
		}
		paths := CmdlineFiles(root)
		if got := strings.ReplaceAll(strings.Join(paths, " "), root+"/boot/firmware/", ""); got != want {
			t.Errorf("%q selects %q, want %q", config, got, want)
		}
		if advice := hostRoot(root).checkMemoryCgroup().Do; !strings.Contains(advice, strings.Join(paths, " and ")) {
			t.Errorf("%q: the advice is %q", config, advice)
		}
	}
}
