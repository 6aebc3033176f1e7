package doctor

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/controlplane/detect"
	"relevo.dev/relevo/agent/controlplane/k3s"
	"relevo.dev/relevo/systemd"
)

func TestJudgeK3sStart(t *testing.T) {
	for _, tt := range []struct {
		board     config.Board
		available int64
		runs      bool
		result    string
		says      string
	}{
		{config.Board{Cores: 4, MHz: 1800}, 3 << 30, false, api.FindingOK, "this host has 4 cores at 1800 MHz, and 3072 MB available; after 3m30s another host may take over"},
		{config.Board{Cores: 4, Ready: 42 * time.Second}, 3 << 30, false, api.FindingOK, "an unknown clock rate, and 3072 MB available; the last rehearsal was ready in 42 s"},
		{config.Board{Cores: 4, MHz: 1400}, 300 << 20, false, api.FindingWarning, "fewer pods"},
		{config.Board{Cores: 4, MHz: 1400}, 300 << 20, true, api.FindingOK, "300 MB available"},
	} {
		f := judgeK3sStart(tt.board, tt.available, tt.runs, 210*time.Second)
		if f.Result != tt.result || !strings.Contains(f.What+f.Do, tt.says) || (f.Result == api.FindingOK) != (f.Do == "") {
			t.Errorf("%+v: %+v", tt, f)
		}
	}
}

func TestK3sImages(t *testing.T) {
	for files, warnings := range map[string]int{"": 0, "list.txt a.tar.part": 0, "a.tar.zst": 1, "own/a.tgz": 1, "a.tar .cache.json": 0} {
		dir := t.TempDir()
		for name := range strings.FieldsSeq(files) {
			path := filepath.Join(k3s.ImagesDir(dir), name)
			if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, nil, 0o600)); err != nil {
				t.Fatal(err)
			}
		}
		got := checkK3sImages(dir)
		if len(got) != warnings || warnings > 0 && !strings.Contains(got[0].Do, "`sudo touch "+dir+"/agent/images/.cache.json`") {
			t.Errorf("%q: %+v", files, got)
		}
	}
}

func TestWorkerIsChecked(t *testing.T) {
	for config, want := range map[string]string{
		"node-name: n1\n": api.FindingOK,
		"tls-san: x\n":    api.FindingWrong,
	} {
		root := t.TempDir()
		path := filepath.Join(root, k3s.ConfigFile)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(config), 0o600)); err != nil {
			t.Fatal(err)
		}
		found := detect.Look(root, detect.Systemd{Runs: func(unit string) bool { return unit == "k3s.service" }, Exec: func(unit string) systemd.Exec {
			return map[string]systemd.Exec{"k3s.service": {Path: "/usr/local/bin/k3s", Args: []string{"server"}}, "k3s-agent.service": {Path: "/usr/local/bin/k3s", Args: []string{"agent"}}}[unit]
		}})
		got := checkWorker(found)
		if len(got) != 1 || got[0].Check != "k3s-agent.service" || got[0].Result != want || want == api.FindingWrong && !strings.Contains(got[0].What, "does not know tls-san (/etc/rancher/k3s/config.yaml line 1)") {
			t.Errorf("%q: %+v", config, got)
		}
	}
	if got := checkWorker(detect.Found{}); got != nil {
		t.Errorf("%+v", got)
	}
}
