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
)

// MachineID returns a number, never 0, that tells this machine from one with a copy of its SD card. It is
// made from the hardware: the serial number of a Raspberry Pi (device tree), the UUID of a PC (DMI, only
// root can read it), and the address of the network interface. A board whose interface is exchanged is
// another machine: it then waits for the lease as another host would. root is "/" except in tests.
func MachineID(root string, mac net.HardwareAddr) (uint64, error) {
	h := sha256.New()
	found := 0
	for _, s := range []struct{ what, text string }{
		{"serial", readShort(filepath.Join(root, "proc/device-tree/serial-number"))},
		{"uuid", readShort(filepath.Join(root, "sys/class/dmi/id/product_uuid"))},
		{"mac", mac.String()}, // not from /sys, which may show another network than ours
	} {
		if strings.Trim(s.text, "0-: ") == "" {
			continue // missing, or the manufacturer left it empty
		}
		found++
		fmt.Fprintf(h, "%s=%s\n", s.what, s.text)
	}
	if found == 0 {
		return 0, errors.New("this machine cannot be told from a copy of its disk: it has no serial number, no UUID and no network address; check `interface` in relevo.yaml")
	}
	return binary.LittleEndian.Uint64(h.Sum(nil)) | 1, nil
}

// readShort returns a file of one line; "" if there is none.
func readShort(path string) string {
	f, err := os.Open(path)
	if err != nil {
		return ""
	}
	defer f.Close()
	b := make([]byte, 128)
	n, err := io.ReadFull(f, b)
	if err != nil && !errors.Is(err, io.ErrUnexpectedEOF) {
		return ""
	}
	return strings.Trim(string(b[:n]), " \t\r\n\x00")
}

// MAC returns the hardware address of the interface ifname, or, if ifname is "", of the one that has addr;
// nil if there is none.
func MAC(ifname string, addr netip.Addr) net.HardwareAddr {
	all, _ := net.Interfaces()
	for _, i := range all {
		if i.Name == ifname {
			return i.HardwareAddr
		}
		if ifname != "" {
			continue
		}
		has, _ := i.Addrs()
		for _, h := range has {
			if p, err := netip.ParsePrefix(h.String()); err == nil && p.Addr().Unmap() == addr {
				return i.HardwareAddr
			}
		}
	}
	return nil
}

// SystemID returns a digest of this system's machine-id; "" = it has none. If two members have the same, a
// card was copied after its first start. machine-id(5) asks not to show the ID itself, so the digest also
// differs from cluster to cluster.
func SystemID(root, cluster string) string {
	id := readShort(filepath.Join(root, "etc/machine-id"))
	if len(id) != 32 {
		return "" // not made yet
	}
	h := sha256.Sum256([]byte("relevo machine-id " + cluster + " " + id))
	return hex.EncodeToString(h[:8])
}

// NewMachineIDAdvice tells how to give a copied system a machine-id of its own. D-Bus' copy has to go, too:
// systemd-machine-id-setup would take the ID from it.
const NewMachineIDAdvice = "on all but one of them: `sudo rm -f /etc/machine-id /var/lib/dbus/machine-id; sudo systemd-machine-id-setup; sudo reboot`"
