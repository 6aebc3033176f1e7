package health

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

func TestTemperature(t *testing.T) {
	for _, c := range []struct {
		name  string
		files fixture
		want  Value
	}{
		{"thermal zone only", fixture{
			"sys/class/thermal/thermal_zone0/type": "cpu-thermal\n", "sys/class/thermal/thermal_zone0/temp": "51000\n"}, Of(51)},
		{"processor before disk", fixture{
			"sys/class/hwmon/hwmon0/name": "nvme\n", "sys/class/hwmon/hwmon0/temp1_input": "70000\n",
			"sys/class/hwmon/hwmon1/name": "cpu_thermal\n", "sys/class/hwmon/hwmon1/temp1_input": "40000\n"}, Of(40)},
		{"hottest core", fixture{
			"sys/class/hwmon/hwmon0/name": "coretemp\n", "sys/class/hwmon/hwmon0/temp1_input": "30000\n",
			"sys/class/hwmon/hwmon0/temp2_input": "60000\n", "sys/class/hwmon/hwmon0/temp3_input": "50000\n"}, Of(60)},
		{"below zero", fixture{
			"sys/class/hwmon/hwmon0/name": "cpu_thermal\n", "sys/class/hwmon/hwmon0/temp1_input": "-7500\n"}, Of(-7.5)},
		{"broken beside good", fixture{
			"sys/class/hwmon/hwmon0/name": "cpu_thermal\n", "sys/class/hwmon/hwmon0/temp1_input": "error\n",
			"sys/class/hwmon/hwmon1/name": "other\n", "sys/class/hwmon/hwmon1/temp1_input": "44000\n"}, Of(44)},
		{"impossible", fixture{
			"sys/class/hwmon/hwmon0/name": "cpu_thermal\n", "sys/class/hwmon/hwmon0/temp1_input": "850000\n",
			"sys/class/hwmon/hwmon0/temp2_input": "0\n"}, Value{}},
	} {
		if r := boot(t, c.files).next(); r.Temperature != c.want {
			t.Errorf("%s: %+v, want %+v", c.name, r.Temperature, c.want)
		}
	}
}

// After a USB device was unplugged, hwmon1 is another device. For one round the value is
// unknown; it is never that of the other device.
func TestHwmonNumbersChange(t *testing.T) {
	f := boards(t)["pi4"]
	h := boot(t, f)
	if r := h.next(); r.Temperature != Of(54.53) || r.Power.UnderVoltage != No {
		t.Fatalf("%v %v", r.Temperature, r.Power)
	}
	h.remove("sys/class/hwmon")
	h.remove("sys/class/thermal")
	h.files(fixture{"sys/class/hwmon/hwmon0/name": "rpi_volt\n", "sys/class/hwmon/hwmon0/in0_lcrit_alarm": "1\n", "sys/class/hwmon/hwmon0/temp1_input": "1000\n",
		"sys/class/hwmon/hwmon1/name": "cpu_thermal\n", "sys/class/hwmon/hwmon1/temp1_input": "66000\n", "sys/class/hwmon/hwmon1/in0_lcrit_alarm": "0\n"}, "")
	if r := h.next(); r.Temperature.known || r.Power.UnderVoltage != Maybe {
		t.Errorf("a value of another device: %v %v", r.Temperature, r.Power)
	}
	if r := h.next(); r.Temperature != Of(66) || r.Power.UnderVoltage != Yes {
		t.Errorf("not found again: %v %v", r.Temperature, r.Power)
	}
}

// A short dip between two rounds is noticed by the reads between them, and reported once.
func TestVoltageDips(t *testing.T) {
	h := boot(t, boards(t)["pi4"])
	h.next()
	alarm := func(s string) { h.put("sys/class/hwmon/hwmon1/in0_lcrit_alarm", s+"\n"); h.pollVoltageAlarm() }
	for _, s := range []string{"1", "1", "0", "1", "0"} {
		alarm(s)
	}
	if r := h.next(); r.Power.UnderVoltage != Yes || r.Power.UnderVoltages != Of(2) {
		t.Errorf("%+v", r.Power)
	}
	if r := h.next(); r.Power.UnderVoltage != No || r.Power.UnderVoltages != Of(2) {
		t.Errorf("%+v", r.Power)
	}
	alarm("7")
	if r := h.next(); r.Power.UnderVoltage != Maybe {
		t.Errorf("a 7 is neither yes nor no: %+v", r.Power)
	}
}

func TestWhoTellsVoltage(t *testing.T) {
	for model, want := range map[string]bool{
		"Raspberry Pi Model B Plus Rev 1.2": true, "Raspberry Pi 2 Model B Rev 1.1": true, "Raspberry Pi 5 Model B Rev 1.0": true, "Raspberry Pi Model A Plus Rev 1.1": true,
		"Raspberry Pi Model B Rev 2": false, "Raspberry Pi Model A Rev 2": false, "Raspberry Pi Zero Rev 1.3": false, "Raspberry Pi Zero 2 W Rev 1.0": false, "": false, "NUC": false,
	} {
		if got := (Board{Model: model}).detectsUnderVoltage(); got != want {
			t.Errorf("%q: %v", model, got)
		}
	}
}

func TestThrottling(t *testing.T) {
	// The firmware of a Raspberry Pi does not tell the kernel that it slows the processor down.
	h := boot(t, boards(t)["pi3bplus"])
	h.put("sys/class/thermal/cooling_device0/type", "cpufreq-cpu0\n")
	for state, want := range map[string]Truth{"0": Maybe, "2": Yes} {
		h.put("sys/class/thermal/cooling_device0/cur_state", state+"\n")
		h.markStale()
		h.next()
		if p := h.next().Power; p.Throttled != want {
			t.Errorf("the kernel slows it down by %s: %+v", state, p)
		}
	}
	h = boot(t, boards(t)["x86"])
	h.next()
	h.put("sys/class/thermal/cooling_device0/cur_state", "3\n")
	if p := h.next().Power; p.Throttled != Yes || p.ThrottledBy != "kernel" {
		t.Errorf("%+v", p)
	}
	h.put("sys/class/thermal/cooling_device0/cur_state", "0\n")
	h.put("sys/devices/system/cpu/cpu0/thermal_throttle/package_throttle_count", "13\n")
	if p := h.next().Power; p.Throttled != Yes || p.ThrottledBy != "processor" {
		t.Errorf("%+v", p)
	}
	if p := h.next().Power; p.Throttled != No {
		t.Errorf("%+v", p)
	}
}

// The counters of a drive that no longer answers do not grow.
func TestStalledDrive(t *testing.T) {
	h := boot(t, boards(t)["pi4"])
	say := func(l string) Drive { h.put("proc/diskstats", l+"\n"); return h.next().Drives[0] }
	say("8 0 sda 10 0 100 10 20 0 200 400 0 5 9 0 0 0 0 7 70")
	if d := say("8 0 sda 10 0 100 10 24 0 200 1400 2 5 9 0 0 0 0 8 370"); d.WriteSeconds != Of(0.25) || d.FlushSeconds != Of(0.3) || d.InFlight != Of(2) {
		t.Errorf("%+v", d)
	}
	for i, want := range []Value{Of(10), Of(20), Of(30)} {
		if d := h.next().Drives[0]; d.WriteSeconds != want || d.FlushSeconds.known {
			t.Errorf("round %d: %+v", i, d)
		}
	}
	if d := say("8 0 sda 10 0 100 10 25 0 200 31400 1 5 9 0 0 0 0 8 370"); d.WriteSeconds != Of(30) {
		t.Errorf("%+v", d)
	}
	if d := say("8 0 sda 10 0 100 10 25 0 200 31400 0 5 9 0 0 0 0 8 370"); d.WriteSeconds.known {
		t.Errorf("nothing was written, nothing waits: %+v", d)
	}
	if d := say("8 0 sda 10 0 100 10 25 0 200 31400 1 5 9 0 0 0 0 8 370"); d.WriteSeconds.known {
		t.Errorf("what has only begun is not slow: %+v", d)
	}
	if d := say("8 0 sda 1 0 1 1 3 0 2 4 0 5 9"); d.WriteSeconds.known || d.FlushSeconds.known || d.Read != Of(512) {
		t.Errorf("counters went back: %+v", d)
	}
}

func TestMMC(t *testing.T) {
	f := boards(t)["bplus"].with(fixture{"sys/block/mmcblk0/device/type": "MMC\n", "sys/block/mmcblk0/device/life_time": "0x02 0x0b\n",
		"sys/block/mmcblk0/device/pre_eol_info": "0x02\n", "sys/block/mmcblk0boot0/size": "8192\n"})
	h := boot(t, f)
	r := h.next()
	if len(r.Drives) != 1 || r.Drives[0].WornPercent != Of(110) || r.Drives[0].Reserve != Of(2) || r.Drives[0].Kind != "MMC" {
		t.Errorf("%+v", r.Drives)
	}
	if got := holds(h.Conditions()); got != "CardWornOut" {
		t.Errorf("holds: %s", got)
	}
	for _, bad := range []string{"0x00 0x00\n", "0x1f 0xff", "", "nan", "-1 -2"} {
		if r := boot(t, f.with(fixture{"sys/block/mmcblk0/device/life_time": bad})).next(); r.Drives[0].WornPercent.known {
			t.Errorf("life %q: %+v", bad, r.Drives[0])
		}
	}
	for text, want := range map[string]Value{"0x12\n": Of(18), "": {}, "0x": {}, "-1": {}, "Not supported by driver\n": {}, "# Command Timeout Occurred:\t 3\n": {},
		"# Command Timeout Occurred:\t 3\n# Data CRC Errors Occurred:\t 2\n# Tuning Error Occurred:\t 9\n# Request Timedout:\t 5\n": Of(7)} {
		if got := parseErrorCount([]byte(text)); got != want {
			t.Errorf("%q: %v, want %v", text, got, want)
		}
	}
}

// A SCSI or USB drive answers with errors when a program asks for its SMART data, and an empty
// card reader does so to the kernel every two seconds. Only unanswered commands are errors.
func TestErrorsOfUSB(t *testing.T) {
	const dir = "sys/block/sda/device/"
	h := boot(t, boards(t)["pi4"].with(fixture{dir + "ioerr_cnt": "0x2\n", dir + "iotmo_cnt": "0x0\n"}))
	for i := range 10 {
		h.put(dir+"ioerr_cnt", fmt.Sprintf("%#x\n", 5*i))
		h.next()
	}
	if c := find(h.Conditions(), DiskErrors); c.Status != No {
		t.Errorf("%+v", c)
	}
	h.put(dir+"iotmo_cnt", "0x3\n")
	h.next()
	if c := find(h.Conditions(), DiskErrors); c.Status != Yes {
		t.Errorf("%+v", c)
	}
}

func TestSignal(t *testing.T) {
	for text, want := range map[string]Value{
		" 0000   55.  -55.  -256  0": Of(-55), " 0000 70 201. 0": Of(-55), " 0000 0 0 0": {}, " 0000 50. 60. 0": {}, " 0000 1 -300 0": {}, "": {}, " 0000 x y": {},
	} {
		if got := parseSignal([]byte(text)); got != want {
			t.Errorf("%q: %v, want %v", text, got, want)
		}
	}
}

func TestClock(t *testing.T) {
	mark := fixture{"run/systemd/timesync/synchronized": ""}
	for _, c := range []struct {
		name  string
		files fixture
		after time.Duration
		want  Truth
	}{
		{"timesyncd", mark.with(fixture{"adjtimex": "denied"}), 0, Yes},
		{"timesyncd lost its servers", mark.with(fixture{"adjtimex": "denied"}), 4 * time.Hour, No},
		{"timesyncd left, chrony came", mark.with(fixture{"adjtimex": "synchronized"}), 4 * time.Hour, Yes},
		{"timesyncd tries", fixture{"run/systemd/timesync/": "", "adjtimex": "unsynchronized"}, 0, No},
		{"chrony", fixture{"adjtimex": "synchronized"}, 0, Yes},
		{"chrony lost its servers", fixture{"adjtimex": "unsynchronized"}, 0, No},
		{"nobody tells", fixture{"adjtimex": "denied"}, 0, Maybe},
	} {
		h := boot(t, c.files)
		h.wall = h.wall.Add(c.after)
		if r := h.next(); r.Clock.Synchronized != c.want {
			t.Errorf("%s: %v", c.name, r.Clock.Synchronized)
		}
	}
	h := boot(t, nil)
	if r := h.next(); r.Clock.Step.known {
		t.Errorf("a step in the first round: %v", r.Clock.Step)
	}
	h.wall = h.wall.Add(-90 * time.Second)
	if r := h.next(); r.Clock.Step != Of(-90) {
		t.Errorf("%v", r.Clock.Step)
	}
	if r := h.next(); r.Clock.Step != Of(0) {
		t.Errorf("%v", r.Clock.Step)
	}
}

func TestBootCause(t *testing.T) {
	const power, loader = "proc/device-tree/chosen/power/", "proc/device-tree/chosen/bootloader/"
	for _, c := range []struct {
		files fixture
		want  string
	}{
		{nil, ""},
		{fixture{loader + "rsts": "<0x1000>"}, BootPowerOn},
		{fixture{loader + "rsts": "<0x20>", power + "power_reset": "<0x0>"}, BootRestart},
		{fixture{loader + "rsts": "<0x1020>"}, BootRestart},
		{fixture{loader + "rsts": "<0x1000>", power + "power_reset": "<0x2>"}, BootBrownout},
		{fixture{power + "reset_event": "<0x2>"}, BootBrownout},
		{fixture{power + "power_reset": "<0x4>"}, BootOverheat},
		{fixture{power + "power_reset": "<0x1>"}, BootOvervoltage},
		{fixture{power + "power_reset": "<0x10>"}, BootWatchdog},
		{fixture{power + "power_reset": "<0x8>"}, ""},
		{fixture{power + "power_reset": "no number"}, ""},
		{fixture{"sys/class/watchdog/watchdog0/bootstatus": "32\n"}, BootWatchdog},
		{fixture{"sys/class/watchdog/watchdog0/bootstatus": "0\n"}, ""},
		{fixture{"sys/fs/pstore/dmesg-ramoops-0": "Oops", loader + "rsts": "<0x20>"}, BootCrash},
		{fixture{"sys/fs/pstore/console-ramoops-0": "hello"}, ""},
	} {
		if r := boot(t, c.files).next(); r.Boot.Cause != c.want {
			t.Errorf("%v: %q, want %q", c.files, r.Boot.Cause, c.want)
		}
	}
}

// systemd-pstore has moved the messages of a crash away before the agent starts. Those of earlier
// crashes are still there.
func TestCrashMoved(t *testing.T) {
	const kept, link = "var/lib/systemd/pstore/", "run/systemd/units/invocation:systemd-pstore.service"
	for _, c := range []struct {
		name  string
		moved bool // pstore was not empty at this start
		old   []string
		now   []string
		want  string
	}{
		{"never", false, nil, nil, ""},
		{"long ago", false, []string{"dmesg-ramoops-0"}, nil, ""},
		{"long ago, and a console log now", true, []string{"dmesg-ramoops-0", "17000000/dmesg.txt"}, []string{"console-ramoops-0"}, ""},
		{"now", true, []string{"dmesg-ramoops-0"}, []string{"dmesg-ramoops-1"}, BootCrash},
		{"now, in parts", true, nil, []string{"17000000/dmesg.txt"}, BootCrash},
	} {
		h := boot(t, nil)
		for _, name := range c.old {
			h.put(kept+name, "Oops")
			top, _, _ := strings.Cut(name, "/")
			if err := os.Chtimes(filepath.Join(h.dir, kept, top), time.Time{}, time.Now().Add(-time.Hour)); err != nil {
				t.Fatal(err)
			}
		}
		if c.moved {
			h.put("run/systemd/units/", "")
			if err := os.Symlink("0123", filepath.Join(h.dir, link)); err != nil {
				t.Fatal(err)
			}
		}
		for _, name := range c.now {
			h.put(kept+name, "Oops")
		}
		if got := readBoot(openRoot(h.dir)).Cause; got != c.want {
			t.Errorf("%s: %q, want %q", c.name, got, c.want)
		}
	}
}

func TestRTC(t *testing.T) {
	const clock = "sys/class/rtc/rtc0/"
	for _, c := range []struct {
		files fixture
		want  Truth
	}{
		{nil, Maybe},
		{fixture{"sys/class/net/": ""}, No},
		{fixture{clock + "name": "rtc_cmos rtc_cmos\n"}, Yes},
		{fixture{clock + "since_epoch": "1795175000\n", clock + "battery_voltage": "3015000\n"}, Yes},
		{fixture{clock + "since_epoch": "1795175000\n", clock + "battery_voltage": "12000\n"}, No},
		{fixture{clock + "since_epoch": "37\n"}, No},
	} {
		if r := boot(t, c.files).next(); r.Clock.RTC != c.want {
			t.Errorf("%v: %v, want %v", c.files, r.Clock.RTC, c.want)
		}
	}
}

func TestMemoryCgroup(t *testing.T) {
	const old = "#subsys_name\thierarchy\tnum_cgroups\tenabled\ncpu\t0\t1\t1\n"
	for _, c := range []struct {
		files fixture
		want  Truth
	}{
		{nil, Maybe},
		{fixture{"sys/fs/cgroup/cgroup.controllers": "cpuset cpu io memory pids\n"}, Yes},
		{fixture{"sys/fs/cgroup/cgroup.controllers": "cpuset cpu io pids\n", "proc/cgroups": old + "memory\t0\t5\t1\n"}, No},
		{fixture{"proc/cgroups": old + "memory\t0\t5\t1\n"}, Yes},
		{fixture{"proc/cgroups": old + "memory\t0\t5\t0\n"}, No},
		{fixture{"proc/cgroups": old + "memory\n"}, Maybe},
	} {
		if r := boot(t, c.files).next(); r.MemoryCgroup != c.want {
			t.Errorf("%v: %v, want %v", c.files, r.MemoryCgroup, c.want)
		}
	}
}

// Read-only file systems, on purpose or not.
func TestReadOnlyDisks(t *testing.T) {
	f := boards(t)["x86"]
	const ro = "/ 30000000000 20000000000 1900000 1800000 ro\n/var/lib/relevo 90000000000 80000000000 44000000 43000000 rw"
	for _, c := range []struct {
		name  string
		files fixture
		want  string
	}{
		{"in order", nil, ""},
		{"went read-only", fixture{"statfs": ro}, "ReadOnlyRoot"},
		{"meant so", fixture{"statfs": ro, "etc/fstab": "UUID=1 / ext4 defaults,ro 0 1\n"}, ""},
		{"an image", fixture{"statfs": strings.Replace(ro, "20000000000", "0", 1), "proc/self/mountinfo": "24 1 8:1 / / ro - squashfs /dev/sda1 ro\n40 24 8:3 / /var/lib rw - xfs /dev/sda3 rw\n"}, ""},
		{"ext4 since 6.12", fixture{"proc/fs/ext4/sda1/options": "rw\nerrors=remount-ro\nemergency_ro\n"}, "ReadOnlyRoot"},
		{"state is gone", fixture{"statfs": strings.Replace(ro, "43000000 rw", "43000000 ro", 1), "etc/fstab": "a / ext4 ro 0 0\nb /var/lib xfs ro 0 0\n"}, "ReadOnlyRoot"},
	} {
		h := boot(t, f.with(c.files))
		h.next()
		if got := holds(h.Conditions()); got != c.want {
			t.Errorf("%s: holds %q, want %q: %+v", c.name, got, c.want, h.Latest().Disks)
		}
	}
}

// TestRefusedWrites: ext4 may have stopped writing after an error without showing it. Only a try finds that
// out, and it wears the card: there is one after each new error, and others only while it is refused.
func TestRefusedWrites(t *testing.T) {
	h := boot(t, boards(t)["zerow"])
	errorsCounted := func(n string) { h.files(fixture{"sys/fs/ext4/mmcblk0p2/errors_count": n + "\n"}, "") }
	round := func(name string, after time.Duration, want Truth, tries int) {
		t.Helper()
		h.mono += after
		r := h.next()
		if got := r.Disks[0].ReadOnly; got != want || len(h.tried) != tries {
			t.Errorf("%s: read-only: %v, want %v; tried %v, want %d", name, got, want, h.tried, tries)
		}
	}
	errorsCounted("0")
	round("no errors", 0, No, 0)
	errorsCounted("1")
	round("an error, and it goes on", 0, No, 1)
	round("the same error", time.Hour, No, 1)
	errorsCounted("2")
	h.refuses = fmt.Errorf("open: %w", unix.EROFS)
	round("an error that stops it", 0, Yes, 2)
	round("soon after", time.Second, Yes, 2)
	round("a minute later", time.Minute, Yes, 3)
	h.refuses = nil
	round("a person has repaired it", time.Minute, No, 4)
	round("and it stays so", time.Hour, No, 4)
	if h.tried[0] != "/var/lib/relevo" {
		t.Error(h.tried)
	}
}

// Other directories that must be writable are measured like the agent's state. A problem of a
// disk without such a directory is a matter for people only.
func TestOtherDisks(t *testing.T) {
	const mounts = "24 1 179:2 / / rw - ext4 /dev/mmcblk0p2 rw\n30 24 8:1 / /mnt/ssd rw - ext4 /dev/sda1 rw\n31 24 8:17 / /mnt/photos rw - ext4 /dev/sdb1 rw\n"
	f := fixture{"proc/self/mountinfo": mounts, "statfs": "/ 32e9 20e9 1e6 9e5 rw\n/var/lib/relevo 32e9 20e9 1e6 9e5 rw\n/mnt/ssd 90e9 80e9 1e6 9e5 rw", "proc/diskstats": ""}
	for device, part := range map[string]string{"mmcblk0": "mmcblk0p2", "sda": "sda1", "sdb": "sdb1"} {
		f["sys/block/"+device+"/"+part+"/"] = ""
		f["sys/class/block/"+part+"/"] = ""
		f["sys/fs/ext4/"+part+"/errors_count"] = "0\n"
	}
	f["sys/block/sda/device/iotmo_cnt"], f["sys/block/sdb/device/iotmo_cnt"] = "0x0\n", "0x0\n"
	for _, c := range []struct {
		name  string
		after fixture
		want  string
	}{
		{"in order", nil, ""},
		{"the datastore's is read-only", fixture{"statfs": strings.Replace(f["statfs"], "/mnt/ssd 90e9 80e9 1e6 9e5 rw", "/mnt/ssd 90e9 80e9 1e6 9e5 ro", 1)}, "ReadOnlyRoot"},
		{"the datastore's is full", fixture{"statfs": strings.Replace(f["statfs"], "80e9", "1e9", 1)}, "DiskFull"},
		{"the datastore's fails", fixture{"sys/fs/ext4/sda1/errors_count": "2\n", "sys/block/sda/device/iotmo_cnt": "0x9\n"}, "FilesystemErrorsGrowing DiskErrors FilesystemErrors"},
		{"that of the photos fails", fixture{"sys/fs/ext4/sdb1/errors_count": "2\n", "sys/block/sdb/device/iotmo_cnt": "0x9\n"}, "FilesystemErrors"},
	} {
		h := boot(t, f)
		h.cfg.ExtraDirs = []string{"/mnt/ssd/k3s/server/db"}
		h.next()
		h.files(c.after, "")
		if r := h.next(); len(r.Disks) != 2 {
			t.Errorf("%s: %+v", c.name, r.Disks)
		}
		if got := holds(h.Conditions()); got != c.want {
			t.Errorf("%s: holds %q, want %q", c.name, got, c.want)
		}
	}
}

// A Kubernetes node has dozens of links without hardware. A container has no others.
func TestWhichLinks(t *testing.T) {
	names := func(r Report) string {
		var s []string
		for _, l := range r.Links {
			s = append(s, l.Name)
		}
		return strings.Join(s, " ")
	}
	for board, want := range map[string]string{"pi4": "eth0 wlan0", "container": "host0", "bplus": "eth0"} {
		if got := names(boot(t, boards(t)[board]).next()); got != want {
			t.Errorf("%s: %q, want %q", board, got, want)
		}
	}
	// /sys shows another network than that of the process.
	h := boot(t, boards(t)["container"])
	h.remove("sys/class/net/host0")
	h.put("sys/class/net/eth7/device/", "")
	h.put("sys/class/net/eth7/operstate", "up")
	h.next()
	r := h.next()
	if names(r) != "host0" || r.Links[0].Up != Maybe || !r.Links[0].Packets.known || h.inventory.stale {
		t.Errorf("%+v", r.Links)
	}
	h.put("proc/net/dev", " ../../..: 1 2 3 4 5 6 7 8 9 10 11 12\n a/b: 1\n: 1\n aVeryLongNameIndeed: 1\n")
	h.markStale()
	if r := h.next(); r.Links != nil {
		t.Errorf("%+v", r.Links)
	}
}

func TestUnits(t *testing.T) {
	h := boot(t, boards(t)["pi4"])
	h.units = []string{"z.service", "a.service\x1b[31m", "b.service", "c.service"}
	if r := h.next(); strings.Join(r.Units.Failed, " ") != "a.service?[31m b.service c.service z.service" {
		t.Errorf("%q", r.Units.Failed)
	}
	c := find(h.Conditions(), UnitFailed)
	if c.Status != Yes || !strings.HasSuffix(c.Message, "a.service?[31m, b.service, c.service and 1 more") {
		t.Errorf("%+v", c)
	}
	unknown := func(u Unknown) bool { return u.What == "units" }
	h.unitsErr = errNoSync
	if r := h.next(); r.Units.Known || !slices.ContainsFunc(r.Unknown, unknown) {
		t.Errorf("%+v", r.Units)
	}
	h.Monitor.cfg.Units = nil
	if r := h.next(); r.Units.Known || slices.ContainsFunc(r.Unknown, unknown) {
		t.Errorf("%+v", r.Unknown)
	}
}

func find(cs []Condition, t Type) Condition {
	for _, c := range cs {
		if c.Type == t {
			return c
		}
	}
	return Condition{}
}
