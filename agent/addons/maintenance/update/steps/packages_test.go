package steps

import (
	"os"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/addons/maintenance/jobs/step"
	"relevo.dev/relevo/agent/addons/maintenance/update/plan"
)

const (
	goodSource = "Hit:1 http://os.invalid/debian bookworm InRelease\n"
	noNetwork  = "Get:1 file:/etc/apt/mirrors/os.list Mirrorlist [30 B]\nErr:2 http://vendor.invalid stable InRelease\n  Temporary failure\nE: Failed to fetch http://vendor.invalid/InRelease\n"
	doorFails  = "dpkg: error processing package door:arm64 (--configure):\n exit status 7\nErrors were encountered while processing:\n door:arm64\nE: Sub-process\n"
)

func TestBrokenSource(t *testing.T) {
	for reason, out := range map[string]string{
		"Temporary failure": noNetwork,
		"404":               "Err:2 http://vendor.invalid stable Release\n  404  Not Found\nE: The repository no longer has a Release file.\n",
		"EXPKEYSIG":         "Get:2 http://vendor.invalid stable InRelease [1 kB]\nErr:2 http://vendor.invalid stable InRelease\n  EXPKEYSIG 1\nE: not signed\n",
		"changed its":       "E: Repository 'http://vendor.invalid stable InRelease' changed its 'Origin' value\n",
	} {
		test(t, reason, func(h *fakeHost) {
			h.output["update"] = goodSource + out
			h.Step(plan.Fetch, inUpdate, done, "vendor.invalid", reason)
			h.Step(plan.Install, inUpdate, done)
			h.Step(plan.Check, inUpdate, done)
			if !h.Did("installed") || !strings.Contains(h.marker().Skipped.Sources, reason) {
				h.Errorf("installed: %v, marker: %+v", h.Did("installed"), h.marker())
			}
			h.output["update"] = goodSource
			h.Step(plan.Fetch, inUpdate, done)
			wantEntries(h.T, h.Config.DataDir)
		})
	}
	test(t, "its lists offer an upgrade", func(h *fakeHost) {
		h.Write("/etc/apt/preferences", "# the operator's\n")
		h.output["--download-only"] = "E: Failed to fetch http://vendor.invalid/tool_2%2bb1_all.deb  404\n"
		h.output["--print-uris"] = "'http://vendor.invalid/tool_2%2bb1_all.deb' tool_1%3a2+b1_all.deb 5 x\n'file:/usb/door_2_all.deb' door_2_all.deb 5 x\n"
		pins := ""
		h.OnCommand = func(line string) (string, error) {
			_, rest, pinned := strings.Cut(line, "Dir::Etc::Preferences=")
			if pinned {
				delete(h.output, "--download-only")
				h.onInstall = func() { pins = step.ReadText(rest) }
			}
			return h.command(line)
		}
		h.Step(plan.Fetch, inUpdate, done, "kept back: tool")
		h.Step(plan.Install, inUpdate, done)
		if pins != "Package: tool:any\nPin: version 1:2+b1\nPin-Priority: -1\n\n# the operator's\n" {
			h.Errorf("it installed with the preferences %q", pins)
		}
		wantEntries(h.T, h.Config.DataDir, "update.json")
	})
}

func TestHostThatCannotDownload(t *testing.T) {
	isSkipped := func(h *fakeHost, args plan.Args, reason string) {
		h.Step(plan.Fetch, args, done, "no packages were installed", reason)
		h.Step(plan.Install, args, done)
		if h.Did("installed") {
			h.Error("it installed")
		}
	}
	test(t, "no network", func(h *fakeHost) {
		h.output["update"] = noNetwork
		h.Step(plan.Fetch, inUpdate, failed, "internet")
		isSkipped(h, plan.Args{WindowEnd: time.Now().Add(time.Hour)}, "internet")
	})
	test(t, "malformed sources", func(h *fakeHost) {
		h.output["update"] = "E: Malformed entry 1"
		isSkipped(h, inUpdate, "Malformed")
	})
	test(t, "after an unfinished turn", func(h *fakeHost) {
		h.Step(plan.Install, inUpdate, done)
		h.output["--download-only"] = "E: Unmet dependencies"
		h.Step(plan.Fetch, inUpdate, failed, "Unmet")
	})
}

func TestFailingPackage(t *testing.T) {
	const broken = "door half-configured optional\n"
	test(t, "old", func(h *fakeHost) {
		h.output["--show"], h.output["upgrade"] = broken, doorFails
		h.Step(plan.Install, inUpdate, done, "as before the update, the package door has failed")
		h.onInstall = func() { h.output["--show"] += "lamp unpacked optional" }
		h.Step(plan.Install, inUpdate, failed)
	})
	test(t, "new", func(h *fakeHost) {
		h.output["upgrade"] = doorFails
		h.onInstall = func() { h.output["--show"] = broken }
		h.Step(plan.Install, inUpdate, failed, "the package door has failed: exit status 7")
		h.Step(plan.Install, inUpdate, failed)
		h.Step(plan.Reboot, forced, failed, "door is half-configured")
	})
}

func TestFullDisk(t *testing.T) {
	for mount, free := range map[string]int64{"/boot": 25e6, "/boot/firmware": 0, "/usr": 120e6, "/var": 1e6} {
		test(t, "before: "+mount, func(h *fakeHost) {
			for _, path := range []string{"/boot/initrd.img-1", "/boot/firmware/a", "/usr/a", "/var/lib/dpkg/a"} {
				h.Write(path, "")
			}
			h.Must(os.Truncate(h.Root+"/boot/initrd.img-1", 30e6))
			h.Free[mount] = free
			if mount != "/var" {
				h.Step(plan.Fetch, inUpdate, done) // a small package fits
			}
			h.output["--simulate"] = "Inst linux-image-2 (2 x)\nInst linux-image-arm64 [1] (2 x)\n"
			h.output["--print-uris"] = "After this operation, 99.5 MB of additional disk space will be used.\n"
			h.Step(plan.Fetch, inUpdate, failed, "not enough disk space: "+mount+" has", "autoremove")
			h.Free[mount] += unpackMargin
			h.Step(plan.Fetch, inUpdate, done)
		})
		test(t, "during: "+mount, func(h *fakeHost) {
			h.Free[mount] = 0
			h.output["upgrade"] = "gzip: stdout: No space left on device\nE: mkinitramfs failure\n" + doorFails
			h.Step(plan.Install, inUpdate, failed, "the package door has failed", mount+" is full")
		})
	}
}

func TestClosedWindow(t *testing.T) {
	test(t, "begins no turn", func(h *fakeHost) {
		h.Step(plan.Install, plan.Args{WindowEnd: time.Now().Add(-time.Second)}, done, "next window")
		if h.Did("installed") {
			h.Error("it installed")
		}
	})
}
