/* The Holder: the agent of a candidate. See agent/lease/holder.go and holder_term.go. */

inline ClearLease(h) {
	noteTerm[h] = 0; noteDeadline[h] = 0; noteStart[h] = 0; watch[h] = 0; fenced[h] = 0
}

inline SetLease(h, end) {
	noteTerm[h] = term[h]; noteDeadline[h] = end; deadline[h] = 1;
	noteStart[h] = (phase[h] == Master);
#ifndef WATCH_AFTER_EXIT
	watch[h] = watch[h] || phase[h] == Master;
#endif
	fenced[h] = 1; renews(h)
}

inline stop(h) {              /* Demote */
	if
	:: phase[h] != Stopping ->
		phase[h] = Stopping;
		noteStart[h] = 0;
		if
		:: units[h] == Up -> units[h] = Ending
		:: else
		fi
	:: else
	fi
}

inline stopped(h) {           /* the units are down, and nothing starts them again */
	ClearLease(h);
	deadline[h] = 0;
	if
	:: !fact_names(h, term[h]) ->
		phase[h] = Standby; stepdown[h] = 0;
		if
		:: fact_names(h, factTerm[h]) -> term[h] = factTerm[h]; phase[h] = Named
		:: else
		fi
	:: else ->
		if
		:: stepdown[h] -> phase[h] = Releasing
		:: else -> phase[h] = Named
		fi
	fi
}

#ifdef WAITS
#define waits(h) (fenced[h] && units[h] == Up)   /* for any time; the watch may stop them whenever it likes */
#else
#define waits(h) false
#endif

inline enforce(h) {           /* S1 and S5, after every event */
	if
	:: deadline[h] && at_deadline(h, StopBefore) && (phase[h] == Master || phase[h] == Named) && !waits(h) -> stop(h)
#ifdef WAITS
	:: deadline[h] && waits(h) && (phase[h] == Master || phase[h] == Named) ->
		if
		:: noteDeadline[h] == 0 -> phase[h] = Named
		:: else
		fi
#endif
	:: else
	fi
}

inline onPause(h, was) {      /* after a Fact, or after a restart */
	if
	:: deadline[h] && noteDeadline[h] > 0 && was != factEpoch[h] ->
		if
		:: Pause(factEpoch[h]) == Paused -> SetLease(h, Forever)
		:: Pause(factEpoch[h]) != Paused && noteDeadline[h] == Forever -> SetLease(h, Lease)
		:: else
		fi
	:: else
	fi
}

inline onFact(h, was) {       /* factTerm, factReleased, factEpoch are new */
	if
	:: fact_names(h, factTerm[h]) && term[h] != factTerm[h] ->
		term[h] = factTerm[h]; deadline[h] = 0; stepdown[h] = 0;
		if
		:: phase[h] == Master || phase[h] == Stopping || live(h) -> stop(h)
		:: else -> phase[h] = Named
		fi
#ifndef NO_TERM_CHECK
	:: !(fact_names(h, factTerm[h]) && term[h] != factTerm[h]) && phase[h] != Standby && !fact_names(h, term[h]) ->
		if
		:: phase[h] == Releasing && factTerm[h] == term[h] -> phase[h] = Standby
		:: else ->
			if
			:: phase[h] == Stopping || active(h) -> stop(h)
			:: else -> phase[h] = Standby; ClearLease(h)
			fi
		fi;
		deadline[h] = 0; stepdown[h] = 0
#endif
	:: else ->
		if
		:: phase[h] == Standby && live(h) -> stop(h)
		:: else
		fi;
	fi;
	onPause(h, was)
}

proctype Holder(byte h) {
	byte was;
	do
	:: d_step { alive[h] && (factTerm[h] != Term || factReleased[h] != Released || factEpoch[h] != Epoch) ->
		was = factEpoch[h];
		factTerm[h] = Term; factReleased[h] = Released; factEpoch[h] = Epoch;
		onFact(h, was); enforce(h); was = 0 }

	:: d_step { alive[h] && phase[h] != Standby && phase[h] != Releasing && fact_names(h, term[h]) ->
		enforce(h);           /* SendRenewal. An older one that is on its way counts as lost. */
		req[h] = Renewal; reqTerm[h] = term[h]; reqEpoch[h] = factEpoch[h];
		reqEnd[h] = Lease; reqPast[h] = 0; reqLost[h] = 0 }

	:: d_step { alive[h] && req[h] == Acked ->
		if                    /* S1: from the moment of sending */
		:: !reqLost[h] && fact_names(h, reqTerm[h]) && reqTerm[h] == term[h] && phase[h] != Releasing && phase[h] != Standby ->
			was = reqEnd[h];
			if
			:: Pause(factEpoch[h]) == Paused && reqEpoch[h] == factEpoch[h] -> was = Forever
			:: else
			fi;
			if
			:: deadline[h] && was <= noteDeadline[h]
			:: else ->
				if
				:: phase[h] == Named && was > StopBefore -> phase[h] = Master   /* S4: Promote */
				:: else
				fi;
				SetLease(h, was)
			fi;
			was = 0
		:: else
		fi;
		forget(h);
		enforce(h) }

	:: d_step { alive[h] && phase[h] == Stopping && !live(h) && !sawDown[h] -> sawDown[h] = 1; enforce(h) }
	:: d_step { alive[h] && sawDown[h] -> sawDown[h] = 0; stopped(h); enforce(h) }   /* Units{false} */

	:: d_step { STEPDOWN && alive[h] && (phase[h] == Named || phase[h] == Master) && !stepdown[h] ->
		stepdown[h] = 1;      /* StepDown: a person, a shutdown, or a failed promotion */
		if
		:: phase[h] == Named && !live(h) -> stopped(h)
		:: else -> stop(h)
		fi;
		enforce(h) }

	:: d_step { alive[h] && phase[h] == Releasing && fact_names(h, term[h]) -> relMsg[h] = term[h]; enforce(h) }

	:: d_step { alive[h] && deadline[h] && at_deadline(h, StopBefore) -> enforce(h) }   /* Tick */
#ifdef NO_FIRST_ACK
	:: d_step { alive[h] && phase[h] == Named && !deadline[h] -> phase[h] = Master; SetLease(h, Lease); enforce(h) }
#endif
	od
}
