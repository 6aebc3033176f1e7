package plan

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/storage/podspec"
	"relevo.dev/relevo/agent/addons/volumes/storage/steps"
)

func TestJudgeStart(t *testing.T) {
	hostPath := func(path, kind string) string {
		return fmt.Sprintf(`, "volumes": [{"name": "v", "hostPath": {"path": %q, "type": %q}}]`, path, kind)
	}
	requests := func(list string) string { return `"resources": {"requests": {` + list + `}}` }
	const readOnly = `"volumeMounts": [{"name": "v", "readOnly": true}]`
	const always = `"imagePullPolicy": "Always"`
	for _, c := range []struct{ container, pod, resolver, lacks, risk string }{
		{container: requests(`"memory": "300Mi"`)},
		{container: requests(`"memory": "0"`), risk: "request no memory"},
		{container: requests(`"memory": "1Gi"`), lacks: "1074 MB of memory, and n3 has 734 MB left"},
		{container: requests(`"memory": "1290e6"`), lacks: "1290 MB of memory"},
		{container: requests(`"memory": "400Mi"`), lacks: "has 314 MB left once first has moved there"},
		{container: readOnly, pod: `, "initContainers": [{"image": "app", ` + requests(`"memory": "1Gi"`) + `}]`, lacks: "1074 MB"},
		{container: requests(`"cpu": "0.5"`), lacks: "500m of cpu, and n3 has 400m left"},
		{container: requests(`"example.org/zigbee": "1"`), lacks: "1 of example.org/zigbee"},
		{container: `"ports": [{"hostPort": 80}]`, lacks: "port 80/TCP, which is taken"},
		{container: `"ports": [{"hostPort": 80, "protocol": "UDP"}]`},
		{container: readOnly, pod: hostPath("/dev/ttyUSB0", ""), lacks: "needs /dev/ttyUSB0"},
		{container: readOnly, pod: hostPath("/dev/ttyACM0", ""), risk: "another kind of device"},
		{container: readOnly, pod: hostPath("/mnt/films/", "DirectoryOrCreate"), lacks: "/mnt/films, which is empty"},
		{container: readOnly, pod: hostPath("/srv", ""), risk: "does not tell whether it has /srv"},
		{container: readOnly, pod: hostPath("/etc/timezone", "")},
		{container: readOnly, pod: hostPath("/etc/timezone", "File"), lacks: "needs /etc/timezone"},
		{container: `"imagePullPolicy": "Never"`},
		{container: `"imagePullPolicy": "Never", "image": "app:1@sha256:ab"`},
		{container: `"imagePullPolicy": "Never", "image": "app:2"`, lacks: "never pulls"},
		{container: `"image": "app:2"`, risk: "has not fetched"},
		{container: `"image": "built:1"`, lacks: "cannot pull"},
		{container: always, risk: "its registry has to answer"},
		{container: always, resolver: "192.0.2.1", risk: "forwards to this one"},
		{container: always, resolver: "192.0.2.53", lacks: "this very DNS server"},
	} {
		spec := `"spec": {"containers": [{"image": "app", ` + c.container + `}]` + c.pod + `}`
		var templates podspec.Templates // of a workload and of its pod
		if err := json.Unmarshal([]byte(`[{`+spec+`}, {"metadata": {"uid": "1"}, `+spec+`}]`), &templates); err != nil {
			t.Fatal(err)
		}
		got := JudgeStart(templates.Needs(), Offer{
			Host:        "n3",
			Allocatable: podspec.Resources{"memory": 1000 << 20, "cpu": 1000},
			Requested:   podspec.Resources{"memory": 300 << 20, "cpu": 600, "port 80/TCP": 1},
			Rivals:      []Rival{{"too large", podspec.Resources{"memory": 800 << 20}}, {"first", podspec.Resources{"memory": 400 << 20}}},
			Paths: map[string]steps.PathState{
				"/dev/ttyUSB0": steps.PathEmpty, "/dev/ttyACM0": steps.PathPresent, "/mnt/films": steps.PathEmpty, "/etc/timezone": steps.PathMissing,
			},
			Images:       [][]string{{"docker.io/library/app@sha256:ab", "docker.io/library/app:latest"}},
			LastPull:     ImagePull{Images: []string{"app", "built:1"}, Failed: true},
			ServesDNS:    c.resolver != "",
			Resolvers:    []string{c.resolver},
			OwnAddresses: []string{"192.0.2.53"},
		})
		if !strings.Contains(got.Lacks, c.lacks) || (got.Lacks == "") != (c.lacks == "") || !strings.Contains(strings.Join(got.Risks, ";"), c.risk) {
			t.Errorf("%+v: %+v", c, got)
		}
	}
}

func TestUnfinishedPullIsRepeated(t *testing.T) {
	now := time.Now()
	images := []string{"large"}
	for _, c := range []struct {
		last  ImagePull
		pause time.Duration
	}{
		{ImagePull{}, 30 * time.Minute},
		{ImagePull{Failed: true}, 30 * time.Minute},
		{ImagePull{Fetched: true}, 6 * time.Hour},
		{ImagePull{Refused: true}, 6 * time.Hour},
	} {
		c.last.At = now
		c.last.Images = images
		record := Record{CopyTarget: Place{Host: "n3"}, Pulls: map[string]ImagePull{"n3": c.last}}
		if due := now.Add(c.pause); record.pullIsDue(images, due) || !record.pullIsDue(images, due.Add(time.Second)) {
			t.Errorf("after %+v, the next pull is not due after %v", c.last, c.pause)
		}
	}
}

func TestOnlyTheFailedImageIsBlamed(t *testing.T) {
	needs := podspec.Needs{Images: []podspec.Image{{Name: "sound:1"}, {Name: "built:1"}}}
	pull := ImagePull{Images: []string{"sound:1", "built:1"}, Failed: true, Culprit: "built:1"}
	if got := JudgeStart(needs, Offer{LastPull: pull}).Lacks; !strings.Contains(got, "built:1") {
		t.Error(got)
	}
}
