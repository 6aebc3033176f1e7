package doctor

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"
	"unsafe"

	"golang.org/x/sys/unix"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/health"
)

// vcio leads to the firmware of a Raspberry Pi. The agent has no access to it: who has may also
// have the firmware run code.
const vcio = "/dev/vcio"

// checkFirmware asks the firmware whether it has slowed the processor down. The kernel does not
// know. Other boards have no such firmware.
func checkFirmware() []api.Finding {
	f, err := os.Open(vcio)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return []api.Finding{needsRoot("power and heat", err)}
	}
	defer f.Close()
	const getThrottled = 0x00030046
	const success = 0x80000000
	// Size and status; the question, the size of its value, the length of the answer, the value;
	// the end. A value other than 0 would make the firmware forget.
	message := [7]uint32{7 * 4, 0, getThrottled, 4, 0, 0, 0}
	// _IOWR(100, 0, char *): linux/drivers/char/broadcom/vcio.c
	request := uintptr(3<<30 | unsafe.Sizeof(uintptr(0))<<16 | 100<<8)
	if _, _, e := unix.Syscall(unix.SYS_IOCTL, f.Fd(), request, uintptr(unsafe.Pointer(&message))); e != 0 || message[1] != success {
		return []api.Finding{{Check: "power and heat", Result: api.FindingUnknown, What: fmt.Sprintf("the firmware does not answer: %v, status %#x", e, message[1]), Do: "`vcgencmd get_throttled` asks it, too"}}
	}
	return []api.Finding{judgeFirmware(message[5])}
}

// judgeFirmware reads get_throttled: bits 0 to 3 say what is now, bits 16 to 19 what was since the
// start.
func judgeFirmware(bits uint32) api.Finding {
	f := api.Finding{Check: "power and heat", Result: api.FindingOK, What: "the firmware has not slowed the processor down since the start"}
	states := func(bits uint32) string {
		var out []string
		for i, text := range []string{"the voltage is too low", "the clock rate is capped", "the processor is slowed down", "the host is near its highest temperature"} {
			if bits&(1<<i) != 0 {
				out = append(out, text)
			}
		}
		return strings.Join(out, ", ")
	}
	if now := states(bits); now != "" {
		f.Result = api.FindingWarning
		f.What = "the firmware says: " + now
		f.Do = health.Advice(health.Throttled)
	} else if since := states(bits >> 16); since != "" {
		f.Result = api.FindingWarning
		f.What = "the firmware says, for some time since the start: " + since
		f.Do = health.Advice(health.Throttled)
	}
	return f
}
