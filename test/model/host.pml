/* PID 1 of a host. It runs relevo.service with its ExecStopPost, the lease watch, and the
 * units with their ExecCondition. */

inline process_ends(h) {
	alive[h] = 0; sawDown[h] = 0; reqLost[h] = (req[h] != Idle);
	/* A renewal without a receiver only makes the arbiter wait longer. */
	if
	:: req[h] == Acked -> forget(h)
	:: else
	fi;
	deadline[h] = 0; stepdown[h] = 0; term[h] = 0;
#ifdef FORGET_RELEASE
	phase[h] = Standby
#else
	if
	:: phase[h] == Releasing -> term[h] = factTerm[h]   /* the release is on disk */
	:: else -> phase[h] = Standby
	fi
#endif
}

inline fence(h) {             /* relevo fence: it goes by the note */
	if
	:: noteTerm[h] != 0 && noteDeadline[h] != Forever -> watch[h] = 1
	:: else
	fi
}

#ifdef NO_NOTE_START
#define may_start(h) true
#else
#define may_start(h) noteStart[h]
#endif
#define kill_due(h) (watch[h] && at_deadline(h, KillBefore) && live(h))

proctype PID1(byte h) {
	do
	/* The agent crashes, or PID 1 kills it because it gave no sign of life. */
	:: d_step { alive[h] -> process_ends(h);
#ifndef NO_FENCE
		fence(h)
#endif
		}
	:: d_step { !alive[h] ->                    /* NewHolder, then the Fact on disk */
		alive[h] = 1;
		if
		:: phase[h] == Releasing
		:: else ->
			term[h] = noteTerm[h];
			if
			:: noteTerm[h] != 0 && noteDeadline[h] > 0 -> phase[h] = Named; deadline[h] = 1
			:: else -> term[h] = 0
			fi;
		fi;
		onFact(h, 0);
		enforce(h) }
	/* Restart=, a person or the takeover starts units. ExecCondition= asks `relevo lease held`. */
#ifdef NO_EXEC_CONDITION
	:: d_step { !live(h) -> starts(h) }
#else
	:: d_step { !live(h) && noteTerm[h] != 0 && noteDeadline[h] > 0 && may_start(h) -> starts(h) }
#endif
	:: d_step { units[h] == Ending -> units[h] = Down }
	:: d_step { units[h] == Up -> units[h] = Down }           /* a crash */
	:: d_step { watch[h] && at_deadline(h, StopBefore) && units[h] == Up -> units[h] = Ending }
	:: d_step { kill_due(h) -> units[h] = Down }
	/* A power cut, and the boot after it. */
	:: d_step { alive[h] || live(h) || noteTerm[h] != 0 -> process_ends(h); units[h] = Down; ClearLease(h) }
	od
}
