package cli

import (
	"context"
	"fmt"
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

var checkWords = []string{"OK", "WARNING", "CRITICAL", "UNKNOWN"}

// checkLimit is less than the ten seconds after which monitoring gives a plug-in up.
const checkLimit = 8 * time.Second

// addCheck adds --check to `relevo status`: one line for monitoring, in place of the page.
func addCheck(a *App, cmd *cobra.Command) {
	check := cmd.Flags().Bool("check", false, "act as a Nagios plug-in: one line, and exit code 0, 1, 2 or 3")
	cmd.MarkFlagsMutuallyExclusive("check", "watch")
	cmd.MarkFlagsMutuallyExclusive("check", "output")
	show := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if !*check {
			return show(cmd, args)
		}
		ctx, cancel := context.WithTimeout(cmd.Context(), checkLimit)
		defer cancel()
		s, err := askStatus(ctx, a)
		text := ""
		if a.Code, text = checkStatus(s); err != nil {
			a.Code, text = checkUnknown, plugInText(err.Error())
		}
		_, err = fmt.Fprintf(a.Stdout, "%s - %s\n", checkWords[a.Code], text)
		return err
	}
}

func askStatus(ctx context.Context, a *App) (api.Status, error) {
	c, err := a.Client()
	if err != nil {
		return api.Status{}, err
	}
	defer c.Close()
	return c.Status(ctx)
}

// checkStatus returns the exit code and the text of a plug-in: the worst problem, or the state if there
// is none, and then the performance data.
func checkStatus(s api.Status) (code int, text string) {
	if s.Degraded() {
		code, text = checkWarning, s.Problems[0].What
		for _, p := range s.Problems {
			if p.Severity == api.Critical && code != checkCritical {
				code, text = checkCritical, p.What
			}
		}
		if more := len(s.Incidents()) - 1; more > 0 {
			text += " (and " + Count(more, "more problem", "more problems") + ")"
		}
	} else {
		text = s.Headline()
	}
	if s.Removed != nil { // it knows no numbers
		return code, plugInText(text)
	}
	return code, plugInText(text) + " | " + performance(s)
}

// performance returns the numbers as label=value;warning;critical;least;most. A limit of "2:" means that
// less than 2 is wrong.
func performance(s api.Status) string {
	lag, ready := "U", 0 // U = not known
	least := 0.0
	for _, st := range s.Standbys {
		if !st.Ready {
			continue
		}
		ready++
		if st.LagSeconds != nil && (lag == "U" || *st.LagSeconds < least) {
			least = *st.LagSeconds
			lag = decimal(least) + "s"
		}
	}
	if s.MaxLag > 0 {
		lag += ";" + decimal(s.MaxLag)
	}
	q := s.Quorum
	needed := ";;1:"
	if s.ServicesOnly {
		needed = ""
	}
	return fmt.Sprintf("lag=%s voters=%d;%d:;%d:;0;%d standbys=%d%s term=%d problems=%d", lag, q.Online, q.Voters, q.Voters/2+1, q.Voters, ready, needed, s.Term, len(s.Problems))
}

func decimal(f float64) string {
	text := strconv.FormatFloat(f, 'f', 2, 64)
	return strings.TrimRight(strings.TrimRight(text, "0"), ".")
}

// plugInText makes a text fit for the one line of a plug-in, in which a bar begins the numbers.
func plugInText(s string) string {
	return strings.ReplaceAll(sanitize.Printable(strings.Join(strings.Fields(s), " ")), "|", "/")
}
