/* Two hosts and a tiebreaker (P1 to P6), for spin. The names are those of agent/lease/pair.go.
 *
 * A tick is a round. In each, either host may or may not reach the tiebreaker, and the one assumption is that the standby
 * hears a claim if both do. A call and an answer may each be late for any time, or lost. Both agents may restart.
 * The clocks do not drift here; the simulator has that. All times are ages, which stop growing at Old.
 */

#define Grace 2
#define Span  2   /* claims in a row; the standby may miss one request fewer */
#define TTL   5
#define Old   (TTL + 1)

bit  bound = 1, ending;       /* the master */
byte covered, answered, streak;  /* since the covering call was sent, since the last answer; answered claims in a row */
byte echo;                    /* since the standby stamped that answer */
byte lease = TTL;             /* ticks that are left */
bit  alone;                   /* it has acknowledged a write that the standby lacks */

bit  bond = 1, doubt, took;   /* the standby */
byte called, watch, missed;   /* since the last call, since the stamp that it echoed; requests in a row without an answer */

bit  call, callBond, waits;   /* the call on its way, and whether the master still waits for its answer */
byte callEcho, sent;
bit  reply, replyBond;
byte replyStamp;

#ifdef PAIR_CLAIM_EARLY
#define ClaimFrom 0
#else
#define ClaimFrom Grace
#endif
#ifdef PAIR_SHORT_CLAIM
#define Needed 1
#else
#define Needed Span
#endif
#ifdef PAIR_NO_WAIT
#define Wait (TTL - 1)
#else
#define Wait TTL
#endif
#ifdef PAIR_CLAIM_LATE
#define inTime true
#else
#define inTime (covered < TTL)
#endif
#ifdef PAIR_DEAF
#define hears false
#else
#define hears (mReaches && claims)
#endif
#ifdef PAIR_BLIND
#define Tolerated Old
#else
#define Tolerated Span
#endif
#ifdef PAIR_FORGET_BOND
#define onDisk 0
#else
#define onDisk bound
#endif

#define older(x) x = (x < Old -> x + 1 : x)
#define claims   (answered >= ClaimFrom && inTime)

inline tick(mReaches, sReaches) {
	if
	:: bond && watch >= Grace ->
		missed = (sReaches -> 0 : (missed < Span -> missed + 1 : missed));
		doubt = doubt || missed >= Tolerated || (sReaches && hears)
	:: else
	fi;
	streak = (bound && claims && mReaches -> streak + 1 : 0);
	bound = bound && streak < Needed;
	lease = (lease > 0 -> lease - 1 : 0);
	older(covered); older(answered); older(echo); older(called); older(watch);
	callEcho = (call -> callEcho + (callEcho < Old) : 0);
	sent = (waits -> sent + (sent < Old) : 0);
	replyStamp = (reply -> replyStamp + (replyStamp < Old) : 0)
}

active proctype Pair() {
	bit mReaches;
	do
	:: d_step { mReaches = 0; tick(mReaches, 0) }
	:: d_step { mReaches = 0; tick(mReaches, 1) }
	:: d_step { mReaches = 1; tick(mReaches, 0); mReaches = 0 }
	:: d_step { mReaches = 1; tick(mReaches, 1); mReaches = 0 }

	:: d_step { !call && !reply -> call = 1; waits = 1; sent = 0; callBond = bound && !ending; callEcho = echo }  /* Call */
	:: d_step { call = 0; callEcho = 0 }
	:: d_step { waits = 0; sent = 0; reply = 0; replyStamp = 0 }
	:: d_step { ending = 1 }
	:: d_step { call && !took ->                                                                                 /* Called */
		bond = bond && callBond;
		called = 0;
		if
		:: callEcho < Grace -> watch = (callEcho < watch -> callEcho : watch); doubt = 0; missed = 0
		:: else
		fi;
		reply = waits; replyBond = bond; replyStamp = 0; call = 0; callEcho = 0 }
	:: d_step { reply && waits ->                                                                                /* Answered */
		bound = bound && replyBond;
		covered = sent; answered = 0; streak = 0; echo = replyStamp;
		lease = (sent < TTL && TTL - sent > lease -> TTL - sent : lease);
		reply = 0; waits = 0; sent = 0; replyStamp = 0 }
#ifdef PAIR_NO_COVER
	:: d_step { lease = TTL }
#endif
	:: d_step { !bound -> lease = TTL; alone = 1 }

	:: d_step { bound = onDisk; ending = 1; covered = Old; echo = Old; streak = 0; waits = 0; sent = 0; reply = 0; replyStamp = 0 }
	:: d_step { bond = 0 }

	:: d_step { bond && !doubt && called >= Wait && watch >= Grace -> took = 1 }                                 /* Lost */
	:: d_step { took -> assert(lease == 0 && !alone) }
#ifdef SEE_PAIR_TAKEOVER
	:: d_step { took -> assert(false) }
#endif
#ifdef SEE_PAIR_ALONE
	:: d_step { alone && bond -> assert(false) }
#endif
	od
}
