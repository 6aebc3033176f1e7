//go:build e2e

package web

import (
	"net/http"
	"sync/atomic"
	"testing"

	"relevo.dev/relevo/agent/api"
)

func TestArrowKeysStayInTheAnswers(t *testing.T) {
	answers, _ := household()
	s := openHousehold(t, answers)
	s.Press("Services")
	s.Press("Protect all")
	s.Focus("No: wait")
	for _, answer := range []string{"After five minutes", "After 25 s"} {
		s.ArrowDown()
		s.See("Afterwards, if its host fails")
		s.Wait("document.activeElement.checked && document.activeElement.labels[0].textContent.startsWith('" + answer + "')")
	}
}

func TestBackClosesTheDialog(t *testing.T) {
	answers, _ := household()
	s := openHousehold(t, answers)
	s.Press("Services")
	s.Press("Protect all")
	s.Eval("history.back()")
	s.Wait("document.getElementById('view-overview') && !document.querySelector('dialog[open]')")
}

func TestOvertakenDialogIsWithdrawn(t *testing.T) {
	answers, _ := household()
	status := answers["status"].(api.Status)
	status.Workloads.Losses = []api.Loss{{App: "ns.wiki", Host: "pi3"}}
	status.Problems = []api.Problem{{Code: api.CodeWorkloadsMoved, Values: api.Values{Node: "pi3", Name: "wiki"}}}
	answers["status"] = status
	c := openChanging(t, answers, func(api.Order) api.Done { return api.Done{Unchanged: true} })
	c.Press("Keep the present data: wiki")
	c.Press("Keep the present data")
	c.See("this plan no longer holds")
}

func TestLoginOutlastsAReload(t *testing.T) {
	answers := crowd(3, 7)
	session := answers["login"]
	var first atomic.Value
	answers["login"] = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		secret := r.Header.Get(browserHeader)
		switch {
		case first.CompareAndSwap(nil, secret):
			decode(w, r, new(api.Login)) // Only then does the server notice that the browser has left.
			<-r.Context().Done()
		case secret != "" && secret == first.Load():
			answer(w, http.StatusOK, session)
		default:
			fail(w, http.StatusGone, "used already")
		}
	})
	b, _, _ := logIn(t, answers)
	for first.Load() == nil {
		b.See("Asking the cluster")
	}
	b.Call("Page.reload", nil, nil)
	b.Wait("document.querySelector('.verdict') && !location.hash")
}
