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
			commit := buildCommit()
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

// buildCommit returns the abbreviated commit that the program was built from, followed by "+" if the tree was
// modified. It returns "" if the build has not recorded one.
func buildCommit() (commit string) {
	const shortLength = 12
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return ""
	}
	for _, setting := range info.Settings {
		switch {
		case setting.Key == "vcs.revision" && len(setting.Value) >= shortLength:
			commit = setting.Value[:shortLength] + commit
		case setting.Key == "vcs.modified" && setting.Value == "true":
			commit += "+"
		}
	}
	return commit
}
