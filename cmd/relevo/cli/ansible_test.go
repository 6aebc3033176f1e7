package cli

import (
	"os"
	"os/exec"
	"strings"
	"testing"
)

// TestAnsibleStopsAtDeadHost runs the role with --check against scripts that stand in for ssh and for a member's programs.
func TestAnsibleStopsAtDeadHost(t *testing.T) {
	if _, err := exec.LookPath("ansible-playbook"); err != nil {
		t.Skip("SKIPPED: no ansible-playbook here")
	}
	dir := t.TempDir()
	for name, script := range map[string]string{
		"ssh":        "exit 255",
		"systemctl":  "echo active",
		"hostname":   "echo 192.0.2.2",
		"dpkg-query": "echo relevo 1.0.0 installed",
		"relevo":     `echo '{"member": true, "removed": false, "cluster_id": "a"}'`,
	} {
		noError(t, os.WriteFile(dir+"/"+name, []byte("#!/bin/sh\n"+script+"\n"), 0o755))
	}
	inventory := saveFile(t, dir+"/inventory.ini", "[relevo]\npi1 ansible_ssh_executable="+dir+"/ssh\n"+
		"pi2 ansible_connection=local ansible_python_interpreter=/usr/bin/python3\n")
	cmd := exec.CommandContext(t.Context(), "ansible-playbook", "--check", "-i", inventory, "../../../packaging/examples/ansible/site.yml",
		"-e", "ansible_become=false", "-e", "relevo_control_plane=units", "-e", "ansible_remote_tmp="+dir)
	cmd.Env = append(os.Environ(), "PATH="+dir+":"+os.Getenv("PATH"), "ANSIBLE_HOME="+dir, "LC_ALL=C.UTF-8")
	out, err := cmd.CombinedOutput()
	_, after, told := strings.Cut(string(out), "`-e relevo_replace=pi1`")
	if err == nil || !told || strings.Contains(after, "TASK") {
		t.Errorf("%v\n%s", err, out)
	}
}
