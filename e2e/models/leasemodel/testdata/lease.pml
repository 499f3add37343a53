/*
 * The lease protocol of docs/dev/leases.md for one node, its witnesses and the controllers.
 *
 * Time is discrete. Every point in time is stored as the ticks that are left until then, and stops at 0, so the state is finite
 * although a run has no end. No step is ever forced: a message may wait for any number of ticks or for ever, and so may a process.
 * That covers loss, delay, partitions and a paused leader. Only the supervisors are punctual: tasks run while deadline > 0.
 *
 * Define one SCENARIO_, and at most one FLAW_ or GOAL_. A flaw breaks one rule and must violate an assertion. A goal asserts that
 * something useful never happens, and must be violated too.
 */

#include "scenarios.pml"

#define WINDOW    1 /* the fence window */
#define DEADLINE  2 /* a lease and a fence window */
#define EXTENSION 3

/* With DRIFT, the node's clock may lose one tick in any extension. The leader and the witnesses then wait a tick longer. */
#ifdef FLAW_NO_DRIFT_MARGIN
#define CONFIRM_AFTER DEADLINE
#else
#define CONFIRM_AFTER (DEADLINE + DRIFT)
#endif
#ifdef FLAW_EXTENSION_WITHOUT_MARGIN
#define RECORDED EXTENSION
#else
#define RECORDED (EXTENSION + DRIFT)
#endif

#define MAX(a, b)        ((a) > (b) -> (a) : (b))
#define COUNT_DOWN(left) left = ((left) > 0 -> (left) - 1 : 0)

/* A group of witnesses is a bit mask. */
#define BIT(w)         (1 << (w))
#define HAS(group, w)  (((group) >> (w)) & 1)
#define SIZE(group)    (HAS(group, 0) + HAS(group, 1) + HAS(group, 2))
#define ADD(group, w)  group = group | BIT(w)
#define DROP(group, w) group = group & ~BIT(w)

/* ---- The replicated state (fsm/parts/nodes/witnesses.go) ---- */

byte leader;                  /* the controller whose entries commit */
byte oldest, newest;          /* the versions of the node's sets; equal if it has one */
byte members[SETS] = FIRST_SET; /* by version; none means that the node polls its peers */
byte assignedEpoch[SETS * WITNESSES]; /* by version and witness */
byte epoch[WITNESSES];
byte markedOff;               /* the witnesses for which isPoweredOff holds */

#define POLLS(version) (members[version] == 0)
#define MAY_POLL       (POLLS(oldest) || POLLS(newest))

/* ---- The node ---- */

byte deadline = DEADLINE;
byte list, savedList;         /* the version of its witnesses, in memory and on disk */
byte seen;                    /* the newest version in the state that it has seen */
bool savedThreshold = (FIRST_SET == 0); /* the file has the outage limit, so any program can poll */
bool isConfirmed;             /* Extender.confirmed */
byte ownExtension;            /* the end of its own extensions in its register */
bool isOldAgent = STARTS_OLD;
bool hasJoined = true;
byte steadyFor;               /* until its clock can lose another tick */

/* Its request for an extension (witness.Round). */
byte roundLeft;               /* the deadline that the round would give; 0 if there is no round */
byte roundMembers, agreed;

/* Its Sync. */
mtype = { IDLE, SENT, HEARD, COMMITTED, GRANTED };
mtype sync = IDLE;
byte sentLeft, heardLeft;     /* the deadline, counted from sending and from receiving */
byte heardBy;
byte syncReport;

/* A Sync reports the version that is confirmed, or one of these. */
#define NO_REPORT        0
#define OLD_AGENT        254
#define OLD_AGENT_ERASED 255 /* it has rewritten the file, which erases the saved list */

/* ---- The witnesses (witness.Register) ---- */

byte recorded[WITNESSES];     /* the end of the node's last extension */
byte onDisk[WITNESSES];       /* the same in the file "extensions" */
byte off;                     /* their machines are off */
byte unjoined;                /* the instance in the state is over */

/* ---- A controller's memory of its term (liveness.Tracker) ---- */

typedef Tracker {
	byte granted = CONFIRM_AFTER;  /* until the node is Expired */
	byte report;              /* of the newest Sync */
	byte oldAgentWait;        /* until an extension from before the downgrade has ended */
	byte outageHold;          /* lastOverLimit */
	byte pollerHold;          /* keptRunningAt, as set above the limit */
	byte pollHold;            /* keptRunningAt */

	/* The last question to the witnesses. */
	bool isFinal;
	byte asked, answered;
	byte answerEpoch[WITNESSES];
	byte quiet;               /* the last extension of these ended before the question */

	/* forgetfulSince */
	byte forgetfulKey[WITNESSES]; /* 0 for no entry */
	byte forgetfulWait[WITNESSES];
	byte waitedOut;           /* the wait for these ended before the question */
}
Tracker tracker[CONTROLLERS];

byte bootsLeft = BOOTS, changesOfAgentLeft = CHANGES_OF_AGENT;
#ifdef GOAL_SURVIVES
byte sinceGrant;
#endif

hidden byte i, key, cleared, isOldestClear;

inline endSync()  { sync = IDLE; sentLeft = 0; heardLeft = 0; heardBy = 0; syncReport = NO_REPORT }
inline endRound() { roundLeft = 0; roundMembers = 0; agreed = 0 }

inline discardInquiry(t) {
	t.isFinal = false; t.asked = 0; t.answered = 0; t.quiet = 0; t.waitedOut = 0;
	for (i : 0 .. WITNESSES - 1) { t.answerEpoch[i] = 0; t.forgetfulKey[i] = 0; t.forgetfulWait[i] = 0 }
}

/* ---- Witness ---- */

#define W _pid

/* A witness never refuses here. A refusal is a lost answer to the node, so safety does not rest on revocation. */
#ifdef FLAW_UNJOINED_WITNESS_AGREES
#define MAY_AGREE (!HAS(off, W))
#else
#define MAY_AGREE (!HAS(unjoined, W))
#endif

/* Only the provider's listing shows that a released machine is gone. A site's programs confirm nothing. */
#ifdef FLAW_RELEASE_COUNTS_AS_OFF
#define MAY_BE_MARKED_OFF true
#else
#define MAY_BE_MARKED_OFF HAS(unjoined, W)
#endif

/*
 * The leader adds the time that is left to the arrival of the answer, and compares that with the time of its question. Delay can only
 * make that sum later, so the answer arrives at once or never.
 */
#define IS_ASKED_BY(c) (HAS(tracker[c].asked, W) && (HAS(tracker[c].quiet, W) || EVERY_ANSWER_MATTERS))
inline answer(t) {
	DROP(t.asked, W); ADD(t.answered, W); t.answerEpoch[W] = epoch[W];
#ifdef FLAW_JUDGES_AT_ANSWER
	t.quiet = t.quiet | (recorded[W] == 0 -> BIT(W) : 0);
#endif
	printf("witness %d answers the leader; no extension at the question: %d\n", W, HAS(t.quiet, W))
}

active [WITNESSES] proctype Witness() {
	do
	:: d_step { /* Register.Extend */
		HAS(roundMembers, W) && !HAS(agreed, W) && MAY_AGREE ->
		recorded[W] = RECORDED;
#ifndef FLAW_RESTART_FORGETS
		onDisk[W] = RECORDED;
#endif
		ADD(agreed, W);
		for (i : 0 .. CONTROLLERS - 1) { tracker[i].quiet = tracker[i].quiet & ~(tracker[i].asked & BIT(W)) }
		printf("witness %d agrees to an extension\n", W)
	}
	:: d_step { IS_ASKED_BY(0) -> answer(tracker[0]) }
#if CONTROLLERS > 1
	:: d_step { IS_ASKED_BY(1) -> answer(tracker[1]) }
#endif
	:: d_step {
		recorded[W] != onDisk[W] ->
		recorded[W] = onDisk[W];
		printf("the agent of witness %d restarts\n", W)
	}
#if BOOTS > 0
	:: d_step {
		bootsLeft > 0 && HAS(MAY_GO_OFF, W) && !HAS(off, W) ->
		bootsLeft--; ADD(off, W); ADD(unjoined, W); recorded[W] = 0; onDisk[W] = 0;
		for (i : 0 .. CONTROLLERS - 1) { /* Question.IsAnsweredBy */
			tracker[i].quiet = tracker[i].quiet & ~(tracker[i].asked & BIT(W));
			DROP(tracker[i].asked, W)
		}
		printf("witness %d goes off\n", W)
	}
	:: d_step {
		HAS(MAY_GO_OFF, W) && !HAS(markedOff, W) && MAY_BE_MARKED_OFF ->
		ADD(markedOff, W); epoch[W]++;
		printf("the state marks witness %d as powered off\n", W)
	}
	:: d_step { HAS(off, W) -> DROP(off, W); printf("witness %d boots\n", W) }
	:: d_step {
		HAS(unjoined, W) && !HAS(off, W) ->
		DROP(unjoined, W); DROP(markedOff, W); epoch[W]++;
		printf("witness %d joins\n", W)
	}
#endif
	od
}

/* ---- Controller ---- */

#define ME (_pid - WITNESSES)
#define T  tracker[ME]

/* A deposed leader goes on with its tracker, but none of its entries commits. */
#define COMMITS (leader == ME)
#ifdef FLAW_DEPOSED_LEADER_GRANTS
#define GRANT_COMMITS true
#else
#define GRANT_COMMITS COMMITS
#endif
#ifdef FLAW_DEPOSED_LEADER_FENCES
#define FENCE_COMMITS true
#else
#define FENCE_COMMITS COMMITS
#endif

#ifdef FLAW_ONE_ANSWER_TOO_FEW
#define NEEDED(v) (SIZE(members[v]) - QUORUM)
#else
#define NEEDED(v) (SIZE(members[v]) - QUORUM + 1)
#endif

/* A question is final if only an extension could have kept the node running at that time. */
#if defined(FLAW_ASKS_BEFORE_DEADLINE)
#define IS_FINAL true
#elif defined(FLAW_ASKS_WHILE_NODE_POLLS)
#define IS_FINAL (T.granted == 0)
#else
#define IS_FINAL (T.granted == 0 && T.pollHold == 0)
#endif

#ifdef FLAW_NO_OUTAGE_LIMIT
#define MAY_SURVEY (T.granted <= WINDOW)
#else
/* From the time at which the node is Silent. Above the limit only a node that cannot have polled is examined, here without a pause. */
#define MAY_SURVEY (T.granted <= WINDOW && (T.outageHold == 0 || !MAY_POLL && T.pollerHold == 0))
#endif

#ifdef FLAW_REBOOTED_WITNESS_BELIEVED
#define REMEMBERS(v, w) true
#else
#define REMEMBERS(v, w) (T.answerEpoch[w] == assignedEpoch[(v) * WITNESSES + (w)])
#endif

/* What identifies an entry of forgetfulSince. */
#ifdef FLAW_SECOND_POWER_OFF_UNNOTICED
#define FORGETFUL_KEY(w) (HAS(T.answered, w) -> 2 + T.answerEpoch[w] : 1)
#else
#define FORGETFUL_KEY(w) (HAS(T.answered, w) -> 2 + T.answerEpoch[w] : 2 + epoch[w])
#endif

/* pass.knownEnds: cleared gets the members of a set whose extensions ended before the question. */
inline weigh(v) {
	cleared = 0;
	for (i : 0 .. WITNESSES - 1) {
		if
		:: !HAS(members[v], i) || !HAS(T.answered | markedOff, i)
		:: HAS(members[v] & T.answered, i) && REMEMBERS(v, i) -> cleared = cleared | (T.quiet & BIT(i))
		:: else ->
			key = FORGETFUL_KEY(i);
			if
			:: T.forgetfulKey[i] != key -> T.forgetfulKey[i] = key; T.forgetfulWait[i] = EXTENSION; DROP(T.waitedOut, i)
			:: else
			fi;
			cleared = cleared | (T.waitedOut & (T.quiet | ~T.answered) & BIT(i))
		fi
	}
}
#define IS_CLEAR(v) (POLLS(v) || T.isFinal && SIZE(cleared) >= NEEDED(v))

inline confirmCleanup() {
	printf("controller %d confirms cleanup; the node's deadline is in %d\n", ME, deadline);
	assert(deadline == 0); /* guarantee G2 */
#ifdef GOAL_FENCES
	assert(!(FENCED_DESPITE))
#endif
}

#define IS_OLD(report) ((report) >= OLD_AGENT)

/* An old agent confirms nothing. An upgrade would bring its saved list back into use, so that must be gone as well. */
#if defined(FLAW_SAVED_LIST_OUTLIVES_DOWNGRADE)
#define OLD_AGENT_IS_DONE (IS_OLD(T.report) && (T.oldAgentWait == 0 || POLLS(oldest)))
#elif defined(FLAW_DOWNGRADE_NOT_WAITED_OUT)
#define OLD_AGENT_IS_DONE (T.report == OLD_AGENT_ERASED)
#else
#define OLD_AGENT_IS_DONE (IS_OLD(T.report) && POLLS(oldest) || T.report == OLD_AGENT_ERASED && T.oldAgentWait == 0)
#endif

#ifdef FLAW_DROPS_UNCONFIRMED_SET
#define MAY_DROP true
#else
#define MAY_DROP (T.report == newest || OLD_AGENT_IS_DONE)
#endif

#define MAY_ADD      (COMMITS && oldest == newest && newest < SETS - 1)
#define IS_UP(group) (((group) & markedOff) == 0)
inline addSet(group) {
	newest++; members[newest] = group;
	for (i : 0 .. WITNESSES - 1) { assignedEpoch[newest * WITNESSES + i] = (HAS(group, i) -> epoch[i] : 0) }
	printf("the leader adds set %d with the witness mask %d\n", newest, group)
}

active [CONTROLLERS] proctype Controller() {
	do
	:: d_step { /* Tracker.Hear */
		sync == SENT ->
		sync = (CONTROLLERS > 1 -> HEARD : COMMITTED); /* the commit can only fail if there is another leader */
		heardBy = ME; heardLeft = CONFIRM_AFTER;
		T.oldAgentWait = (!IS_OLD(syncReport) -> 0 : (IS_OLD(T.report) -> T.oldAgentWait : EXTENSION));
		T.report = syncReport; syncReport = NO_REPORT;
		printf("controller %d hears the Sync\n", ME)
	}
	:: d_step { sync == HEARD && heardBy == ME && GRANT_COMMITS -> sync = COMMITTED }
	:: d_step { /* Tracker.Grant */
		sync == COMMITTED && heardBy == ME ->
		if
		:: heardLeft > T.granted -> T.granted = heardLeft; discardInquiry(T)
		:: else
		fi;
		sync = GRANTED; heardLeft = 0; heardBy = 0;
		printf("controller %d grants the Sync\n", ME)
	}
	:: d_step { /* pass.ask. One that is not final only starts the wait for a forgetful witness. */
		MAY_SURVEY && (members[oldest] | members[newest]) != 0 && (IS_FINAL || BOOTS > 0) ->
		T.isFinal = IS_FINAL; T.answered = 0; T.quiet = 0; T.waitedOut = 0;
		T.asked = (members[oldest] | members[newest]) & ~markedOff & ~unjoined;
		for (i : 0 .. WITNESSES - 1) {
			T.answerEpoch[i] = 0;
			T.quiet = T.quiet | (recorded[i] == 0 -> T.asked & BIT(i) : 0);
			T.waitedOut = T.waitedOut | (T.forgetfulKey[i] != 0 && T.forgetfulWait[i] == 0 -> BIT(i) : 0)
		}
		printf("controller %d asks the witnesses; final: %d\n", ME, T.isFinal)
	}
	:: d_step { /* pass.consultWitnesses */
		MAY_SURVEY ->
		weigh(oldest); isOldestClear = IS_CLEAR(oldest);
		weigh(newest);
		if
		:: isOldestClear && IS_CLEAR(newest) && T.granted == 0 && T.pollHold == 0 && FENCE_COMMITS -> confirmCleanup()
		:: else -> printf("controller %d surveys\n", ME)
		fi
	}
#if CONTROLLERS > 1
	:: d_step { /* liveness.New */
		leader != ME ->
		leader = ME; discardInquiry(T);
#ifndef FLAW_NEW_LEADER_DOES_NOT_WAIT
		T.granted = CONFIRM_AFTER;
#endif
		if
		:: heardBy == ME && sync == HEARD -> endSync() /* the call fails with its term */
		:: heardBy == ME && sync == COMMITTED -> sync = GRANTED; heardLeft = 0; heardBy = 0 /* noted in the old tracker only */
		:: else
		fi;
		printf("controller %d begins a term\n", ME)
	}
#endif
#ifdef SCENARIO_MASS_OUTAGE
	:: d_step { T.outageHold == 0 -> T.outageHold = DEADLINE; printf("more nodes are overdue than the limit allows\n") }
#endif
#if SETS > 1 /* Tracker.PlanWitnesses, at any time and for any reason */
	:: d_step { MAY_ADD && !IS_OLD(T.report) && members[newest] != SET_A && IS_UP(SET_A) -> addSet(SET_A) }
	:: d_step { MAY_ADD && !IS_OLD(T.report) && members[newest] != SET_B && IS_UP(SET_B) -> addSet(SET_B) }
#if CHANGES_OF_AGENT > 0
	:: d_step { MAY_ADD && !POLLS(newest) -> addSet(0) }
#endif
	:: d_step {
		/* For an old agent the same command adds polling, unless the newest set is that already. */
		COMMITS && oldest != newest && MAY_DROP && (!IS_OLD(T.report) || POLLS(newest) || newest < SETS - 1) ->
		printf("the leader drops set %d\n", oldest);
		oldest = newest;
		if
		:: IS_OLD(T.report) && !POLLS(newest) -> addSet(0)
		:: else
		fi
	}
#endif
	od
}

/* ---- Node ---- */

#ifdef FLAW_CONFIRMS_DURING_EXTENSION
#define MAY_CONFIRM (savedList == list)
#elif defined(FLAW_CONFIRMS_UNSAVED_LIST)
#define MAY_CONFIRM (ownExtension == 0)
#else
#define MAY_CONFIRM (savedList == list && ownExtension == 0)
#endif

#ifdef FLAW_ACCEPTS_LATE_EXTENSION
#define MAY_EXTEND true
#else
#define MAY_EXTEND (deadline > 0)
#endif

#define HAS_WITNESSES (!isOldAgent && !POLLS(list))

/* peers.Book.store */
inline saveList() {
	savedList = list;
#ifndef FLAW_THRESHOLD_STAYS_ON_DISK
	savedThreshold = POLLS(list);
#endif
	printf("the node saves list %d\n", list)
}

/*
 * witness.GoOn, when enough peers answer that they have no lease. The supervisors of an old agent poll by the file, even after an upgrade.
 * The model takes the counting of polling.go as correct: the leader sees those peers no later than the node does.
 */
#define CAN_POLL (deadline == WINDOW && (savedThreshold || !isOldAgent && list != 0 && POLLS(list)))
inline poll() { deadline = WINDOW + 1 } /* rounded up, so that it gains a tick */

inline restartAgent() {
	list = savedList; isConfirmed = false; hasJoined = false;
	endSync(); endRound()
}

active proctype Node() {
	do
	:: d_step { /* It gives up the last Sync. */
		hasJoined ->
		endSync(); sync = SENT; sentLeft = DEADLINE;
		isConfirmed = !isOldAgent && list != 0 && (isConfirmed || MAY_CONFIRM); /* Extender.Report */
		syncReport = (isOldAgent -> (POLLS(savedList) -> OLD_AGENT_ERASED : OLD_AGENT) : (isConfirmed -> list : NO_REPORT));
		printf("the node sends a Sync with the report %d\n", syncReport)
	}
	:: d_step { /* Lease.ApplyGrant */
		sync == GRANTED ->
#ifdef FLAW_LEASE_COUNTS_FROM_ANSWER
		sentLeft = DEADLINE;
#endif
		deadline = MAX(deadline, sentLeft); endSync();
#ifdef GOAL_SURVIVES
		sinceGrant = 0;
#endif
		printf("the node takes the grant; its deadline is in %d\n", deadline)
	}
	:: d_step { /* Extender.runRound. It gives up the last round, which goes on until then even if the list changes. */
		HAS_WITNESSES && deadline > 0 && MAY_BEGIN_ROUND ->
		roundLeft = EXTENSION; roundMembers = members[list]; agreed = 0;
#if SETS > 1
		ownExtension = EXTENSION;
#endif
		printf("the node asks set %d for an extension\n", list)
	}
	:: d_step { /* Round.Count and Lease.ExtendByWitnesses */
		SIZE(agreed) >= QUORUM && MAY_EXTEND ->
#ifdef FLAW_EXTENSION_COUNTS_FROM_ANSWER
		roundLeft = EXTENSION;
#endif
		deadline = MAX(deadline, roundLeft); endRound();
		printf("the node takes the extension; its deadline is in %d\n", deadline)
	}
#if SETS > 1
	/* A response can come from a follower whose state is old, but not older than what the node has seen. */
	:: d_step { hasJoined && seen < newest -> seen++ }
	:: d_step {
		hasJoined && !isOldAgent && list != seen ->
		list = seen; isConfirmed = false;
		printf("the node receives list %d\n", list)
	}
	:: d_step { !isOldAgent && savedList != list -> saveList() }
	:: d_step { !isOldAgent && savedList != list -> restartAgent(); printf("the node's agent restarts\n") }
	:: d_step { /* Tracker.Joined */
		!hasJoined ->
		hasJoined = true; seen = newest; tracker[leader].report = NO_REPORT; tracker[leader].oldAgentWait = 0;
		printf("the node joins\n")
	}
#endif
#if CHANGES_OF_AGENT > 0
	:: d_step {
		changesOfAgentLeft > 0 ->
		changesOfAgentLeft--; isOldAgent = !isOldAgent; restartAgent();
		printf("the node's agent is replaced; old: %d\n", isOldAgent)
	}
	:: d_step { /* An old agent stores a peer book, without the list that it does not know. */
#ifdef FLAW_SAVED_LIST_OUTLIVES_DOWNGRADE
		isOldAgent && hasJoined && POLLS(seen) ->
#else
		isOldAgent && hasJoined ->
#endif
		list = 0; savedList = 0;
#ifdef FLAW_OLD_AGENT_ALWAYS_GETS_THRESHOLD
		savedThreshold = true;
#else
		savedThreshold = POLLS(seen); /* peerBookFor */
#endif
		printf("the old agent stores a book; with a threshold: %d\n", savedThreshold)
	}
	:: d_step { /* Peers without a lease are overdue for the leader, so it holds back for every node. */
		CAN_POLL ->
		poll(); tracker[leader].outageHold = DEADLINE;
#ifndef FLAW_LAST_POLL_FORGOTTEN
		tracker[leader].pollerHold = (MAY_POLL -> DEADLINE : tracker[leader].pollerHold);
#endif
		printf("the node polls overdue peers\n")
	}
	:: d_step { /* The book still lists peers that a pool has released. The leader counts those only if the node may poll. */
		CAN_POLL ->
		poll();
#ifndef FLAW_RELEASED_PEERS_NOT_COUNTED
		tracker[leader].pollHold = (MAY_POLL -> DEADLINE : tracker[leader].pollHold);
#endif
		printf("the node polls released peers\n")
	}
#endif
	od
}

/* ---- Time ---- */

inline tickOtherClocks() {
	COUNT_DOWN(heardLeft);
	for (i : 0 .. WITNESSES - 1) { COUNT_DOWN(recorded[i]); COUNT_DOWN(onDisk[i]) }
	for (i : 0 .. CONTROLLERS - 1) {
		COUNT_DOWN(tracker[i].granted); COUNT_DOWN(tracker[i].oldAgentWait);
		COUNT_DOWN(tracker[i].outageHold); COUNT_DOWN(tracker[i].pollHold); COUNT_DOWN(tracker[i].pollerHold);
		for (key : 0 .. WITNESSES - 1) { COUNT_DOWN(tracker[i].forgetfulWait[key]) }
	}
}

active proctype Clock() {
	do
#if DRIFT
	:: d_step { steadyFor == 0 -> steadyFor = EXTENSION; tickOtherClocks(); printf("-- tick, which the node's clock loses\n") }
#endif
	:: d_step {
		MAY_TICK ->
		COUNT_DOWN(deadline); COUNT_DOWN(ownExtension); COUNT_DOWN(sentLeft); COUNT_DOWN(roundLeft); COUNT_DOWN(steadyFor);
		if
		:: roundLeft == 0 -> endRound()
		:: else
		fi;
		tickOtherClocks();
		printf("-- tick\n");
#ifdef SCENARIO_OUTAGE
		assert(deadline > 0); /* guarantee G3 */
#endif
#ifdef GOAL_SURVIVES
		sinceGrant++;
		assert(sinceGrant <= DEADLINE + 2 * EXTENSION);
#endif
	}
	od
}
