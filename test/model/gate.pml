/* A small model of the synchronous copy, for spin: S7 and S8 in the comment of agent/lease.
 * One master, two standbys, and the arbiter. There is no clock. The master may go on for ever,
 * also after the next term was given: no write depends on its lease. Each message may be late,
 * lost or repeated, and any standby may be found late at any time. A set is a mask of bits.
 */

#define WRITES 2
#define SETS   3              /* that the master may ask for */
#define bit_of(s) (1 << (s))

/* The data. */
byte head;                    /* the master's newest revision */
byte acknowledged;            /* the newest that a client was told */
byte has[2];                  /* of each standby */

/* Gate. Without a standby to wait for it is open. */
byte waits, asked, leaving;
byte confirmed[2];
byte base, lastID;
byte open;                    /* the requests after this ID may still be committed */
bit  unsure;

/* The requests on their way, by ID. */
byte askBase[SETS + 1], askSet[SETS + 1];

/* The committed state, and what the arbiter has proposed. */
byte ID, Set;
byte Next;                    /* 1 + the standby that has the next term; 0 = none */
byte recording;               /* an ID; 0 = none */
byte proposed;                /* like Next */

#define has_confirmed(s, r) (!(waits & bit_of(s)) || confirmed[s] >= (r))
#define belongs(s) ((waits & ~leaving & bit_of(s)) && ((asked & bit_of(s)) || confirmed[s] >= acknowledged) -> bit_of(s) : 0)

/* The promise: a term that was given while there were confirmers has every acknowledged write. */
inline promise() { assert(Next == 0 || Set == 0 || has[Next - 1] >= acknowledged) }

inline drop() {               /* stop waiting for those that leave, as far as no set may have them */
#ifdef GO_ON_BEFORE_REMOVAL
	waits = waits & ~leaving; asked = asked & waits;
#else
	waits = waits & ~(leaving & ~asked);
#endif
	leaving = leaving & waits
}

active proctype Master() {
	do
	:: d_step { head < WRITES -> head++ }
	:: d_step { acknowledged < head && !unsure && has_confirmed(0, acknowledged + 1) && has_confirmed(1, acknowledged + 1) ->
		acknowledged++; promise() }
	:: d_step { lastID < SETS ->                               /* AskConfirmers */
		lastID++; askBase[lastID] = base;
#ifdef RECORD_BEFORE_CATCHING_UP
		askSet[lastID] = waits & ~leaving;
#else
		askSet[lastID] = belongs(0) | belongs(1);
#endif
		asked = asked | askSet[lastID] }
	:: d_step { ID != base ->                                  /* Recorded */
		base = ID;
		if
		:: ID > open -> asked = askSet[ID]; open = lastID; unsure = 0; drop()
		:: else
		fi }
	:: d_step { waits != 0 ->                                  /* the agent dies, and the rule stays */
		waits = 0; asked = 0; leaving = 0; base = 0; open = lastID;
#ifndef GO_ON_AFTER_RESTART
		unsure = 1
#endif
		}
	od
}

active [2] proctype Standby() {
	byte s = _pid - 1;
	do
	:: d_step { Next == 0 && has[s] < head -> has[s]++ }
	:: d_step { confirmed[s] < has[s] -> confirmed[s]++ }      /* Offered */
	:: d_step { !unsure && !(waits & bit_of(s)) -> waits = waits | bit_of(s) }
	:: d_step { waits & ~leaving & bit_of(s) -> leaving = leaving | bit_of(s); drop() }   /* Late */
	:: d_step { leaving & bit_of(s) -> leaving = leaving & ~bit_of(s) }                     /* it has caught up */
	od
}

inline takes(i) { i <= lastID && askBase[i] == ID && ID != i && recording == 0 && proposed == 0 -> recording = i }

#ifdef PROMOTE_OUTSIDE
#define may_follow(s) true
#else
#define may_follow(s) (Set == 0 || (Set & bit_of(s)))
#endif
#ifdef GRANT_WHILE_RECORDING
#define may_propose (proposed == 0)
#else
#define may_propose (proposed == 0 && recording == 0)
#endif

active proctype Arbiter() {
	do
	:: d_step { takes(1) }
	:: d_step { takes(2) }
	:: d_step { takes(3) }
	:: d_step { may_propose && may_follow(0) -> proposed = 1 }
	:: d_step { may_propose && may_follow(1) -> proposed = 2 }
	:: d_step { recording != 0 && Next == 0 -> ID = recording; Set = askSet[ID]; recording = 0 }
	:: d_step { proposed != 0 && Next == 0 -> Next = proposed; promise() }
	:: d_step { Next == 0 && (recording != 0 || proposed != 0) -> recording = 0; proposed = 0 }   /* a new arbiter */
	od
}

#ifdef SEE_PROTECTED
active proctype witness() { atomic { Next != 0 && Set != 0 && ID > 1 && acknowledged == WRITES -> assert(false) } }
#endif
