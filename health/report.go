package health

import "time"

// Report holds the measurements of one round. In JSON an unknown value is null.
type Report struct {
	// At is the wall clock when the round began, for people.
	At    time.Time `json:"at"`
	Board Board     `json:"board"`
	Boot  Boot      `json:"boot"`
	// Uptime of the kernel in seconds, suspend counted. Source: /proc/uptime.
	Uptime Value `json:"uptime_seconds"`

	// CPUPercent is the busy share of all cores since the previous round, 0 to 100. Waiting for
	// I/O counts as idle; IOWaitPercent is the share of that. Source: /proc/stat.
	CPUPercent    Value `json:"cpu_percent"`
	IOWaitPercent Value `json:"iowait_percent"`
	// CPUs is the number of cores that the kernel uses. Source: /proc/stat.
	CPUs Value `json:"cpus"`
	// CPUHertz is the frequency that the kernel requests for the fastest core, and CPUMaxHertz
	// the highest one of the hardware. Source: cpufreq.
	CPUHertz    Value `json:"cpu_hertz"`
	CPUMaxHertz Value `json:"cpu_max_hertz"`
	// Load is the mean number of runnable or stuck tasks over 1, 5 and 15
	// minutes. Source: /proc/loadavg.
	Load1  Value `json:"load1"`
	Load5  Value `json:"load5"`
	Load15 Value `json:"load15"`
	// Pressure shows how long tasks had to wait. Source: /proc/pressure.
	Pressure Pressures `json:"pressure"`

	// Memory and swap are in bytes. MemoryAvailable is the kernel's estimate of the memory that
	// could be used without swapping. Without a swap device both swap values are 0.
	MemoryTotal     Value `json:"memory_total_bytes"`
	MemoryAvailable Value `json:"memory_available_bytes"`
	SwapTotal       Value `json:"swap_total_bytes"`
	SwapUsed        Value `json:"swap_used_bytes"`
	// SwapIn and SwapOut since the start of the kernel. Source: /proc/vmstat.
	SwapIn  Value `json:"swap_in_bytes_total"`
	SwapOut Value `json:"swap_out_bytes_total"`
	// OOMKills of the kernel since its start. Source: /proc/vmstat.
	OOMKills Value `json:"oom_kills_total"`
	// HostOOMKills counts those since the agent's start for which the host itself was short of memory. The others
	// hit the limit of their control group.
	HostOOMKills Value `json:"host_oom_kills_total"`
	// ZramData is the size of the data in all compressed swap devices, and ZramMemory the
	// memory that they use. Unknown without such a device. Source: mm_stat of zram.
	ZramData   Value `json:"zram_data_bytes"`
	ZramMemory Value `json:"zram_memory_bytes"`
	// MemoryCgroup is true if control groups can limit memory. kubelet needs that, and a
	// Raspberry Pi has it only with cgroup_enable=memory on the kernel's command line.
	MemoryCgroup Truth `json:"memory_cgroup"`

	// Disks lists the file system of /, and those of the other directories that this host must
	// be able to write.
	Disks []Disk `json:"disks,omitempty"`
	// Ext4 lists the mounted ext4 file systems, with their own counters.
	Ext4 []Ext4 `json:"ext4,omitempty"`
	// Drives lists the whole block devices, without memory and loop devices.
	Drives []Drive `json:"drives,omitempty"`
	// Writes holds the durable writes of the agent.
	Writes Writes `json:"writes"`

	// Temperature of the processor in degrees Celsius. Source: hwmon, else the
	// thermal zones.
	Temperature Value `json:"temperature_celsius"`
	// Cooling devices: fans, and the kernel's own limits on frequency.
	Cooling []Cooling `json:"cooling,omitempty"`
	Fans    []Fan     `json:"fans,omitempty"`
	// DriveTemperatures may be a minute old, unless a drive is near its limit.
	DriveTemperatures []DriveTemperature `json:"drive_temperatures,omitempty"`
	Power             Power              `json:"power"`

	// Links lists the network interfaces that have hardware.
	Links []Link `json:"links,omitempty"`
	// Traffic is what all Links received and sent per second since the previous round.
	Traffic Value      `json:"network_bytes_per_second"`
	Clock   ClockState `json:"clock"`
	Units   Units      `json:"units"`
	Agent   Self       `json:"agent"`

	// Unknown lists the collectors that could not measure, and why.
	Unknown []Unknown `json:"unknown,omitempty"`
}

// Unknown is a value that could not be measured.
type Unknown struct {
	What string `json:"what"`
	Why  string `json:"why"`
}

// Board describes the hardware of the host; "" = unknown. Source: the device tree of ARM
// boards, or the DMI tables of others.
type Board struct {
	Model    string `json:"model,omitempty"`    // "Raspberry Pi 4 Model B Rev 1.2"
	Serial   string `json:"serial,omitempty"`   // of the processor; only on a Raspberry Pi
	Revision string `json:"revision,omitempty"` // revision code in hexadecimal, "c03112"
	// Container is the kind of container that this is ("docker", "systemd-nspawn"); "" = none
	// was detected.
	Container string `json:"container,omitempty"`
}

// The known causes of a boot.
const (
	BootPowerOn     = "power-on"         // the power was switched on
	BootRestart     = "restart"          // by a reboot or by the watchdog: a Pi cannot tell them apart
	BootWatchdog    = "watchdog"         // by the hardware watchdog, because the host hung
	BootBrownout    = "brownout"         // by the power chip, because the voltage fell
	BootOverheat    = "over-temperature" // by the power chip, because of heat
	BootOvervoltage = "over-voltage"
	BootCrash       = "crash" // the kernel left a dump
)

// Boot describes why the kernel was started.
type Boot struct {
	Cause string `json:"cause,omitempty"` // "" = unknown
}

// Pressures holds the pressure stall information of the kernel.
type Pressures struct {
	CPU    Pressure `json:"cpu"`
	Memory Pressure `json:"memory"`
	IO     Pressure `json:"io"`
}

// Pressure is the share of the time, 0 to 100, in which some or all tasks waited.
type Pressure struct {
	Some10  Value `json:"some10_percent"` // mean over 10 s
	Some60  Value `json:"some60_percent"` // over 60 s
	Full60  Value `json:"full60_percent"` // all tasks at once, over 60 s
	SomeAll Value `json:"some_seconds_total"`
	FullAll Value `json:"full_seconds_total"`
}

// Disk is one mounted file system.
type Disk struct {
	Path   string `json:"path"`             // the path at which it was measured
	Device string `json:"device,omitempty"` // "mmcblk0p2"; "" = none, or unknown
	Drive  string `json:"drive,omitempty"`  // the name of the Drive that it lies on; "" = unknown
	// Total and Free are in bytes. Free is what a program without privileges may still use.
	// Inodes is the number of possible files. Source: statfs.
	Total      Value `json:"total_bytes"`
	Free       Value `json:"free_bytes"`
	Inodes     Value `json:"inodes"` // unknown if the file system does not count them
	InodesFree Value `json:"inodes_free"`
	// ReadOnly is true if writes are refused, as after errors on an SD card.
	ReadOnly Truth `json:"read_only"`
	// Meant is true if it was mounted read-only on purpose. Source: /etc/fstab, and the kind of
	// file system.
	Meant Truth `json:"read_only_meant"`
	State bool  `json:"state,omitempty"` // it holds files that this host must be able to write
}

// Ext4 holds the counters in the superblock of an ext4 file system, which survive a restart.
type Ext4 struct {
	Device string `json:"device"` // "mmcblk0p2"
	// Errors since e2fsck last reset the counter. Source: errors_count.
	Errors    Value     `json:"errors_total"`
	LastError time.Time `json:"last_error,omitzero"` // by the wall clock at that time
	// Written since the file system was created. Source: lifetime_write_kbytes.
	Written Value `json:"written_bytes_total"`
}

// Drive is a whole block device.
type Drive struct {
	Name string `json:"name"`           // "mmcblk0"
	Kind string `json:"kind,omitempty"` // SD or MMC; "" = other
	// Since the start of the kernel. Source: /proc/diskstats.
	Read    Value `json:"read_bytes_total"`
	Written Value `json:"written_bytes_total"`
	Busy    Value `json:"busy_seconds_total"`
	// WriteSeconds and FlushSeconds are the mean time of a write and of a flush since the
	// previous round, including the queue; unknown if there was none. If the drive does not
	// answer at all: how long that has lasted.
	WriteSeconds Value `json:"write_seconds"`
	FlushSeconds Value `json:"flush_seconds"`
	InFlight     Value `json:"in_flight"`
	// Errors of commands and transfers since the device was found. Source: err_stats of mmc
	// (kernel 6.0, debugfs), or iotmo_cnt of SCSI and USB (6.2), which counts unanswered
	// commands.
	Errors Value `json:"errors_total"`
	// WornPercent is the used part of the guaranteed life, in steps of 10 (110 = more than
	// all). Reserve is the state of the spare blocks: 1 normal, 2 80 % used, 3 90 % used. Only
	// eMMC reports them. Source: life_time, pre_eol_info.
	WornPercent Value `json:"worn_percent"`
	Reserve     Value `json:"reserve_state"`
	State       bool  `json:"state,omitempty"` // it holds files that this host must be able to write
}

// Writes holds the durable writes of the agent.
type Writes struct {
	// Slowest is the slowest write since the previous round, including one that has not
	// finished. Unknown if there was none.
	Slowest Value `json:"slowest_seconds"`
	Count   Value `json:"count_total"`
	Failed  Value `json:"failed_total"`
}

// Cooling is a cooling device. Source: /sys/class/thermal.
type Cooling struct {
	Name  string `json:"name"` // "cooling_device0"
	Type  string `json:"type"` // pwm-fan, cpufreq-cpu0, Processor
	State Value  `json:"state"`
	Max   Value  `json:"max"`
}

// Fan is a fan that tells its speed, such as that of a Pi 5. Source: hwmon.
type Fan struct {
	Name string `json:"name"` // "hwmon2"
	RPM  Value  `json:"rpm"`
	// DrivePercent is the speed that the kernel asks for, 0 to 100.
	DrivePercent Value `json:"drive_percent"`
}

// DriveTemperature is the temperature of an NVMe, and the limit that the drive itself states. Source: hwmon.
type DriveTemperature struct {
	Name     string `json:"name"` // "nvme0n1"
	Celsius  Value  `json:"celsius"`
	Critical Value  `json:"critical_celsius"`
}

// Power holds the state of the power supply and its effects.
type Power struct {
	// UnderVoltage is true if the voltage is below 4.63 V (±5 %), or was since the previous
	// round. Unknown on boards without the circuit: the Zero family, the first A and B, other
	// makes.
	UnderVoltage Truth `json:"under_voltage"`
	// UnderVoltages counts how often that began since the agent started.
	UnderVoltages Value `json:"under_voltages_total"`
	// Throttled is true if the processor runs slower than requested, to stay cool. It is never
	// false on a Raspberry Pi, whose firmware also does that without reporting it.
	Throttled   Truth  `json:"throttled"`
	ThrottledBy string `json:"throttled_by,omitempty"` // kernel, processor
	// SupplyAmperes is the current that the supply offers; only a Pi 5 asks it.
	SupplyAmperes Value `json:"supply_amperes"`
}

// Link is a network interface. The counters begin when the interface was created.
type Link struct {
	Name string `json:"name"`
	Up   Truth  `json:"up"` // Source: operstate
	// Speed is the negotiated speed in bits per second; unknown for Wi-Fi.
	Speed          Value `json:"speed_bits_per_second"`
	CarrierChanges Value `json:"carrier_changes_total"`
	Received       Value `json:"received_bytes_total"`
	Sent           Value `json:"sent_bytes_total"`
	Packets        Value `json:"packets_total"` // sent and received
	Errors         Value `json:"errors_total"`  // sent and received
	Drops          Value `json:"drops_total"`   // sent and received
	// Signal is the level of the access point in dBm. Source: /proc/net/wireless.
	Signal Value `json:"signal_dbm"`
}

// ClockState is the state of the wall clock.
type ClockState struct {
	// Synchronized with a time server. Source: the file of systemd-timesyncd, or what other
	// programs reported to the kernel.
	Synchronized Truth `json:"synchronized"`
	// RTC is true if there is a clock which runs without power. Of the Raspberry Pis only the 5
	// has one, and only with a battery.
	RTC Truth `json:"rtc"`
	// Step is the change of the clock since the previous round in seconds; forward is positive.
	Step Value `json:"step_seconds"`
}

// Units lists the failed systemd units.
type Units struct {
	Known  bool     `json:"known"`
	Failed []string `json:"failed,omitempty"`
}

// Self describes the agent's own process.
type Self struct {
	Memory     Value `json:"memory_bytes"` // in RAM
	Goroutines Value `json:"goroutines"`
	Files      Value `json:"open_files"`
	FilesMax   Value `json:"open_files_max"`
}
