package cli

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/util/sanitize"
)

// Exit codes of a monitoring plug-in.
const (
	checkOK = iota
	checkWarning
	checkCritical
	checkUnknown
)

var checkCodes = map[api.State]int{
	api.StateOK:       checkOK,
	api.StateWarning:  checkWarning,
	api.StateCritical: checkCritical,
	api.StateUnknown:  checkUnknown,
}

var checkStateNames = []string{"OK", "WARNING", "CRITICAL", "UNKNOWN"}

// checkTimeout is shorter than the ten seconds after which monitoring systems kill a plug-in.
const checkTimeout = 8 * time.Second

// addCheckFlag adds --check to `relevo status`: it prints one line for monitoring in place of the usual output.
func addCheckFlag(a *App, cmd *cobra.Command) {
	check := cmd.Flags().Bool("check", false, "act as a Nagios plug-in")
	cmd.MarkFlagsMutuallyExclusive("check", "watch")
	cmd.MarkFlagsMutuallyExclusive("check", "output")
	showStatus := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if !*check {
			return showStatus(cmd, args)
		}
		ctx, cancel := context.WithTimeout(cmd.Context(), checkTimeout)
		defer cancel()
		s, err := a.Client().Status(ctx)
		var text string
		if err == nil {
			a.Code, text = plugInResult(s)
		} else {
			a.Code = checkUnknown
			text = plugInText(err.Error())
		}
		_, err = fmt.Fprintf(a.Stdout, "%s - %s\n", checkStateNames[a.Code], text)
		return err
	}
}

// plugInResult returns the exit code and the output line of a monitoring plug-in. The line has the worst problem, or
// the cluster's state if there is none, and then the performance data.
func plugInResult(s api.Status) (code int, text string) {
	code = checkCodes[s.Verdict()]
	if s.Degraded() {
		text = s.Problems[0].What
		if i := slices.IndexFunc(s.Problems, isCritical); i >= 0 {
			text = s.Problems[i].What
		}
		if more := len(s.Incidents()) - 1; more > 0 {
			text += " (and " + Count(more, "more problem", "more problems") + ")"
		}
	} else {
		text = s.Headline()
	}
	if s.Removed != nil { // A removed host has no performance data.
		return code, plugInText(text)
	}
	return code, plugInText(text) + " | " + performanceData(s)
}

// performanceData returns the cluster's figures in the Nagios format label=value;warning;critical;min;max. A
// threshold of "2:" alerts below 2.
func performanceData(s api.Status) string {
	const unknown = "U"
	lag := unknown // of the ready standby that lags least
	leastLag := 0.0
	ready := 0
	for _, standby := range s.Standbys {
		if !standby.Ready {
			continue
		}
		ready++
		if standby.LagSeconds != nil && (lag == unknown || *standby.LagSeconds < leastLag) {
			leastLag = *standby.LagSeconds
			lag = formatDecimal(leastLag) + "s"
		}
	}
	if s.MaxLag > 0 {
		lag += ";" + formatDecimal(s.MaxLag)
	}
	standbyThresholds := ";;1:"
	if s.ServicesOnly {
		standbyThresholds = ""
	}
	voters := s.Quorum.Voters
	return fmt.Sprintf("lag=%s voters=%d;%d:;%d:;0;%d standbys=%d%s term=%d problems=%d",
		lag, s.Quorum.Online, voters, voters/2+1, voters, ready, standbyThresholds, s.Term, len(s.Problems))
}

// formatDecimal formats f with at most two decimals, and without trailing zeros.
func formatDecimal(f float64) string {
	text := strconv.FormatFloat(f, 'f', 2, 64)
	return strings.TrimRight(strings.TrimRight(text, "0"), ".")
}

// plugInText puts s on one printable line, and replaces "|", which starts a plug-in's performance data.
func plugInText(s string) string {
	return strings.ReplaceAll(sanitize.Printable(strings.Join(strings.Fields(s), " ")), "|", "/")
}
