package plan

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/util/validation"

	"relevo.dev/relevo/agent/addons/maintenance/deploy/release"
)

// Validate refuses arguments that would mean something else in a path, a unit or a script.
func (a Args) Validate() error {
	const plain = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789/._-"
	dir := a.DataDir
	switch {
	case a.Promoted != "" && len(validation.IsDNS1123Label(a.Promoted)) > 0:
		return fmt.Errorf("invalid host name %.70q", a.Promoted)
	case a.Name != "" && len(validation.IsDNS1123Subdomain(a.Name)) > 0:
		return fmt.Errorf("invalid Node name %.70q", a.Name)
	case dir != "" && (!filepath.IsAbs(dir) || filepath.Clean(dir) != dir || dir == "/" || strings.Trim(dir, plain) != ""):
		return fmt.Errorf("invalid data directory %.70q", dir)
	case a.Port < 0 || a.Port > 65535 || a.VIP.IsValid() && !a.VIP.Addr().Is4():
		return fmt.Errorf("invalid API address %s:%d", a.VIP.Addr(), a.Port)
	case slices.ContainsFunc(a.Arches, func(x release.Arch) bool { return !slices.Contains(release.Arches, x) }):
		return fmt.Errorf("unknown architecture in %.20q", a.Arches)
	case a.Source.From != "" && !release.IsURL(a.Source.From) && !filepath.IsAbs(a.Source.From):
		return fmt.Errorf("%.70q is neither a URL nor an absolute path", a.Source.From)
	}
	return nil
}
