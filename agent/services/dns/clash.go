package dns

import (
	"fmt"
	"strings"
)

// Clash returns an error if two services of one type get the same label from different names, as C++ and C# do. Clients
// would take them for places of one service.
func (d Domain) Clash() error {
	first := map[[2]string]string{}
	for _, s := range d.Services {
		key := [2]string{Label(s.Name), s.Type}
		if other, ok := first[key]; ok && !strings.EqualFold(other, s.Name) {
			return fmt.Errorf("the services %q and %q both get the name %s", other, s.Name, Host(s.Name, d.Name))
		}
		first[key] = s.Name
	}
	return nil
}
