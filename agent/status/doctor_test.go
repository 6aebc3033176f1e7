package status

import (
	"context"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
)

// TestNotMeasured checks that the doctor says from when its figures are if it could not get new ones.
func TestNotMeasured(t *testing.T) {
	for want, last := range map[string]time.Time{"not measured yet": {}, "is from 14:05:06": time.Date(2026, 1, 2, 14, 5, 6, 0, time.UTC)} {
		if f := notMeasured(last); f.Result != api.FindingUnknown || !strings.Contains(f.What, want) || f.Do == "" {
			t.Errorf("%+v does not say %q", f, want)
		}
	}
}

func TestSlowCallIsNoClockSkew(t *testing.T) {
	asked := time.Now()
	for ahead, want := range map[time.Duration]bool{0: false, time.Minute: false, -time.Minute: true, 2 * time.Minute: true} {
		x := reached{asked: asked, took: time.Minute, reply: reachReply{Now: asked.Add(ahead)}}
		if _, far := x.clockSkew(); far != want {
			t.Errorf("clock read %v after the start of a call of a minute: far = %v", ahead, far)
		}
	}
}

func TestMDNSWithoutWitness(t *testing.T) {
	sees := reached{node: "n2", reply: reachReply{MDNS: true}}
	off := reached{node: "n3", reply: reachReply{NoMDNS: true}}
	silent := reached{node: "n4", err: context.DeadlineExceeded}
	for name, c := range map[string]struct {
		answers []reached
		want    string
	}{
		"one sees it":       {[]reached{sees, off}, api.FindingOK},
		"nobody looks":      {[]reached{off}, api.FindingUnknown},
		"one has no answer": {[]reached{sees, silent}, api.FindingUnknown},
		"one is blind":      {[]reached{{node: "n2"}, silent}, api.FindingWarning},
	} {
		if f := checkMDNS(c.answers); f.Result != c.want {
			t.Errorf("%s: %+v", name, f)
		}
	}
	for backend, want := range map[string]string{"": api.FindingUnknown, "avahi": api.FindingOK} {
		if f := unlessBlind(api.Finding{Result: api.FindingOK}, backend); f.Result != want {
			t.Errorf("other clusters with the backend %q: %+v", backend, f)
		}
	}
}

func TestControlPlaneNotChecked(t *testing.T) {
	for _, c := range []struct {
		found               string
		inspected, compared bool
		want                string
	}{
		{api.FindingOK, true, true, api.FindingOK},
		{api.FindingOK, false, true, api.FindingUnknown},
		{api.FindingOK, true, false, api.FindingUnknown},
		{api.FindingWrong, false, false, api.FindingWrong},
	} {
		findings := []api.Finding{{Check: ControlPlaneCheck, Result: c.found}}
		doubtControlPlane(findings, c.inspected, c.compared)
		if findings[0].Result != c.want {
			t.Errorf("%+v: %+v", c, findings[0])
		}
	}
}
