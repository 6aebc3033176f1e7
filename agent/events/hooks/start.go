package hooks

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"

	"relevo.dev/relevo/agent/util/plaintext"
)

// searchPath is the PATH of a hook.
const searchPath = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"

// firstBytes is how much of a hook is looked at. The kernel reads 256 bytes for the first line.
const firstBytes = 256

// cannotStart returns why the kernel would not start a file that begins with head, and what to
// type. exists reports whether there is a program. why is "" for everything that may start.
func cannotStart(path string, head []byte, exists func(program string) bool) (why, do string) {
	line, _, ended := bytes.Cut(head, []byte("\n"))
	switch text := plaintext.Decode(head); {
	case bytes.HasPrefix(head, []byte("#!")):
		if i := bytes.IndexByte(line, '\r'); ended && i == len(line)-1 {
			return "its first line ends as on Windows, and Linux takes the line end for a part of the program's name", "sudo sed -i 's/\\r$//' " + path
		} else if i >= 0 {
			return "its lines end as on old Macs", "sudo sed -i 's/\\r/\\n/g' " + path
		}
		if program := interpreter(string(line[2:])); program != "" && !exists(program) {
			return "its first line names " + program + ", which this host does not have", "install that program, or correct the first line of " + path
		}
	case bytes.HasPrefix(head, []byte("\xef\xbb\xbf")):
		return "an invisible byte order mark stands before its first line", "sudo sed -i '1s/^\\xEF\\xBB\\xBF//' " + path
	case bytes.HasPrefix(text, []byte("#!")):
		return "it is saved as UTF-16, or begins with an invisible character", "save it again as UTF-8 without a byte order mark"
	case bytes.HasPrefix(bytes.TrimSpace(text), []byte("#!")):
		return "its first line is empty, and has to begin with #!", "sudo sed -i '/#!/,$!d' " + path
	case !bytes.ContainsRune(head, 0): // a text, and no program
		return "its first line has to name the program that runs it", "if it is written for the shell: sudo sed -i '1i #!/bin/sh' " + path
	}
	return "", ""
}

// interpreter returns the program that the first line of a script names, or the one that env looks
// for. "" = the agent cannot tell whether it exists: it does not see home directories and the /tmp
// of others.
func interpreter(line string) string {
	words := strings.Fields(line)
	if len(words) == 0 {
		return ""
	}
	program := words[0]
	if filepath.Base(program) == "env" && len(words) > 1 && !strings.ContainsAny(words[1], "-=/") {
		return words[1]
	}
	for _, hidden := range []string{"/home/", "/root/", "/run/", "/tmp/", "/var/tmp/"} {
		if strings.HasPrefix(program, hidden) {
			return ""
		}
	}
	return program
}

// isProgram reports whether there is a file of that path, or of that name in the PATH of hooks.
func isProgram(program string) bool {
	if strings.Contains(program, "/") {
		_, err := os.Stat(program)
		return !os.IsNotExist(err)
	}
	for dir := range strings.SplitSeq(searchPath, ":") {
		if _, err := os.Stat(dir + "/" + program); err == nil {
			return true
		}
	}
	return false
}

// readHead returns the beginning of a file; nil = it cannot be read.
func readHead(path string) []byte {
	f, err := os.Open(path)
	if err != nil {
		return nil
	}
	defer f.Close()
	head := make([]byte, firstBytes)
	n, _ := f.Read(head)
	return head[:n]
}

// SwitchedOff returns the scripts in a directory of hooks that are not run because nobody may execute
// them. Somebody may have switched them off, or copied them from a medium that does not keep that
// right.
func SwitchedOff(dir string) (paths []string) {
	entries, _ := os.ReadDir(dir)
	for _, e := range entries[:min(len(entries), maxEntries)] {
		path := filepath.Join(dir, e.Name())
		st, err := e.Info()
		if err == nil && st.Mode().IsRegular() && st.Mode()&0o111 == 0 && !isBackup(e.Name()) && bytes.HasPrefix(plaintext.Decode(readHead(path)), []byte("#!")) {
			paths = append(paths, path)
		}
	}
	return paths
}
