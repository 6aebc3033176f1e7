package bugreport

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/util/lastlines"
)

// Secrets with the form of real ones.
const (
	joinToken      = "1K3Q9ZXW-7HM2PD4A-XC5V8BNE-R6TY0GFS-2WJ9KQ3M-ZD7H4PXA"
	invitation     = "relevo1mfrggzdfmztwq2lknnwg23tpobyxe43uov3ho6dz"
	gossipKey      = "q1W+e2R/t3Y+u4I/o5P+a6S/d7F+g8H/j9K+l0Z/x1A="
	bootstrapToken = "abc123.0a1b2c3d4e5f6g7h"
	bearerToken    = "eyJhbGciOiJSUzI1NiIsImtpZCI6IiJ9.e30.c2ln"
)

// plot records the secrets that a test has planted.
type plot struct{ secrets []string }

func (p *plot) plant(secret string) string {
	p.secrets = append(p.secrets, secret)
	return secret
}

// word plants a secret that no pattern recognises, so that only its place keeps it out.
func (p *plot) word() string { return p.plant(fmt.Sprintf("plum%03dpie", len(p.secrets))) }

// search returns the planted secrets in a report, each with the first file that has it.
func (p *plot) search(report map[string]string) map[string]string {
	found := map[string]string{}
	for name, content := range report {
		for _, secret := range p.secrets {
			if strings.Contains(name+content, secret) {
				found[secret] = name
			}
		}
	}
	return found
}

// check fails if the host's report has a secret. As a control, it first archives the same sources as they are, and
// requires the same search to find every secret there.
func (p *plot) check(h *fakeHost, answers map[string]any) map[string]string {
	t := h.t
	t.Helper()
	encoded, err := json.Marshal([]any{answers, h.findings})
	must(t, err)
	raw := []File{{Name: "answers", Text: string(encoded)}}
	must(t, filepath.WalkDir(h.root, func(path string, file fs.DirEntry, err error) error {
		if err != nil || !file.Type().IsRegular() {
			return err
		}
		content, err := os.ReadFile(path)
		raw = append(raw, File{Name: strings.TrimPrefix(path, "/"), Text: string(content)})
		return err
	}))
	if found := p.search(saveAndUnpack(t, raw)); len(found) != len(p.secrets) {
		t.Fatalf("without redaction the search finds %d of %d secrets: %v", len(found), len(p.secrets), found)
	}

	h.startAgent(answers)
	report := h.report(t.Context())
	for secret, name := range p.search(report) {
		t.Errorf("%s has the secret %s:\n%s", name, secret, report[name])
	}
	return report
}

// plantStored writes the files in which a host keeps secrets, and returns a message that repeats them unmarked.
func (p *plot) plantStored(h *fakeHost) string {
	fencePassword, topic, mailPassword, k3sToken := p.word(), p.word(), p.word(), p.word()
	h.write(config.DefaultPath, fmt.Sprintf(`cluster: home # the password of the router is %s
node: pi1
# fence: {command: [/bin/old, %s]}
fence:
  command: [/usr/bin/curl, -u, "admin:%s", -p, %s]
`, p.word(), p.word(), fencePassword, p.plant("zq9")))
	h.write("/etc/relevo/gossip.key", p.plant(gossipKey)+"\n")
	h.write("/etc/relevo/pki/ca.key", p.word())
	h.write("/etc/relevo/hooks.d/mail", p.word())
	h.write(k3sDataDir+"/server/token", "K10abc::server:"+k3sToken+"\n")
	h.write("/var/lib/relevo/notify.json", fmt.Sprintf(
		`{"targets":[{"url":"ntfy://ntfy.example.org/%s"},{"url":"smtp://ann:%s@10.0.0.5:587"}]}`, topic, mailPassword))
	h.write("/proc/cmdline", "cgroup_enable=memory k3os.token="+p.word())
	h.write("/proc/cpuinfo", "Revision\t: c03112\nSerial\t: "+p.word())
	h.write("/proc/mounts", "/dev/mmcblk0p2 / ext4 ro,noatime 0 0\n//nas/b /mnt cifs rw,pass="+p.word()+" 0 0\n")
	return fmt.Sprintf("10.0.0.5 repeats %s %s %s %s %s", fencePassword, topic, mailPassword, k3sToken, gossipKey)
}

// plantMessages returns messages of relevo that quote something, or that have a secret in its usual form.
func (p *plot) plantMessages() []string {
	return []string{
		`apply the Secret: Secret "db" is invalid: data[pw]: Invalid value: "` + p.word() + `": too long`,
		`admission webhook "policy" denied the request: ` + p.word() + ` is not allowed`,
		`failed to create typed patch object: expected string, got &value.valueUnstructured{Value:` + p.word() + `}`,
		`Internal error occurred: ` + p.word(),
		"Service default/web: annotation type " + p.word() + ": something like _http._tcp is allowed",
		`the API server responded with 502 Bad Gateway: ` + p.word(),
		`its container db ends with code 1 (Error): ` + p.word(),
		`http://127.0.0.1:2379/v3/kv/put answered 400 Bad Request: ` + p.word(),
		fmt.Sprintf("/usr/bin/curl: exit status 1: it said %q", `login "ann" with `+p.word()+" refused"),
		fmt.Sprintf("/usr/bin/curl: signal: killed: it said %q", p.word()),
		`k3s.service would not start. k3s says: bad flag ` + p.word(),
		`k3s.service exits at each start: ` + p.word() + "; `journalctl -u k3s.service` there has its log",
		`kine ended by itself (exit status 1); its last output: INSERT INTO kine ` + p.word(),
		`systemctl start: exit status 1: ` + p.word(),
		"/etc/relevo/relevo.yaml:4:3: fence: has a tag (!" + p.word() + "): remove it\nthe next line has " + p.word(),
		"read the kubeconfig: yaml: cannot unmarshal !!str `" + p.word() + "`",
		"a key: -----BEGIN PRIVATE KEY-----\n" + p.word(),
		`Post "https://` + p.word() + `.example.org/hook": i/o timeout`,
		`Post "http://10.0.0.9:8123/api/webhook/` + p.word() + `": i/o timeout`,
		"a former target was pover://" + p.word() + "@" + p.word(),
		"a former target was http://10.0.0.9:" + p.word() + "@nas/x",
		"ran with --token " + p.word() + " K3S_TOKEN=" + p.word() + " Bearer " + p.word(),
		"typed " + p.plant(joinToken) + " and " + p.plant(strings.ToLower(joinToken)),
		"typed " + p.plant(invitation) + " " + p.plant(bootstrapToken) + " " + p.plant(bearerToken),
		"typed K10" + strings.Repeat("0f", 32) + "::node:" + p.word(),
		"typed " + p.plant("AGE-SECRET-KEY-1QZ8W7E6R5T4Y3U2P9A8S7D6F5G4H3J2K"),
	}
}

// plantEntries returns journal entries whose kind or source must keep them out.
func (p *plot) plantEntries() []entry {
	return []entry{
		{PID: "7", Transport: "syslog", Identifier: "sudo", Message: "ann : COMMAND=/usr/bin/relevo notify add " + p.word()},
		{PID: "7", Transport: "syslog", Identifier: "relevo", Message: "msg=" + p.word()},
		{PID: "1", Identifier: "systemd", Message: "k3s.service: Ignoring invalid environment assignment " + p.word()},
		{PID: "1", Identifier: "systemd", MessageID: "c7", ConfigFile: "k3s.service", Message: "Unbalanced quoting " + p.word()},
		{Transport: "kernel", Facility: "0", Message: "Kernel command line: " + p.word()},
		{Transport: "kernel", Facility: "0", Message: "audit: type=1327 proctitle=" + p.word()},
		{Transport: "kernel", Facility: "1", Message: "a script writes " + p.word()},
		logged("k3s", "time=now msg="+p.word()),
		logged("kine", "msg="+p.word()),
		logged("relevo-hook", "msg="+p.word()),
		logged("relevo", "/etc/relevo/relevo.yaml:9:1: is an alias (*"+p.word()+")"),
		logged("relevo", "  sudo relevo join "+p.word()),
		logged("relevo", `msg=cut err="an open quotation `+p.word()),
		logged("relevo", `msg="the work on an application has failed" application=db err=`+p.word()),
		logged("relevo", `msg=audit action=app-install outcome=refused why=`+p.word()),
		logged("relevo-step", "app-give: failed "+p.word()),
		logged("relevo-step", "volume-enclose: failed "+p.word()),
		logged("relevo-step", "a step prints "+p.word()),
		logged("relevo", "relevo.dev/relevo/agent/cluster/peer.sign({"+p.plant("0x5ec2e7")+", 0x1?}, ...)"),
		logged("relevo", "r0      "+p.plant("0x5ec2e8")),
	}
}

func TestReportHasNoSecret(t *testing.T) {
	h := newFakeHost(t)
	var p plot
	entries := p.plantEntries()
	status := api.Status{
		Problems:  []api.Problem{{Code: api.CodeWorkloadsDown, What: "db is down", Why: p.word()}},
		Workloads: &api.WorkloadSummary{Affected: []api.WorkloadStatus{{Why: p.word()}}},
	}
	change := api.Change{Holder: "pi2"}
	var kept string
	for _, message := range append(p.plantMessages(), p.plantStored(h)) {
		entries = append(entries, logged("relevo", fmt.Sprintf("msg=failed err=%q term=3", message)))
		entries = append(entries, logged("relevo", "relevo: "+message), logged("relevo-step", "start: failed "+message))
		kept += fmt.Sprintf("time=2027-01-06T05:00:00.000Z level=WARN msg=failed err=%q term=3\n", message)
		status.Problems = append(status.Problems, api.Problem{Why: message})
		change.Notes = append(change.Notes, message)
		h.findings = append(h.findings, api.Finding{Check: "control plane", What: message})
	}
	h.installJournal(entries...)
	h.write(lastlines.KeptOlder, kept)
	h.write(lastlines.Kept, p.word()+"\x00\x00time=2027-01-06T05:01:00.000Z level=INFO msg=\"agent starts\"\n")

	report := p.check(h, map[string]any{
		"status":  status,
		"history": api.History{Changes: []api.Change{change}},
		"health":  map[string]string{"serial": p.word()},
		"stacks":  "goroutine 1 [running]:\nmain.sign({" + p.plant("0x5ec2e9") + "})\n\trelevo/main.go:17 +0x1c\n",
	})

	// The text around the secrets shows that each source was read.
	wantIn(t, report, "config.txt", "/usr/bin/curl", "pi1")
	wantIn(t, report, "host.txt", "cgroup_enable=memory", "c03112", "/dev/mmcblk0p2 / ext4 ro")
	wantIn(t, report, "status.json", "db is down", "apply the Secret")
	wantIn(t, report, "history.json", "pi2", "/usr/bin/curl: exit status 1: [removed]", "10.0.0.5 repeats")
	wantIn(t, report, "last-lines.txt", "term=3\ntime=2027-01-06T05:01:00.000Z level=INFO msg=\"agent starts\"\n")
	wantIn(t, report, "doctor.json", "k3s.service would not start")
	wantIn(t, report, "stacks.txt", "goroutine 1 [running]:\nmain.sign(...)\n\trelevo/main.go:17\n")
	wantIn(t, report, "journal.txt", "term=3", "application=db", "peer.sign(...)", "http://10.0.0.9:8123/[removed]", "i/o timeout")
}

func TestInvalidConfigurationHasNoSecret(t *testing.T) {
	for _, mistake := range []string{
		"%s",
		"%s: 1",
		"lease_ttl: %s",
		"lease_ttl: *%s",
		"lease_ttl: !%s 6s",
		"lease_ttl=%s",
		"fence: {%s: 1}",
		"fence: {command: [%s]}",
		"fence: {command: /bin/off %s}",
		"fence: {command: [/bin/off, '%s}",
		"kubernetes: {api: {url: 'https://ann:%s@pi1'}}",
	} {
		t.Run(mistake, func(t *testing.T) {
			h := newFakeHost(t)
			var p plot
			h.write(config.DefaultPath, "cluster: home\n"+fmt.Sprintf(mistake, p.word())+"\n")
			report := p.check(h, nil)
			wantIn(t, report, "config.txt", "relevo.yaml:")
			wantIn(t, report, "README.txt", "config.txt: incomplete: the file is not valid", "assumed the default settings")
		})
	}
}

func TestCommandLineInPlaceOfFenceProgram(t *testing.T) {
	h := newFakeHost(t)
	var p plot
	h.write(config.DefaultPath, "cluster: home\nnode: pi1\nfence: {command: ['/bin/off -p "+p.word()+"']}\n")
	wantIn(t, p.check(h, nil), "config.txt", "/bin/off [removed]")
}

func TestOrdinaryMessagesAreKept(t *testing.T) {
	for message, want := range map[string]string{
		"pi2 is not ready: its replica is 12s old":                   "",
		"open /var/lib/rancher/k3s/server/tls/server-ca.crt: denied": "",
		"since 2027-01-03T11:19:18Z, at 11:19:18: 192.168.1.7:7947":  "",
		`start k3s.service: systemd says "timeout"; see its log`:     "start k3s.service: systemd says timeout; see its log",
		`term 1 held by "pi1"`:                                       "term 1 held by pi1",
		`Get "https://127.0.0.1:6443": EOF`:                          "Get https://127.0.0.1:6443/[removed] EOF",
		`lease "pi1": dial tcp: connection refused`:                  "lease [removed]: connection refused",
		"apt-get says: E: connect (111: Connection refused)":         "apt-get says: [removed]: connection refused",
	} {
		if want == "" {
			want = message
		}
		if got := newRedactor(nil).text(message); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

// TestIntroductionsAreInUse fails when a message is reworded, whose quotation would then be published.
func TestIntroductionsAreInUse(t *testing.T) {
	var source strings.Builder
	must(t, filepath.WalkDir("../..", func(path string, file fs.DirEntry, err error) error {
		if err != nil || file.Name() == "bugreport" {
			return cmp.Or(err, fs.SkipDir)
		}
		if !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
			return nil
		}
		content, err := os.ReadFile(path)
		source.Write(content)
		return err
	}))
	for _, introduction := range introductions {
		if !strings.Contains(source.String(), introduction) {
			t.Errorf("no message has %q any more: put its new wording into introductions", introduction)
		}
	}
}
