package health

import "time"

// inventory lists the devices of the host with their paths, so that a round only has to read.
// Listing directories is expensive on a small board.
type inventory struct {
	taken             bool
	stale             bool // a device has disappeared or was replaced
	at                time.Duration
	mounts            []mount
	ext4              []ext4Files
	drives            []drive
	zram              []string    // the paths of mm_stat
	sensors           []sensor    // best first
	voltage           sysfsDevice // namePath "" = none
	cooling           []coolingFiles
	fans              []fanFiles
	driveSensors      []driveSensor
	policies          []frequencyPolicy
	throttleCountPath string // the path of the processor's own throttling counter; "" = none
	links             []link
}

// inventoryInterval limits how long a new disk or link may stay unnoticed.
const inventoryInterval = time.Minute

// refreshInventory lists the host's devices again, if the inventory is missing, stale or older than inventoryInterval.
func (m *Monitor) refreshInventory(now time.Duration) {
	if m.inventory.taken && !m.inventory.stale && now-m.inventory.at < inventoryInterval {
		return
	}
	m.inventory = inventory{taken: true, at: now}
	m.findDrives()
	m.findMounts()
	m.findExt4()
	m.findZram()
	m.findSensors()
	m.findCooling()
	m.findFrequencyPolicies()
	m.findLinks()
}

// markStale renews the inventory in the next round.
func (m *Monitor) markStale() { m.inventory.stale = true }
