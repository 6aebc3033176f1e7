package setup

import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"io"
	"strings"

	"relevo.dev/relevo/agent/util/sanitize"
)

// ask prints a question and returns the first answer that check accepts. An empty answer means
// the proposal, and so does in == nil: there is no terminal to ask on.
func ask(in *bufio.Reader, out io.Writer, text, proposal string, check func(string) error) (string, error) {
	if in == nil {
		return proposal, check(proposal)
	}
	for range 5 {
		fmt.Fprintf(out, "%s [%s]: ", text, proposal)
		line, err := in.ReadString('\n')
		if err != nil && line == "" {
			return "", fmt.Errorf("no answer: %w; with --yes no questions are asked", err)
		}
		answer := cmp.Or(strings.TrimSpace(line), proposal)
		err = check(answer)
		if err == nil {
			return answer, nil
		}
		fmt.Fprintf(out, "  %s\n", sanitize.Printable(err.Error()))
	}
	return "", errors.New("no valid answer after five attempts: run the command again; with --yes no questions are asked")
}

func isYes(s string) bool { return strings.EqualFold(s, "yes") || strings.EqualFold(s, "y") }

func yesOrNo(s string) error {
	if !isYes(s) && !strings.EqualFold(s, "no") && !strings.EqualFold(s, "n") {
		return errors.New("answer yes or no")
	}
	return nil
}

// Dialogue tells a person what is about to change, and asks.
type Dialogue struct {
	In  *bufio.Reader // nil = there is no terminal to ask on
	Yes bool          // do not ask
	Out io.Writer
}

// Say prints a line.
func (e Dialogue) Say(format string, args ...any) { fmt.Fprintf(e.Out, format+"\n", args...) }

// Agreed asks a question to which yes is the proposal.
func (e Dialogue) Agreed(question string) (bool, error) { return e.confirm(question, "yes") }

// Insisted asks one to which no is the proposal.
func (e Dialogue) Insisted(question string) (bool, error) { return e.confirm(question, "no") }

func (e Dialogue) confirm(question, proposal string) (bool, error) {
	if e.Yes {
		return true, nil
	}
	if e.In == nil {
		return false, errors.New("nothing was changed, since there is no terminal to ask on: add --yes")
	}
	reply, err := ask(e.In, e.Out, question, proposal, yesOrNo)
	return err == nil && isYes(reply), err
}
