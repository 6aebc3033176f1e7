/* The Arbiter, which grants the lease. See agent/lease/arbiter.go and renewal.go. */

/* refuseReason: S2, before a quorum has confirmed. */
#ifdef NO_TERM_CHECK
#define names_for(h) true
#else
#define names_for(h) committed_names(h, reqTerm[h])
#endif
#ifdef ACK_WHILE_PROPOSED
#define giving false
#else
#define giving (grant != 0 || release)
#endif
#ifdef GRANT_WHILE_PAUSED
#define may_grant true
#else
#define may_grant (Pause(Epoch) == Running)
#endif

inline answer(h) {
	req[h] = Acked; reqPast[h] = 0;
	if
	:: reqLost[h] -> forget(h)
	:: else
	fi
}

inline ack(h) {
	wait = Wait;              /* on its own clock */
	if                        /* the holder knows that the pause ends: ProposeResumed */
	:: Pause(Epoch) == Resuming && reqEpoch[h] == Epoch && Epoch < MAXEPOCH -> Epoch++
	:: else
	fi;
	answer(h)
}

inline replaced(h) {          /* it does not acknowledge a term that it was giving away */
	if
	:: req[h] == Confirmed && (giving || !names_for(h)) -> forget(h)
	:: req[h] == Confirmed && !(giving || !names_for(h)) -> reqPast[h] = 1
	:: else
	fi
}

#define due (leading && grant == 0 && !release && Term < MAXTERM && (Released || wait == 0) && may_grant)
#define past_due (again && grant == 0 && Term == pastTerm && Term < MAXTERM && pastWait == 0 && may_grant)

proctype Arbiter() {
	do
	:: d_step { !leading && grant == 0 && !release ->
#ifdef NO_RAFT_TERM
		again = 0;
#endif
		leading = 1; wait = Wait }

	/* A renewal arrives, and a quorum confirms. Then the answer goes out. Between the two
	 * time may pass, and the arbiter may be replaced. */
	:: d_step { leading && req[0] == Renewal && names_for(0) && !giving -> req[0] = Confirmed }
	:: d_step { leading && req[1] == Renewal && names_for(1) && !giving -> req[1] = Confirmed }
	:: d_step { req[0] == Confirmed && !reqPast[0] && leading && names_for(0) && !giving -> ack(0) }
	:: d_step { req[1] == Confirmed && !reqPast[1] && leading && names_for(1) && !giving -> ack(1) }

	/* An arbiter that was replaced still answers what a quorum had confirmed before. */
	:: d_step { req[0] == Confirmed && reqPast[0] -> answer(0) }
	:: d_step { req[1] == Confirmed && reqPast[1] -> answer(1) }
#ifdef NO_CONFIRM
	:: d_step { req[0] == Renewal -> answer(0) }
	:: d_step { req[1] == Renewal -> answer(1) }
#endif

	/* ReleaseAsked. The message may come late, and more than once. */
	:: d_step { leading && grant == 0 && !release &&
		(relMsg[0] != 0 && committed_names(0, relMsg[0]) || relMsg[1] != 0 && committed_names(1, relMsg[1])) -> release = 1 }

	/* Judge: the wait of S3 has ended, or the term was released. */
	:: d_step { due -> grant = 1 }
	:: d_step { due -> grant = 2 }
#ifdef NO_RAFT_TERM
	:: d_step { past_due -> grant = 1 }
	:: d_step { past_due -> grant = 2 }
#endif
	:: d_step { leading && Pause(Epoch) == Resuming && Released && Epoch < MAXEPOCH -> Epoch++ }
	od
}

/* Raft: one state on which all voters agree, and an arbiter that may change at any time. */

inline elect() {
	replaced(0);
	replaced(1);
	leading = 0; wait = 0
}

proctype Raft() {
	do
	:: d_step { grant != 0 ->                   /* applied if the Fact still allows it */
		if
		:: !may_grant
		:: else ->
			commits();
			assert(Pause(Epoch) == Running);
			assert(Term < MAXTERM);
			Term++; HolderOf[Term] = grant - 1; Released = 0;
			relMsg[0] = 0; relMsg[1] = 0;       /* they belong to an old term, and have no effect any more */
			if
			:: leading -> wait = Wait
			:: else
			fi
		fi;
		grant = 0 }
	:: d_step { release -> commits(); Released = 1; release = 0; relMsg[0] = 0; relMsg[1] = 0 }
	/* An election. Entries that were not committed may be lost. */
	:: d_step { leading || grant != 0 || release -> elect() }
	:: d_step { grant != 0 || release -> elect(); grant = 0; release = 0 }
#ifdef NO_RAFT_TERM
	:: d_step { leading -> past = 1; pastTerm = Term; pastWait = wait; elect(); again = 0 }
	:: d_step { past && !leading -> again = 1 }
#endif
	/* A person pauses the cluster, or asks to resume. */
	:: d_step { leading && Pause(Epoch) != Resuming && Epoch < MAXEPOCH -> Epoch++ }
	od
}
