package config

import (
	"strings"
	"testing"

	"filippo.io/age"
)

// TestForeignSyntax writes values as systemd, Kubernetes, etcd, Serf, iproute2, Prometheus and YAML accept them.
// Each is accepted, or named as unsupported.
func TestForeignSyntax(t *testing.T) {
	candidate := func(key string) string { return "candidate: {control_plane: {kind: k3s}, " + key + "}" }
	controlPlane := func(key string) string { return "candidate: {control_plane: {kind: k3s, " + key + "}}" }
	for _, c := range []struct {
		setting, usual    string
		same, unsupported []string
	}{
		{"http: {listen: '$'}", "0.0.0.0:7948", []string{":7948"}, []string{"pi1:7948", "0.0.0.0:http"}},
		{"http: {listen: '$'}", "127.0.0.1:99", []string{"localhost:99"}, nil},
		{"dns: {listen: '$'}", "127.0.0.1:53", []string{"localhost:53"}, []string{"eth0"}},
		{"dns: {allow: ['$']}", "10.0.0.0/8", nil, []string{"10/8", "10.0.0.0/255.0.0.0", "any"}},
		{"join: ['$']", "pi1.home.arpa.:7946", []string{"pi1.home.arpa."}, []string{"pi1/192.0.2.1:7946", "tcp://pi1"}},
		{"join: ['$']", "fd00::1", []string{"[fd00::1]"}, nil},
		{"interface: '$'", "eth0.10", nil, []string{"eth0:1", "enp0s20f0u1u2u3c2"}},
		{"peer: {port: $}", "8000", []string{"8_000", "0x1f40"}, nil},
		{"lease_ttl: $", "6s", []string{"6000msec", "6000000usec"}, nil},
		{"backup: {every: '$'}", "1d", nil, []string{"daily", "1month", "0 2 * * *"}},
		{"backup: {at: '$'}", "03:00", []string{"03:00:00"}, []string{"03:00:30", "*-*-* 03:00", "03:00 UTC", "0 3 * * *"}},
		{"backup: {folder: '$'}", "/media/usb", nil, []string{"s3://bucket", "nas:/backups"}},
		{"updates: {window: '$'}", "Mon-Fri 03:00-05:00", []string{"Mon..Fri 03:00:00..05:00:00"}, []string{"Sun *-*-* 03:00", "0 3 * * 0"}},
		{"kubernetes: {selector: $}", "'tier in (a,b),!test'", nil, []string{"{matchLabels: {a: b}}"}},
		{candidate("rehearsal: {memory: '$'}"), "1536MiB", []string{"1536Mi", "1.5Gi", "1.5G", "1572864K"}, []string{"50%", "infinity", "1610612736"}},
		{candidate("vip: {port: 6443, address: '$'}"), "10.0.0.9/24", nil, []string{"fd00::9/64"}},
		{controlPlane("units: ['$']"), "k3s.service", []string{"k3s"}, []string{"k3s.target"}},
		{controlPlane("datastore: {path: '$'}"), "/var/lib/rancher/k3s/server/db/state.db", nil, []string{"sqlite:///state.db", "postgres://db/k3s"}},
		{controlPlane("api: {url: '$'}"), "https://127.0.0.1:6443", nil, []string{"127.0.0.1:6443", "unix:///run/kine.sock", "unix://kine.sock", "https://a:1,https://b:1", "https://a/k8s/c1"}},
	} {
		file := func(value string) string { return "cluster: home\n" + strings.Replace(c.setting, "$", value, 1) }
		for _, value := range append(c.same, c.usual) {
			got, err := parse(strings.NewReader(file(value)), "relevo.yaml", hostN1)
			if err != nil || got.YAML() != mustParse(t, file(c.usual)).YAML() {
				t.Errorf("%s: %s is not read as %s: %v", c.setting, value, c.usual, err)
			}
		}
		for _, value := range c.unsupported {
			_, err := parse(strings.NewReader(file(value)), "relevo.yaml", hostN1)
			if err == nil || !strings.Contains(err.Error(), "not supported") {
				t.Errorf("%s: %s is not named as unsupported: %v", c.setting, value, err)
			}
		}
	}
}

func TestRecipients(t *testing.T) {
	const classic = "age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p"
	key, err := age.GenerateHybridIdentity()
	if err != nil {
		t.Fatal(err)
	}
	hybrid := key.Recipient().String()
	file := func(list string) string { return "cluster: home\nbackup: {recipients: [" + list + "]}" }
	for list, want := range map[string]string{
		hybrid + ", " + classic:                "cannot be mixed",
		hybrid[:200]:                           "typing error",
		strings.ReplaceAll(classic, "l", "1"):  "typing error",
		"ssh-ed25519 AAAAC3Nz ann@laptop":      "SSH keys are not supported",
		"ssh-rsa AAAAB3Nz":                     "SSH keys are not supported",
		"ecdsa-sha2-nistp256 AAAAE2Vj":         "SSH keys are not supported",
		"age1yubikey1q" + classic[4:]:          "hardware tokens are not supported",
		"age1tag1q" + classic[4:]:              "hardware tokens are not supported",
		"/root/recipients.txt":                 "files of recipients are not supported",
		"AGE-SECRET-KEY-PQ-1HIDDEN":            "is a private key",
		"AGE-PLUGIN-YUBIKEY-1HIDDEN":           "is a private key",
		"'# key AGE-SECRET-KEY-1HIDDEN'":       "is a private key",
		"'-----BEGIN PRIVATE KEY----- HIDDEN'": "is a private key",
	} {
		_, err := parse(strings.NewReader(file(list)), "relevo.yaml", hostN1)
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "HIDDEN") {
			t.Errorf("%.40s: got %v, want %q and no secret", list, err, want)
		}
	}
	if got := mustParse(t, mustParse(t, file(hybrid)).YAML()).Backup.Recipients; len(got) != 1 || got[0] != hybrid {
		t.Errorf("a post-quantum key is read back as %q", got)
	}
}
