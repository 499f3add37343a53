/*
 * Each scenario enlarges one part of lease.pml and keeps the others small. All have loss and delay of every message, and restarts
 * of a witness's agent.
 *
 *   WITNESSES, QUORUM  at most 3 witnesses, of which a quorum extends the deadline
 *   CONTROLLERS        1 or 2; two take over from each other any number of times
 *   SETS               versions of the node's witness set; FIRST_SET is the first, and the leader changes to SET_A or SET_B (bit masks)
 *   BOOTS              times that a witness of MAY_GO_OFF goes off
 *   CHANGES_OF_AGENT   upgrades and downgrades of the node's agent; STARTS_OLD says with which it begins
 *   DRIFT              1 if the node's clock may run slow
 *   FENCED_DESPITE     the circumstances in which GOAL_FENCES wants to see cleanup confirmed
 */

#if defined(SCENARIO_PARTITION) || defined(SCENARIO_OUTAGE)
#define WITNESSES      3
#define QUORUM         2
#define FIRST_SET      7
#define FENCED_DESPITE (SIZE(T.answered) < WITNESSES)

#elif defined(SCENARIO_MASS_OUTAGE)
#define WITNESSES      3
#define QUORUM         2
#define FIRST_SET      7
#define FENCED_DESPITE (T.outageHold > 0)

#elif defined(SCENARIO_DRIFT)
#define WITNESSES      2
#define QUORUM         1
#define FIRST_SET      3
#define DRIFT          1
#define FENCED_DESPITE (steadyFor > 0)

#elif defined(SCENARIO_LEADERS)
#define WITNESSES      2
#define QUORUM         1
#define FIRST_SET      3
#define CONTROLLERS    2
#define FENCED_DESPITE (leader == 1)

#elif defined(SCENARIO_REBOOT)
#define WITNESSES      1
#define QUORUM         1
#define FIRST_SET      1
#define BOOTS          2
#define MAY_GO_OFF     1
#define FENCED_DESPITE (markedOff != 0)

#elif defined(SCENARIO_REPLACE)
#define WITNESSES      2
#define QUORUM         1
#define SETS           3
#define FIRST_SET      1
#define SET_A          1
#define SET_B          2
#define FENCED_DESPITE (oldest == 1 && newest == 2)

#elif defined(SCENARIO_POOL)
#define WITNESSES      2
#define QUORUM         1
#define SETS           2
#define FIRST_SET      1
#define SET_A          2
#define SET_B          2
#define BOOTS          1
#define MAY_GO_OFF     1
#define FENCED_DESPITE (markedOff != 0 && oldest != newest)

#elif defined(SCENARIO_UPGRADE)
#define WITNESSES        1
#define QUORUM           1
#define SETS             4
#define FIRST_SET        0
#define SET_A            1
#define SET_B            1
#define STARTS_OLD       true
#define CHANGES_OF_AGENT 3
#define FENCED_DESPITE   (isOldAgent && oldest == 2)

#else
#error "define one SCENARIO_"
#endif

#ifndef CONTROLLERS
#define CONTROLLERS 1
#endif
#ifndef DRIFT
#define DRIFT 0
#endif
#ifndef SETS
#define SETS 1
#endif
#ifndef BOOTS
#define BOOTS 0
#endif
#ifndef CHANGES_OF_AGENT
#define CHANGES_OF_AGENT 0
#define STARTS_OLD       false
#endif

/* Otherwise an answer that reports an extension is as good as a lost one, and is left out to save states. */
#if BOOTS > 0 || defined(FLAW_JUDGES_AT_ANSWER)
#define EVERY_ANSWER_MATTERS true
#else
#define EVERY_ANSWER_MATTERS false
#endif

/* Time passes at any moment, with two exceptions. */
#if defined(SCENARIO_OUTAGE)
/* The node asks when that is due, and a quorum answers within a tick. */
#ifdef FLAW_NO_HEAD_START
#define IS_ROUND_DUE (deadline <= WINDOW)
#else
#define IS_ROUND_DUE (deadline <= DEADLINE)
#endif
#define MAY_BEGIN_ROUND (roundLeft == 0 && IS_ROUND_DUE)
#define MAY_TICK        (roundLeft == 0 && !IS_ROUND_DUE || roundLeft == EXTENSION)
#elif BOOTS > 0
/* A Sync is granted within the tick or not sent at all, to save states. */
#define MAY_BEGIN_ROUND true
#define MAY_TICK        (sync == IDLE)
#else
#define MAY_BEGIN_ROUND true
#define MAY_TICK        true
#endif
