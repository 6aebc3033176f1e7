package cli

import (
	"fmt"
	"runtime"
	"runtime/debug"

	"github.com/spf13/cobra"
)

func newVersionCommand(a *App) *cobra.Command {
	return &cobra.Command{
		Use:   "version",
		Short: "Print the version of relevo",
		Args:  cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			commit := ""
			if info, ok := debug.ReadBuildInfo(); ok {
				for _, s := range info.Settings {
					switch {
					case s.Key == "vcs.revision" && len(s.Value) >= 12:
						commit = s.Value[:12] + commit
					case s.Key == "vcs.modified" && s.Value == "true":
						commit += "+"
					}
				}
			}
			if commit != "" {
				commit += ", "
			}
			fmt.Fprintf(a.Stdout, "relevo %s (%s%s, %s/%s)\n", a.version, commit, runtime.Version(), runtime.GOOS, runtime.GOARCH)
			return nil
		},
	}
}

// Version returns the release of this program.
func (a *App) Version() string { return a.version }
