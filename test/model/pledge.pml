/* Pledges (S10) and the clearing of the next holder (S11), for spin. The names are those of
 * agent/lease/pledge.go. lease.pml shows that the arbiter's own acks are safe, so here the old
 * holder lives on pledges alone, and term 2 may be committed at any moment.
 *
 * Three voters may restart at any time, and forget all but their log. Any message may be late for
 * any time. The holder's clock is slow and the voters' fast, by the greatest drift.
 */

#define VOTERS 3
#define TTL    1
#define Lease  (TTL + 1)
#define Wait   (TTL + 1)

bit  committed;               /* term 2 */
bit  logged[VOTERS];          /* on the disk: the log has term 2 */
bit  applied[VOTERS];         /* in memory: the state names the new holder */
bit  fresh[VOTERS];           /* in memory: it has applied all that its log had at its start */
byte until[VOTERS];           /* in memory: ticks until the pledge ends, or one that it may have forgotten */

byte deadline;                /* ticks until the kernel silences the old holder */
byte round;                   /* the deadline if the round under way succeeds: t_send + TTL */
bit  pledged[VOTERS];         /* in that round */
bit  cleared[VOTERS];         /* an answer to the arbiter, which may arrive at any later time */
bit  acked;                   /* the new holder has its lease */

#define majority(set) (set[0] + set[1] + set[2] >= 2)

#ifdef NO_CATCH_UP
#define caught_up(v) true
#else
#define caught_up(v) (!logged[v] || applied[v])
#endif
#ifdef CLEAR_UNKNOWN_TERM
#define knows(v) committed
#else
#define knows(v) applied[v]
#endif
#ifdef CLEAR_WHILE_PLEDGED
#define Binds 0
#else
#define Binds Wait
#endif
#ifdef FORGET_PLEDGES
#define Blind 0
#else
#define Blind Wait
#endif

proctype Voter(byte v) {
	do
	:: d_step { !logged[v] -> logged[v] = 1 }
	:: d_step { logged[v] && committed && !applied[v] -> applied[v] = 1 }
	:: d_step { !fresh[v] && caught_up(v) -> fresh[v] = 1 }
	:: d_step { round > 0 && fresh[v] && !applied[v] -> pledged[v] = 1; until[v] = Binds }  /* Pledge */
	:: d_step { knows(v) && until[v] == 0 -> cleared[v] = 1 }                               /* Clear */
	:: d_step { applied[v] = 0; fresh[v] = 0; until[v] = Blind }                            /* a restart */
	od
}

inline older(x) {
	if
	:: x > 0 -> x--
	:: else
	fi
}

init {
	byte v;
	atomic { run Voter(0); run Voter(1); run Voter(2) };
	do
	:: d_step { round = Lease; pledged[0] = 0; pledged[1] = 0; pledged[2] = 0 }             /* AskPledges */
	:: d_step { majority(pledged) && round > deadline -> deadline = round; assert(!acked) } /* Pledged */
	:: d_step { majority(logged) -> committed = 1 }
	:: d_step { majority(cleared) -> acked = 1; assert(deadline == 0) }
	:: d_step {
		older(deadline); older(round);
		for (v : 0 .. VOTERS - 1) { older(until[v]) }
		v = 0 }
#ifdef SEE_OUTLASTED
	:: d_step { committed && deadline > 0 -> assert(false) }
#endif
#ifdef SEE_CLEARED
	:: d_step { acked && majority(pledged) -> assert(false) }
#endif
	od
}
