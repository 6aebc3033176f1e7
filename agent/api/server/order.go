package server

import (
	"encoding/json"
	"fmt"
	"net/http"

	"relevo.dev/relevo/agent/api"
)

const pathDo = "/v1/do"

// maxOrder limits the body of a request that changes something.
const maxOrder = 4 << 10

// handleOrders registers the request for orders. It checks the role that the verb needs.
func (s *Server) handleOrders(mux *http.ServeMux) {
	handle(mux, http.MethodPost, pathDo, func(w http.ResponseWriter, r *http.Request) {
		who, _ := api.WhoOf(r.Context())
		var o api.Order
		dec := json.NewDecoder(http.MaxBytesReader(w, r.Body, maxOrder))
		dec.DisallowUnknownFields()
		if err := dec.Decode(&o); err != nil {
			writeFailure(w, http.StatusBadRequest, api.Unsupported("the order is not understood: "+err.Error()))
			return
		}
		if err := who.May(o.Action(), s.cfg.Node, o.Nodes()...); err != nil {
			s.deny(w, who, o.Action(), err)
			return
		}
		if !api.LowestRole(o.Action()).Includes(api.Operator) {
			writeError(w, http.StatusBadRequest, fmt.Sprintf("%.40q is a question, not an order", o.Verb))
			return
		}
		switch {
		case who.Remote:
			o.By = who.Name + " from " + who.From
		case who.Role != api.Admin || o.By == "": // only an admin may name the person behind sudo
			o.By = who.Name
		}
		e := api.Event{Who: who, Action: o.Action(), Target: o.To, Outcome: api.Carried, Why: o.Why}
		if !who.Remote && who.Role == api.Admin {
			e.Who.Name = o.By // the person behind sudo
		}
		dryRun, err := o.IsDryRun()
		var d api.Done
		if err == nil {
			d, err = s.cfg.Source.Do(r.Context(), o)
		}
		if err != nil {
			e.Outcome, e.Why = api.Refused, err.Error()
		}
		if !dryRun {
			s.report(e)
		}
		if err != nil {
			writeFailure(w, http.StatusConflict, err)
			return
		}
		writeJSON(w, d)
	})
}
