package main

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
)

// flannelAnnotation carries the server's settings of flannel to the agents, on the endpoints of the Service kubernetes.
// k3s itself has a URL for that.
const flannelAnnotation = "standin.relevo.dev/flannel"

// flannelBackend returns the settings of VXLAN in this process's environment, as JSON.
func flannelBackend() string {
	get := func(name, otherwise string) string { return cmp.Or(os.Getenv("K3S_FLANNEL_VXLAN_"+name), otherwise) }
	return fmt.Sprintf(`{"Type": "vxlan", "VNI": %s, "Port": %s, "DirectRouting": %s}`, get("VNI", "1"), get("PORT", "8472"), get("DIRECT_ROUTING", "false"))
}

// configureFlannel writes the server's settings where k3s does, once after each start. No flannel reads them.
func (n *node) configureFlannel(backend string) error {
	if n.hasFlannel || backend == "" {
		return nil
	}
	dir := filepath.Join(n.o.dataDir, "agent", "etc", "flannel")
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	err := write(filepath.Join(dir, "net-conf.json"), []byte(`{"Backend": `+backend+"}\n"), 0o600)
	n.hasFlannel = err == nil
	return err
}
