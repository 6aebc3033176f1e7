package k3s

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strconv"
)

// clusterVariables lists the settings of the whole cluster that have no flag. Since k3s 1.36.8 and 1.37.3 each agent
// takes them from the server when it starts, and nodes with different values do not reach each other's pods.
// [Settings] treats their names like those of flags.
var clusterVariables = []string{"K3S_FLANNEL_VXLAN_DIRECT_ROUTING", "K3S_FLANNEL_VXLAN_PORT", "K3S_FLANNEL_VXLAN_VNI"}

func isVariable(name string) bool { return slices.Contains(clusterVariables, name) }

// missingVariable returns the master's value of a variable, if this server lacks it and has a file for it. That value
// comes from the network, and flannel takes only numbers and booleans.
func (s *Settings) missingVariable(name string, master []string) []FlagValue {
	if len(master) != 1 || s.From(name) != "" || s.Get(name) == master[0] || s.envFile == "" {
		return nil
	}
	if _, err := strconv.ParseUint(master[0], 10, 32); err != nil && master[0] != "true" {
		return nil
	}
	return []FlagValue{{Flag: name, Value: master[0]}}
}

// addVariable plans to append a variable to the environment file of a server's unit.
func (p *Plan) addVariable(root string, server *Settings, want FlagValue) error {
	text, planned := p.Files[server.envFile]
	if !planned {
		var err error
		if text, err = readSmallFile(hostPath(root, server.envFile)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("%s: %w", server.envFile, withoutPath(err))
		}
	}
	line := want.Flag + "=" + want.Value
	p.noteAdded(line, server.envFile)
	p.envFile = server.envFile
	p.Files[server.envFile] = append(withNewline(text), line+"\n"...)
	return nil
}

// adviseVariable returns the advice to give a variable of the server a value. server is nil if its settings are unknown.
func adviseVariable(server *Settings, name, value string) string {
	line := "`" + name + "=" + Truncated(value) + "`"
	if server == nil || server.envFile == "" {
		return "set " + line + " in the environment of the k3s server's unit"
	}
	return "write " + line + " at the end of " + server.envFile
}
