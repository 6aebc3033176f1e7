/* A small model of the lease, with the lease watch and the kernel fence, for spin. The names are
 * those of agent/lease, and S1 to S6 and S9 to S11 are the rules in the comment of that package.
 * `make model` checks the model. It also switches each protection off with -D, and then
 * spin must find a broken promise. docs/dev/testing.md says what is left out.
 *
 *   lease.pml    the state, the promises, the clock, and the start
 *   holder.pml   the agent of a candidate
 *   host.pml     PID 1 of a host: the lease watch, and the units
 *   arbiter.pml  the present arbiter, and Raft
 *
 * Time passes in ticks. The holder's clock is always slow and the arbiter's always fast,
 * by the greatest drift that is allowed: the worst case. No step of an agent or of the
 * network has to happen. An agent that does nothing hangs, is stopped, or has lost its
 * messages, and it need never die. Only the lease watch keeps time: the Clock waits for it.
 * With DISK_STALLS not even that does, so units may run for ever, and only the kernel is left.
 * With WAITS they may do so on purpose. pledge.pml, a model of its own, has S10 and S11.
 */

#ifndef STEPDOWN
#define STEPDOWN 1            /* holders may release their term */
#endif
#define HOSTS    2            /* candidates */

#ifndef MAXTERM
#define MAXTERM  3
#endif
#ifndef MAXEPOCH
#define MAXEPOCH 0            /* changes of Pause */
#endif

#ifndef TTL
#define TTL        4          /* ticks */
#endif
#define DRIFT      1          /* ticks in a TTL, both clocks together */
#define StopBefore 2
#define KillBefore 1
#define Lease      (TTL + DRIFT)
#ifdef NO_S3_WAIT
#define Wait       2
#else
#ifdef NO_DRIFT_MARGIN
#define Wait       (TTL)
#else
#define Wait       (TTL + DRIFT)  /* S3 */
#endif
#endif
#define Forever    15         /* the deadline of a holder while the cluster is paused */

/* The phases of a Holder. The model has one phase for Promoting and Master. */
#define Standby   0
#define Named     1
#define Master    2
#define Stopping  3
#define Releasing 4

/* The units of a host. Unless they are Down, the control plane is live. */
#define Down 0
#define Up   1
#define Ending 2              /* they are stopping, and may never finish */

/* The renewal between a Holder and its Arbiter. There is one at a time. */
#define Idle      0
#define Renewal   1           /* it is on its way */
#define Confirmed 2           /* a quorum has confirmed that the arbiter leads */
#define Acked     3           /* the answer is on its way */

/* PausePhase. It follows from the epoch. */
#define Running  0
#define Paused   1
#define Resuming 2
#define Pause(e) ((e) % 3)

/* Fact: the committed state. */
byte Term = 1;
byte HolderOf[MAXTERM + 1];   /* by term */
bit  Released;
byte Epoch;

/* What Raft may still commit. */
byte grant;                   /* 1 + the host that gets Term+1; 0 = none */
bit  release;

/* The present Arbiter. A previous one matters only while it has not noticed that it was
 * replaced: see reqPast, and "past" in arbiter.pml. */
bit  leading;                 /* Led: it knows everything that was committed */
byte wait;                    /* ticks until the wait of S3 ends */
#ifdef NO_RAFT_TERM
bit  past;                    /* a previous arbiter has not noticed that it was replaced */
bit  again;                   /* that one was elected again, and has not noticed the time between */
byte pastTerm;
byte pastWait;
#endif

/* Holder */
byte phase[HOSTS];
byte term[HOSTS];             /* the term that phase belongs to */
bit  deadline[HOSTS];         /* 1 = the deadline in the note; 0 = no lease */
bit  stepdown[HOSTS];         /* release the term after stopping */
bit  sawDown[HOSTS];          /* the agent has seen that the stopped units are down */
byte factTerm[HOSTS];         /* the newest Fact on its disk */
bit  factReleased[HOSTS];
byte factEpoch[HOSTS];

/* The renewal of each host */
byte req[HOSTS];
byte reqTerm[HOSTS];
byte reqEpoch[HOSTS];
byte reqEnd[HOSTS];           /* the deadline if it is acknowledged: t_send + TTL */
bit  reqPast[HOSTS];          /* Confirmed by an arbiter that was replaced since */
bit  reqLost[HOSTS];          /* the process that sent it has ended */
byte relMsg[HOSTS];           /* ReleaseAsked for this term is on its way */

/* The host: PID 1, units, /run/relevo/lease */
bit  alive[HOSTS];            /* the agent's process */
byte units[HOSTS];
byte noteTerm[HOSTS];
byte noteDeadline[HOSTS];
bit  noteStart[HOSTS];        /* units may be started */
bit  watch[HOSTS];            /* the lease watch runs, and kills the units at deadline - KillBefore */
bit  fenced[HOSTS];           /* the kernel silences the API at the noted deadline (S9) */

#define fact_names(h, t) (factTerm[h] == (t) && HolderOf[factTerm[h]] == (h) && !factReleased[h] && (t) != 0)
#define committed_names(h, t) (Term == (t) && HolderOf[Term] == (h) && !Released)
#define at_deadline(h, before) (noteDeadline[h] <= (before))
#define live(h) (units[h] != Down)
#if (defined(DISK_STALLS) || defined(WAITS)) && !defined(NO_KERNEL_FENCE)
#define counts(h) (live(h) && (!fenced[h] || noteDeadline[h] > 0))   /* it is heard */
#else
#define counts(h) live(h)
#endif
#define active(h) (live(h) || phase[h] == Master)

inline forget(h) {            /* the renewal was answered or lost */
	req[h] = Idle; reqTerm[h] = 0; reqEpoch[h] = 0; reqEnd[h] = 0; reqPast[h] = 0; reqLost[h] = 0
}

/* The promises that spin checks. */

inline starts(h) {            /* at most one control plane, and only in the committed term */
	units[h] = Up;
	assert(!counts(1 - h));
	assert(committed_names(h, noteTerm[h]))
}

inline commits() {            /* no control plane runs in the term that ends now */
	assert(!counts(0) && !counts(1))
}

inline renews(h) {            /* units that outlived their term are not heard again */
	assert(!counts(h) || committed_names(h, noteTerm[h]))
}

#include "holder.pml"
#include "host.pml"
#include "arbiter.pml"

/* The clock. */

inline older(x) {
	if
	:: x > 0 && x != Forever -> x--
	:: else
	fi
}

proctype Clock() {
	byte h;
	do
	:: d_step {
#if defined(NO_FENCE) || defined(DISK_STALLS) || defined(WAITS)
		true ->
#else
		!kill_due(0) && !kill_due(1) ->
#endif
		for (h : 0 .. HOSTS - 1) {
			older(noteDeadline[h]);
			older(reqEnd[h]);
			if              /* too late to help: the same as lost */
			:: req[h] != Idle && reqEnd[h] == 0 -> forget(h)
			:: else
			fi;
			if              /* the note has run out: the same as none */
			:: noteDeadline[h] == 0 -> noteTerm[h] = 0; noteStart[h] = 0
			:: else
			fi
		}
#ifdef NO_RAFT_TERM
		older(pastWait);
#endif
		older(wait);
		h = 0 }
	od
}

init {
	atomic {
		HolderOf[1] = 0;
		factTerm[0] = 1; factTerm[1] = 1;
		run Holder(0); run Holder(1); run PID1(0); run PID1(1);
		run Arbiter(); run Raft(); run Clock()
	}
}

/* Witnesses: states that the model must be able to reach. */
#ifdef SEE_FAILOVER
active proctype witness() { atomic { Term == 2 && HolderOf[2] == 1 && !Released && units[1] == Up -> assert(false) } }
#endif
#ifdef SEE_SILENCED
active proctype witness() { atomic { units[0] == Up && units[1] == Up -> assert(false) } }
#endif
#ifdef SEE_LAPSED
active proctype witness() { atomic { phase[0] == Named && deadline[0] && noteDeadline[0] == 0 && units[0] == Up -> skip }; atomic { phase[0] == Master && units[0] == Up -> assert(false) } }
#endif
#ifdef SEE_RETURN
active proctype witness() { atomic { Term == 3 && HolderOf[2] == 1 && HolderOf[3] == 0 && units[0] == Up -> assert(false) } }
#endif
#ifdef SEE_RESUME
active proctype witness() { atomic { Epoch == 3 && Term == 2 && units[1] == Up -> assert(false) } }
#endif
