package avahi

import (
	"slices"
	"strings"
)

// AllTypes stands for every type that any host announces.
const AllTypes = "_services._dns-sd._udp"

// ValidType reports whether a service type is like _name._tcp or _name._udp, where name has
// letters, digits, hyphens and underscores, and at least one letter. RFC 6763 allows 15 of them and
// no underscores, but avahi-daemon does not mind, and there are such services.
func ValidType(t string) bool {
	name, ok := strings.CutSuffix(t, "._tcp")
	if !ok {
		name, ok = strings.CutSuffix(t, "._udp")
	}
	name, hasUnderscore := strings.CutPrefix(name, "_")
	return ok && hasUnderscore && validTypeName(name)
}

// WithoutLocal returns a name without its last dot and without the domain .local, in whatever letter case.
func WithoutLocal(name string) string {
	name = strings.TrimSuffix(name, ".")
	if i := len(name) - len(".local"); i >= 0 && strings.EqualFold(name[i:], ".local") {
		return name[:i]
	}
	return name
}

// ValidSubtype reports whether a subtype such as _printer is valid.
func ValidSubtype(t string) bool {
	name, hasUnderscore := strings.CutPrefix(t, "_")
	return hasUnderscore && validTypeName(name)
}

// validTypeName reports whether the name of a type or subtype, without its leading underscore, is valid.
func validTypeName(name string) bool {
	if name == "" || len(name) > MaxName-1 || hasOuterHyphen(name) {
		return false
	}
	hasOtherChars := strings.ContainsFunc(name, func(r rune) bool { return !isLetterDigitHyphen(r) && r != '_' })
	return strings.ContainsFunc(name, isASCIILetter) && !hasOtherChars
}

// typeNames holds everyday names of the types that are common in a LAN. IANA lists the rest.
var typeNames = map[string]string{
	"_adisk._tcp":           "Time Machine disk",
	"_afpovertcp._tcp":      "Apple file share",
	"_airplay._tcp":         "AirPlay",
	"_amzn-wplay._tcp":      "Amazon Fire TV",
	"_coap._udp":            "CoAP",
	"_companion-link._tcp":  "Apple device",
	"_daap._tcp":            "music library",
	"_device-info._tcp":     "device information",
	"_distcc._tcp":          "distributed compiler",
	"_domain._udp":          "name server",
	"_elg._tcp":             "Elgato light",
	"_esphomelib._tcp":      "ESPHome device",
	"_etcd-client._tcp":     "etcd",
	"_etcd-server._tcp":     "etcd member",
	"_ftp._tcp":             "file transfer",
	"_googlecast._tcp":      "Chromecast",
	"_hap._tcp":             "HomeKit device",
	"_home-assistant._tcp":  "Home Assistant",
	"_homekit._tcp":         "HomeKit hub",
	"_hue._tcp":             "Hue bridge",
	"_http._tcp":            "web page",
	"_http-alt._tcp":        "web page",
	"_https._tcp":           "secure web page",
	"_imap._tcp":            "mailbox",
	"_ipfs-discovery._udp":  "IPFS node",
	"_ipp._tcp":             "printer",
	"_ipps._tcp":            "printer (secure)",
	"_kdeconnect._udp":      "KDE Connect",
	"_kubernetes._tcp":      "Kubernetes API",
	"_ldap._tcp":            "directory",
	"_matter._tcp":          "Matter device",
	"_matterc._udp":         "Matter device to set up",
	"_mqtt._tcp":            "MQTT broker",
	"_mysql._tcp":           "MySQL database",
	"_nfs._tcp":             "network file system",
	"_nut._tcp":             "power supply monitor",
	"_ntp._udp":             "time server",
	"_octoprint._tcp":       "OctoPrint",
	"_pdl-datastream._tcp":  "printer (raw)",
	"_postgresql._tcp":      "PostgreSQL database",
	"_printer._tcp":         "printer (LPD)",
	"_privet._tcp":          "cloud printer",
	"_prometheus-http._tcp": "metrics",
	"_pulse-server._tcp":    "sound server",
	"_pulse-sink._tcp":      "sound output",
	"_pulse-source._tcp":    "sound input",
	"_raop._tcp":            "AirPlay speaker",
	"_rdp._tcp":             "remote desktop",
	"_relevo._tcp":          "relevo agent",
	"_relevo-init._tcp":     "relevo init",
	"_rfb._tcp":             "remote desktop (VNC)",
	"_rsync._tcp":           "rsync",
	"_rtsp._tcp":            "camera stream",
	"_scanner._tcp":         "scanner",
	"_serf._tcp":            "Serf agent",
	"_sftp-ssh._tcp":        "file transfer over SSH",
	"_shelly._tcp":          "Shelly device",
	"_sip._udp":             "telephone",
	"_sleep-proxy._udp":     "sleep proxy",
	"_smb._tcp":             "Windows file share",
	"_smtp._tcp":            "mail server",
	"_snapcast._tcp":        "Snapcast",
	"_sonos._tcp":           "Sonos speaker",
	"_spotify-connect._tcp": "Spotify Connect",
	"_ssh._tcp":             "secure shell",
	"_syncthing._tcp":       "Syncthing",
	"_telnet._tcp":          "Telnet",
	"_tftp._udp":            "TFTP server",
	"_touch-able._tcp":      "Apple remote control",
	"_udisks-ssh._tcp":      "remote disks",
	"_uscan._tcp":           "scanner",
	"_uscans._tcp":          "scanner (secure)",
	"_webdav._tcp":          "web folder",
	"_wled._tcp":            "WLED light",
	"_workstation._tcp":     "computer",
	"_xmpp-client._tcp":     "chat server",
	"_xmpp-server._tcp":     "chat server to server",
	"_secure-mqtt._tcp":     "MQTT broker (TLS)",
	"_zigbee2mqtt._tcp":     "Zigbee bridge",
}

// TypeName returns the everyday name of a service type, or the type without underscores if
// there is none.
func TypeName(t string) string {
	if n, ok := typeNames[foldName(t)]; ok {
		return n
	}
	name, proto, _ := strings.Cut(strings.TrimPrefix(t, "_"), "._")
	if proto == "udp" {
		name += " (UDP)"
	}
	return Printable(name, MaxName)
}

// sortedTypes returns the valid types, sorted, each once.
func sortedTypes(types []string) []string {
	sorted := slices.Clone(types)
	slices.Sort(sorted)
	return slices.DeleteFunc(slices.Compact(sorted), func(t string) bool { return t != AllTypes && !ValidType(t) })
}

// KnownType reports whether [TypeName] has an everyday name for a service type.
func KnownType(t string) bool {
	_, ok := typeNames[foldName(t)]
	return ok
}
