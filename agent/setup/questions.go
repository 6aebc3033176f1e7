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

// ErrNoAnswer means that Ctrl-C, a signal or the end of the input has cut a question short. The command has to end.
var ErrNoAnswer = errors.New("no answer")

// ErrNoTerminal means that a question about a change could not be asked.
var ErrNoTerminal = errors.New("nothing was changed, since there is no terminal to ask on, or the output is for a script: add --yes")

// Unfinished is for a question that comes after a change. If err is [ErrNoAnswer], it says what is done and what is
// not, in the place of the advice to run the command again. Any other error stays as it is.
func Unfinished(err error, state string) error {
	if errors.Is(err, ErrNoAnswer) {
		return fmt.Errorf("%w: %s", ErrNoAnswer, state)
	}
	return err
}

// ask prints a question and returns the first answer that check accepts. An empty answer means
// the proposal, and so does In == nil: there is no terminal to ask on.
func (e Dialogue) ask(text, proposal string, check func(string) error) (string, error) {
	if e.In == nil {
		return proposal, check(proposal)
	}
	for range 5 {
		line, err := e.Prompt(fmt.Sprintf("%s [%s]", text, proposal))
		if err != nil {
			return "", err
		}
		answer := cmp.Or(line, proposal)
		err = check(answer)
		if err == nil {
			return answer, nil
		}
		e.Say("  %s", sanitize.Printable(err.Error()))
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

// Prompt prints a question, and returns the line that is typed, without the space around it. Every answer is read
// here. In must not be nil.
func (e Dialogue) Prompt(question string) (string, error) {
	fmt.Fprintf(e.Out, "%s: ", question)
	line, err := e.In.ReadString('\n')
	if err != nil { // A line without its Enter is no answer either.
		fmt.Fprintln(e.Out)
		return "", fmt.Errorf("%w (%w): run the command again; with --yes no questions are asked", ErrNoAnswer, err)
	}
	return strings.TrimSpace(line), nil
}

// Agreed asks a question to which yes is the proposal.
func (e Dialogue) Agreed(question string) (bool, error) { return e.confirm(question, "yes") }

// Insisted asks one to which no is the proposal.
func (e Dialogue) Insisted(question string) (bool, error) { return e.confirm(question, "no") }

func (e Dialogue) confirm(question, proposal string) (bool, error) {
	if e.Yes {
		return true, nil
	}
	if e.In == nil {
		return false, ErrNoTerminal
	}
	return e.askYes(question, proposal)
}

// askYes is [Dialogue.ask] for yes or no.
func (e Dialogue) askYes(question, proposal string) (bool, error) {
	reply, err := e.ask(question, proposal, yesOrNo)
	return err == nil && isYes(reply), err
}
