package host

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"

	"relevo.dev/relevo/agent/api"
)

// MachineID returns a number, never 0, that distinguishes this machine from one that runs a copy of its SD card. The
// number is a hash of the hardware's IDs: the serial number of a Raspberry Pi (device tree), the UUID of a PC (DMI,
// which only root can read), and mac. A host whose network interface is replaced counts as another machine, so it
// cannot continue the lease that it held before. root is "/" except in tests.
func MachineID(root string, mac net.HardwareAddr) (uint64, error) {
	hash := sha256.New()
	found := 0
	for _, id := range []struct{ what, text string }{
		{"serial", readShortFile(filepath.Join(root, "proc/device-tree/serial-number"))},
		{"uuid", readShortFile(filepath.Join(root, "sys/class/dmi/id/product_uuid"))},
		{"mac", mac.String()}, // not read from /sys, which may show another network namespace
	} {
		if strings.Trim(id.text, "0-: ") == "" {
			continue // missing, or the manufacturer left it empty
		}
		found++
		fmt.Fprintf(hash, "%s=%s\n", id.what, id.text)
	}
	if found == 0 {
		return 0, errors.New("this machine cannot be told from a copy of its disk: it has no serial number, no UUID and no network address; check `interface` " + api.InConfig)
	}
	return binary.LittleEndian.Uint64(hash.Sum(nil)) | 1, nil // the lowest bit keeps it from being 0
}

// readShortFile returns the first 128 bytes of a file, trimmed of white space and NULs, or "" if it cannot be read.
func readShortFile(path string) string {
	f, err := os.Open(path)
	if err != nil {
		return ""
	}
	defer f.Close()
	buf := make([]byte, 128)
	n, err := io.ReadFull(f, buf)
	if err != nil && !errors.Is(err, io.ErrUnexpectedEOF) {
		return ""
	}
	return strings.Trim(string(buf[:n]), " \t\r\n\x00")
}

// MAC returns the hardware address of the interface ifname, or, if ifname is "", of the one that has addr;
// nil if there is none.
func MAC(ifname string, addr netip.Addr) net.HardwareAddr {
	interfaces, _ := net.Interfaces()
	for _, iface := range interfaces {
		if iface.Name == ifname {
			return iface.HardwareAddr
		}
		if ifname != "" {
			continue
		}
		addrs, _ := iface.Addrs()
		for _, candidate := range addrs {
			if prefix, err := netip.ParsePrefix(candidate.String()); err == nil && prefix.Addr().Unmap() == addr {
				return iface.HardwareAddr
			}
		}
	}
	return nil
}

// SystemID returns a digest of this system's machine-id, or "" if it has none. If two members have the same digest, an
// SD card was copied after its first boot. machine-id(5) asks programs not to reveal the ID itself, so the digest also
// depends on the cluster.
func SystemID(root, cluster string) string {
	id := readShortFile(filepath.Join(root, "etc/machine-id"))
	if len(id) != 32 {
		return "" // systemd has not generated it yet
	}
	digest := sha256.Sum256([]byte("relevo machine-id " + cluster + " " + id))
	return hex.EncodeToString(digest[:8])
}

// NewMachineIDAdvice tells how to give a copied system a machine-id of its own. D-Bus's copy has to be deleted too, or
// systemd-machine-id-setup would take the old ID from it.
const NewMachineIDAdvice = "on all but one of them: `sudo rm -f /etc/machine-id /var/lib/dbus/machine-id; sudo systemd-machine-id-setup; sudo reboot`"
