package health

import (
	"context"
	"strings"
)

// coolingFiles locates a cooling device: a fan, or a limit on the processor's frequency.
type coolingFiles struct {
	name      string
	device    sysfsDevice // identified by its type
	statePath string
	max       Value // the highest state
}

// maxCooling limits the report of a PC with a device for each core.
const maxCooling = 8

// findCooling adds the cooling devices to the inventory.
func (m *Monitor) findCooling() {
	const class = "/sys/class/thermal/"
	for _, dir := range m.files.list(class) {
		if !strings.HasPrefix(dir, "cooling_device") || len(m.inventory.cooling) == maxCooling {
			continue
		}
		cooling := coolingFiles{
			name:      dir,
			statePath: class + dir + "/cur_state",
			max:       m.files.readValue(class + dir + "/max_state"),
			device:    m.identifyDevice(class + dir + "/type"),
		}
		if cooling.device.name != "" {
			m.inventory.cooling = append(m.inventory.cooling, cooling)
		}
	}
}

func (m *Monitor) collectCooling(_ context.Context, r *Report) error {
	for _, c := range m.inventory.cooling {
		if !m.verifyDevice(c.device) {
			continue
		}
		state := m.files.readValue(c.statePath)
		if state.number < 0 {
			state = Value{} // a device that is permanently off reports -1
		}
		r.Cooling = append(r.Cooling, Cooling{Name: c.name, Type: c.device.name, State: state, Max: c.max})
	}
	return nil
}
