package api

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
)

// Finding is the result of one check: of this host, or before a planned change.
type Finding struct {
	Check  string `json:"check"`
	Result string `json:"result"` // ok, warning, wrong, unknown
	What   string `json:"what"`
	Do     string `json:"do,omitempty"` // advice
}

// Results of a check.
const (
	FindingOK      = "ok"
	FindingWarning = "warning" // it works, but a person should know
	FindingWrong   = "wrong"   // it does not work, or prevents the change
	FindingUnknown = "unknown" // it could not be found out
)

// Checked returns a Finding: ok with the text ok, or wrong with err and the advice do.
func Checked(name string, err error, ok, do string) Finding {
	if err != nil {
		return Finding{name, FindingWrong, err.Error(), do}
	}
	return Finding{Check: name, Result: FindingOK, What: ok}
}

// Doctor lists what the other members found when they checked the host that was asked.
type Doctor struct {
	Findings []Finding `json:"findings"`
}

// Doctor asks the agent to check its host, with the other members. It reports findings as they arrive.
func (c *Client) Doctor(ctx context.Context, report func(...Finding)) error {
	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	resp, err := c.Send(ctx, http.MethodGet, "doctor?stream", nil)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return c.decode(resp, http.MethodGet, "doctor", nil)
	}
	for parts := json.NewDecoder(resp.Body); ; {
		var part Doctor
		switch err := parts.Decode(&part); {
		case err == io.EOF:
			return nil
		case err != nil:
			return c.explain("doctor", err)
		}
		report(part.Findings...)
	}
}
