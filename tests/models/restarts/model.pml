/*
 * Restarts of one asynchronous shard, in a cluster or under Sentinel, for the model checker Spin.
 * docs/internals/restart-model.md has the rules. `run` sets the sizes and switches rules off, through the environment.
 *
 * The voters act as one, and see each running node as it is. lease.pml has separate voters.
 *
 * The search chooses the events: writes, stops, starts, damage, and time that passes. After each one, `plan` finds the
 * reaction that is due. Another event can come before a delayed reaction, and with `races` before any. A timeout passes
 * only when no reaction is due.
 *
 * A dataset is a mask with one bit for each write, and one for each term that counts, except the first. So a
 * dataset is ahead of another if it contains it. Its offset is the number of its writes.
 */

#define NONE 3
#define BIT(i) (1 << (i))
#define HAS(mask, i) (((mask) >> (i)) & 1)
#define WITHIN(part, whole) (((part) & ~(whole)) == 0)
#define COUNT(mask) (HAS(mask, 0) + HAS(mask, 1) + HAS(mask, 2) + HAS(mask, 3))
#define WHEN(condition, action) if :: condition -> action :: else fi
#define EACH(i) for (i : 0 .. nodes - 1)
#define ANY(test) (test(0) || test(1) || nodes > 2 && test(2))

#define WRITES 15
#define FIRST_TERM_BIT 4         /* of the terms that an election or a restore begins */
#define WRITTEN_TERM_BIT 13      /* of those that count after their first write */
#define TERMS(n) (node[n].data & ~WRITES)
#define DATA_OF_FIRST_SYNC 1
#define DATA_AT_START 3

/* The configuration. `run` explains it. */
hidden byte nodes, sentinel, persistence[3], max_stops, max_writes, max_voter_stops, max_damages;
hidden byte crashes, lag, races, no_early, last_wins_ties, new_server_conf, new_sentinel_conf;
hidden byte lost_files, lost_dir, old_files, lost_tail;
#define RDB 1
#define AOF 2

/* The rules, each of which can be switched off. The page has them by these names. */
hidden byte refuse, keep_files, lack_is_recorded, leftover_unloaded, leftover_no_claim, most_data;
hidden byte take_over, await_absent, await_loading, await_comparison, await_successor, cache_serves;
hidden byte await_rival, await_predecessor, behind_predecessor, restarted_stays, former_stands;
hidden byte hold, hold_sync, hold_for_replicas, hold_for_start, alone_serves, list_waiting, roll_call, await_count;
hidden byte await_former_master, await_shown, choice_waits, follower_at_once, only_synchronized;
hidden byte wrong_role, wrong_role_longer, wrong_role_at_once, wrong_role_waits, wrong_role_accepted, repoint_chain;
hidden byte predecessor_accepts, hold_alone, write_counts, successor_refuses, demotion_recorded, late_roll_call, wrong_role_loads;
hidden byte repoint_orphan, wrong_role_competes;

/*
 * The limits of the promises, and the cases in which an early failover ends worse than Redis. A search does not go on
 * after one, and reports it only if it is switched off.
 */
hidden byte limit_leftover_elected, limit_late_master, limit_lost_tail;
hidden byte limit_alone, limit_forgotten_replica, limit_forgotten_order;
hidden byte worse_timeout_election, worse_absent_rival, worse_short_hold, worse_lost_successor;

c_decl {
    \#include <stdlib.h>
    static int size(const char *name) { return getenv(name) ? atoi(getenv(name)) : 0; }
    static int rule(const char *name) { return !getenv("without") || strcmp(getenv("without"), name); }
}

/* Prints once that the search has come here, which shows that the model is not vacuous. */
#define REACHED(what) c_code { static int seen; if (!seen++) puts("reached " what); }

#define DOWN 0
#define LOADING 1
#define UP 2

/* How the last process has ended. */
#define CRASHED 0
#define SAVED 1
#define UNSAVED 2

/* When the Sentinels have seen a replica in sync. */
#define NEVER 0
#define EARLIER 1
#define IN_THIS_RUN 2

typedef Node {
    short data, file;
    unsigned phase : 2;
    unsigned master : 2;         /* in the configuration; NONE on a master */

    /* The record. */
    unsigned ended : 2;
    unsigned predecessor : 2;
    unsigned promoted_at : 3;
    unsigned former_masters : 3;
    unsigned replicas : 2;       /* the number that the Sentinels have told it */
    bit has_record, keeps_data, is_incomplete, was_master, was_alone, is_cache, has_served;
    bit has_other_file;          /* the data file is not the one that the record names */

    /* The process. */
    bit is_provisional, is_planned_start, is_stopped_cache, had_replica;
    bit has_history, refuses, accepts, is_linked, was_linked, had_other_link, was_in_sync;
    bit is_unconfirmed, has_just_loaded, has_waited, may_have_successor;
    bit is_in_first_minute;      /* only for the master that new files of Sentinels name */
    unsigned followers : 3;

    /* What the voters know of it. */
    bit is_failing, is_known, has_shown_more, was_replaced_early;
    unsigned seen_in_sync : 2;

    /* For the checks only. */
    bit has_leftover_data, has_waited_in_vain, is_overdue, has_lost_tail
}
Node node[3];

/* The voters. */
byte elected, most_replicas;
bit voters_run, has_epoch, has_seen_master, awaits_loading;

byte stops, writes, voter_stops, damages, terms;
byte given_up;                   /* the writes whose loss is documented */
byte uncounted;                  /* the writes of provisional terms */
bit had_fault;                   /* a crash, or damage to files */
bit is_whole_restart;            /* all nodes were stopped in order, and the minute for their start is not over */
bit has_begun, is_tolerated;

mtype = {
    Write, Save, Stop, Crash, Start, Load, LoseFiles, LoseDir, LoseTail, PutOldFile, StopVoters, StartVoters, Timeout, Minute,
    Confirm, Follow, Compare, Sync, TakeOver, CorrectRole, FailOver,
    FailOverEarly, CatchUp, EndShortWait
}
mtype action, due;
byte actor, due_actor;
byte serving;
#define IS_DELAYED(step) (step == FailOverEarly || step == CatchUp || step == EndShortWait)

/* These are computed anew in each step. */
hidden byte i, j, source, best, missing, holding, awaited, reporting[3], offset[3], broken, suspect, victim;
hidden byte is_comparing, awaits_replicas, awaits_predecessor, may_be_newer, is_complete, is_alone, is_minute_next;

#define ME node[actor]
#define MASTER node[elected]
#define IS_UP(n) (node[n].phase == UP)
#define IS_LOADING(n) (node[n].phase == LOADING)
#define IS_DOWN(n) (node[n].phase == DOWN)
#define RUNS(n) (node[n].phase != DOWN)
#define IS_NOT_UP(n) (node[n].phase != UP)
#define IS_MASTER(n) (node[n].master == NONE)
#define HAS_KEYS(n) ((node[n].data & WRITES) != 0)
#define WAS_MASTER(n) (IS_MASTER(n) || node[n].was_master)
#define MAY_LACK_DATA(n) (node[n].is_incomplete && (IS_MASTER(n) -> node[n].is_provisional : node[n].was_master))
#define IS_WATCHED(n) (voters_run && node[n].is_known)
#define IS_PEER(n) (n != elected && node[n].is_known)
#define FOLLOWS_OTHER(n) (IS_PEER(n) && (node[n].master != elected || IS_DOWN(n) && !node[n].seen_in_sync))
#define LACKS_FOLLOWERS(n) (COUNT(node[n].followers) < node[n].replicas)
#define AWAITS_START(n) (node[n].may_have_successor && LACKS_FOLLOWERS(n))

/* The promises. */

#define ONE_WRITER 1
#define NO_LOSS 2
#define NO_LEFTOVER 3
#define FILES_KEPT 4
#define SERVES 5
#define BREAK_IF(condition, promise, n) WHEN(!broken && (condition), broken = promise; suspect = n)

#define DATA_OF(n) (IS_UP(n) -> (node[n].has_leftover_data -> 0 : node[n].data) : (persistence[n] -> node[n].file : 0))

#define IS_GIVEN_UP(n) (node[n].is_overdue && !(is_whole_restart && persistence[0]) && !(IS_UP(elected) && MASTER.predecessor == n))

/* Node n serves or is promoted, which gives up the writes that it lacks. `is_allowed` is a condition on node j. */
inline check_data(n, is_allowed) {
    BREAK_IF(node[n].has_leftover_data, NO_LEFTOVER, n);
    missing = 0;
    EACH(j) {
        if
        :: !WITHIN(DATA_OF(j) & WRITES, node[n].data | given_up) ->
            missing = missing | DATA_OF(j) & WRITES & ~node[n].data;
            WHEN(!broken && !IS_GIVEN_UP(j) && !(is_allowed), broken = NO_LOSS; suspect = n; victim = j)
        :: else
        fi
    }
    WHEN(missing && !broken, REACHED("documented-loss"));
    given_up = given_up | missing
}

#define IS_SOLE_WRITER(n) (HAS(serving, n) && node[n].has_record && !node[n].has_waited_in_vain)
#define REDIS_WOULD_SERVE(n) (IS_UP(n) && node[n].has_served && node[n].has_history && !node[n].is_planned_start)
#define PERSISTS(n) persistence[n]

inline check() {
    BREAK_IF(IS_SOLE_WRITER(0) + IS_SOLE_WRITER(1) + IS_SOLE_WRITER(2) > 1, ONE_WRITER, elected);
    EACH(i) { WHEN(HAS(serving, i), check_data(i, !IS_SOLE_WRITER(i))) }
    if
    :: !due && voters_run && !HAS(serving, elected) ->
        BREAK_IF(!ANY(IS_NOT_UP), SERVES, elected);
        BREAK_IF(!sentinel && MASTER.is_failing && ANY(REDIS_WOULD_SERVE), SERVES, elected);
        /* The masters that wait for nobody. */
        BREAK_IF(IS_UP(elected) && IS_MASTER(elected) && !ANY(IS_LOADING) && !had_fault && terms == 0 &&
            (MASTER.is_stopped_cache || MASTER.was_alone && persistence[elected]), SERVES, elected)
    :: else
    fi;
    WHEN(is_whole_restart && !ANY(IS_NOT_UP) && HAS(serving, elected), REACHED("whole-restart"); is_whole_restart = false)
}

#define SERVES_AFTER_SHORT_HOLD(n) (IS_SOLE_WRITER(n) && node[n].has_waited && !node[n].may_have_successor)
#define IS_LOST_SUCCESSOR(n) (n != elected && IS_DOWN(n) && WAS_MASTER(n) && !MASTER.may_have_successor)
#define TOLERATE(name, condition) WHEN(!is_matched && (condition), is_matched = true; is_tolerated = name)
hidden byte is_matched;

inline report() {
    is_matched = false;
    TOLERATE(limit_leftover_elected, sentinel && broken == NO_LEFTOVER && action == FailOver);
    TOLERATE(limit_late_master, sentinel && broken == NO_LOSS && action == FailOver && is_whole_restart && IS_DOWN(victim) &&
        !(has_epoch && ANY(FOLLOWS_OTHER)));
    TOLERATE(worse_timeout_election, broken == NO_LOSS && action == FailOver && victim != elected &&
        (!IS_UP(victim) || (sentinel -> IS_MASTER(victim) : !node[victim].was_linked)));
    TOLERATE(worse_short_hold, (broken == NO_LOSS || broken == ONE_WRITER) && ANY(SERVES_AFTER_SHORT_HOLD) &&
        !(voters_run && node[0].is_in_first_minute));
    TOLERATE(worse_absent_rival, !sentinel && broken == NO_LOSS && action == TakeOver && IS_DOWN(victim) && victim != MASTER.predecessor);
    TOLERATE(limit_lost_tail, broken == NO_LOSS && node[suspect].has_lost_tail && !IS_UP(victim) &&
        node[suspect].promoted_at <= COUNT(node[suspect].data));
    TOLERATE(limit_alone, broken == NO_LOSS && action == Confirm && ME.was_alone && !IS_UP(victim));
    TOLERATE(limit_forgotten_replica, sentinel && broken == NO_LOSS && node[suspect].replicas < nodes - 1 && !IS_WATCHED(victim));
    TOLERATE(worse_lost_successor, sentinel && broken == NO_LOSS && !has_epoch && IS_LOADING(victim) && ANY(IS_LOST_SUCCESSOR));
    TOLERATE(limit_forgotten_order, sentinel && broken == NO_LOSS && !has_epoch && IS_UP(victim) &&
        !WITHIN(TERMS(suspect), TERMS(victim)) && !WITHIN(TERMS(victim), TERMS(suspect)));
    if
    :: broken == ONE_WRITER -> printf("broken: two nodes accept writes\n")
    :: broken == NO_LOSS -> printf("broken: node %d prevails without writes that node %d has\n", suspect, victim)
    :: broken == NO_LEFTOVER -> printf("broken: node %d prevails with the data of a leftover file\n", suspect)
    :: broken == FILES_KEPT -> printf("broken: node %d gives up writes, and keeps no files\n", suspect)
    :: broken == SERVES -> printf("broken: the shard does not serve\n")
    fi;
    assert(!broken || is_tolerated)
}

/* The servers. */

inline unlink(n) {
    node[n].is_linked = false; node[n].accepts = false;
    EACH(j) { WHEN(node[j].master == n, node[j].is_linked = false; node[j].accepts = false) }
}

inline end_wait(n) {
    node[n].is_unconfirmed = false; node[n].has_just_loaded = false; node[n].has_waited = false;
    node[n].may_have_successor = false; node[n].followers = 0; node[n].is_stopped_cache = false;
    node[n].was_alone = false
}

inline leave_role(n) {
    unlink(n); end_wait(n);
    node[n].refuses = false; node[n].was_linked = false; node[n].was_in_sync = false; node[n].has_waited_in_vain = false
}

inline begin_term() {
    assert(FIRST_TERM_BIT + terms < WRITTEN_TERM_BIT);
    ME.data = ME.data | BIT(FIRST_TERM_BIT + terms); terms++;
    ME.is_provisional = false
}

/* Replication::follow */
inline follow(n) {
    printf("node %d is told to follow node %d\n", n, elected);
    node[n].has_history = node[n].has_history || IS_MASTER(n);
    WHEN(demotion_recorded && IS_MASTER(n), node[n].was_master = true);
    node[n].had_other_link = !sentinel && (node[n].had_other_link || node[n].was_linked);
    leave_role(n);
    node[n].master = elected; node[n].predecessor = NONE; node[n].promoted_at = 0;
    WHEN(sentinel, node[n].former_masters = node[n].former_masters | BIT(elected))
}

inline copy_stream(n) {
    node[n].data = node[node[n].master].data; node[n].is_provisional = node[node[n].master].is_provisional
}

/* Replication::record and note_shutdown */
#define IS_MY_REPLICA(n) (node[n].master == actor && node[n].is_linked)
inline stop() {
    stops++;
    ME.has_shown_more = sentinel && voters_run && IS_PEER(actor) && (ME.refuses || !has_epoch && WAS_MASTER(actor));
    had_fault = had_fault || action == Crash;
    ME.ended = (action == Crash -> CRASHED : (persistence[actor] -> SAVED : UNSAVED));
    WHEN(ME.ended == SAVED, ME.file = ME.data);
    ME.is_incomplete = lack_is_recorded && MAY_LACK_DATA(actor);
    ME.was_master = WAS_MASTER(actor);
    is_alone = sentinel && action == Stop && IS_MASTER(actor) && !ANY(IS_MY_REPLICA) && !ME.is_unconfirmed && !ME.has_waited_in_vain;
    EACH(i) { WHEN(IS_MY_REPLICA(i), node[i].was_in_sync = true; WHEN(action == Stop, copy_stream(i))) }
    leave_role(actor);
    ME.phase = DOWN; ME.data = 0; ME.is_provisional = false; ME.is_planned_start = false; ME.had_replica = false;
    ME.had_other_link = false; ME.has_leftover_data = false; ME.was_alone = is_alone; ME.is_in_first_minute = false;
    WHEN(!ANY(RUNS) && !had_fault, is_whole_restart = true)
}

/* Target::after */
inline start() {
    WHEN(new_server_conf, ME.master = (actor == 0 -> NONE : 0));
    WHEN(!(IS_MASTER(actor) -> ME.was_master : HAS(ME.former_masters, ME.master)), ME.former_masters = 0);
    WHEN(sentinel && !IS_MASTER(actor), ME.former_masters = ME.former_masters | BIT(ME.master));
    WHEN(ME.seen_in_sync, ME.seen_in_sync = EARLIER);
    ME.has_shown_more = false; ME.is_in_first_minute = new_sentinel_conf && actor == 0;
    WHEN(wrong_role_loads && IS_WATCHED(actor) && RUNS(elected), MASTER.is_failing = false);
    ME.phase = LOADING; ME.is_failing = false; ME.is_overdue = false; ME.is_planned_start = (ME.ended == SAVED)
}

/* Record::restart, Replication::note_start and Watched::loaded */
inline load() {
    ME.phase = UP;
    ME.data = (leftover_unloaded && !persistence[actor] && WAS_MASTER(actor) -> 0 : ME.file);
    ME.has_leftover_data = !persistence[actor] && HAS_KEYS(actor);
    is_complete = ME.ended == SAVED && !ME.has_other_file || persistence[actor] == AOF && ME.file && COUNT(ME.file) >= ME.promoted_at;
    ME.is_incomplete = ME.is_incomplete || !is_complete;
    if
    :: IS_MASTER(actor) ->
        ME.is_provisional = true; ME.is_unconfirmed = true; ME.has_just_loaded = true;
        ME.is_stopped_cache = ME.is_cache && ME.ended != CRASHED;
        ME.may_have_successor = sentinel && ME.has_record && !(cache_serves && ME.is_cache) &&
            !(alone_serves && ME.was_alone && !ME.is_incomplete);
        WHEN(ME.has_other_file && ME.file, REACHED("restore"); begin_term());
        WHEN(!MAY_LACK_DATA(actor), ME.predecessor = NONE; ME.promoted_at = 0)
    :: else ->
        ME.has_history = ME.data && (sentinel || ME.has_history) && (persistence[actor] || !leftover_no_claim)
    fi;
    WHEN(!HAS_KEYS(actor), ME.seen_in_sync = NEVER);
    ME.ended = CRASHED; ME.has_other_file = false;
    WHEN(!IS_MASTER(actor), ME.was_alone = false)
}

/* Lineage::outranks, Lineage::succeeds and LinkAttempt::decide */
#define COUNTED(n) (node[n].data & ~uncounted)
#define OUTRANKS(n, m) (HAS_KEYS(n) && COUNTED(n) != COUNTED(m) \
    && (WITHIN(COUNTED(m), node[n].data) || !(node[m].data & node[n].data) && !HAS_KEYS(m)))
#define SUCCEEDS(n, m) ((node[n].data & node[m].data) && TERMS(n) != TERMS(m) && WITHIN(TERMS(m), TERMS(n)))
#define MUST_REFUSE(n, m) (refuse && node[n].has_history && node[n].keeps_data && node[m].is_provisional \
    && (OUTRANKS(n, m) || successor_refuses && sentinel && node[n].was_master && SUCCEEDS(n, m)))
inline compare() {
    source = ME.master;
    ME.was_in_sync = false;
    ME.refuses = MUST_REFUSE(actor, source);
    if
    :: ME.refuses -> printf("node %d refuses node %d\n", actor, source)
    :: else ->
        printf("node %d accepts node %d\n", actor, source);
        ME.accepts = true; ME.was_master = false; ME.is_incomplete = false;
        WHEN(sentinel && node[source].is_unconfirmed, node[source].followers = node[source].followers | BIT(actor))
    fi
}

inline check_sync() {
    source = ME.master;
    printf("node %d copies node %d\n", actor, source);
    missing = DATA_OF(actor) & WRITES & ~node[source].data;
    victim = actor;
    BREAK_IF(!WITHIN(missing, given_up), NO_LOSS, source);
    WHEN(missing && persistence[actor], REACHED("files-kept"); BREAK_IF(!keep_files || !ME.has_history, FILES_KEPT, actor))
}

inline sync() {
    WHEN(ME.data != node[source].data, unlink(actor); ME.file = node[source].data);
    copy_stream(actor);
    WHEN(!sentinel, ME.is_planned_start = false);
    ME.is_linked = true; ME.was_linked = true; ME.has_history = true; ME.accepts = false; ME.has_served = false;
    ME.had_other_link = false; ME.has_lost_tail = false; ME.has_leftover_data = node[source].has_leftover_data;
    node[source].is_cache = !persistence[source] && !persistence[actor] && (node[source].is_cache || !node[source].had_replica);
    node[source].had_replica = !persistence[source]
}

/* Replication::promote and Master::switch_to */
inline promote() {
    WHEN(!sentinel && ME.was_linked && !MASTER.is_failing, ME.predecessor = elected; ME.promoted_at = COUNT(ME.data));
    WHEN(!IS_MASTER(actor), begin_term());
    leave_role(actor);
    ME.master = NONE; ME.had_other_link = false; ME.is_failing = false;
    if
    :: sentinel && actor != elected ->
        MASTER.seen_in_sync = has_seen_master; MASTER.was_replaced_early = has_seen_master && !MASTER.is_failing;
        ME.seen_in_sync = NEVER; ME.was_replaced_early = false;
        elected = actor; has_epoch = true; has_seen_master = false;
        EACH(i) {
            node[i].has_shown_more = false; node[i].is_failing = false;
            WHEN(node[i].seen_in_sync, node[i].seen_in_sync = EARLIER);
            WHEN(IS_PEER(i) && IS_UP(i) && node[i].master != elected, follow(i))
        }
    :: else -> elected = actor
    fi
}

/* What the Sentinels and the servers learn of each other, and which masters hold their writes. */

#define ANSWERS(n) (IS_PEER(n) && RUNS(n))
#define KNOWN_REPLICAS (IS_PEER(0) + IS_PEER(1) + IS_PEER(2))
#define HEARS_ROLL_CALL(n) (!IS_MASTER(n) || (late_roll_call || node[n].is_unconfirmed))
#define REPORTS(n, m) (node[n].master == m && IS_UP(n) && (list_waiting || node[n].is_linked) \
    || roll_call && RUNS(n) && node[n].has_record && !IS_WATCHED(n) && HAS(node[n].former_masters, m) \
        && (node[n].master == m -> IS_LOADING(n) : node[m].has_record && HEARS_ROLL_CALL(m)))
#define WAITS_AT_I(n) (HAS(reporting[i], n) && !(node[n].master == i && node[n].is_linked))

inline exchange_notices() {
    EACH(i) { WHEN(HAS(reporting[elected], i) && !node[i].is_known, node[i].is_known = true) }
    j = ANSWERS(0) + ANSWERS(1) + ANSWERS(2);
    WHEN(j > most_replicas, most_replicas = j);
    EACH(i) {
        if
        :: node[i].is_known && IS_UP(i) ->
            node[i].has_record = true; node[i].keeps_data = (KNOWN_REPLICAS > 0);
            WHEN(most_replicas > node[i].replicas || !AWAITS_START(i), node[i].replicas = most_replicas);
            WHEN(node[i].is_linked && node[i].master == elected,
                node[i].seen_in_sync = IN_THIS_RUN; node[i].was_replaced_early = false)
        :: else
        fi
    }
}

/* Hold::until_ms */
#define HOLDS_FOR_SENTINELS(n) (hold && node[n].has_record && (node[n].has_just_loaded || IS_WATCHED(n) \
    || hold_for_replicas && LACKS_FOLLOWERS(n) && !node[n].has_waited \
    || hold_for_start && AWAITS_START(n) && (hold_alone || ANY(WAITS_AT_I))))

#define OTHER_RUNS(n) (n != i && RUNS(n))
inline observe() {
    EACH(i) {
        WHEN(IS_UP(i) && persistence[i] == AOF, node[i].file = node[i].data);
        offset[i] = (IS_MASTER(i) || !sentinel && !node[i].has_history -> 0 : COUNT(node[i].data));
        WHEN(node[i].has_waited && !node[i].may_have_successor && !voters_run && !ANY(OTHER_RUNS), node[i].has_waited_in_vain = true);
        reporting[i] = 0;
        WHEN(sentinel && RUNS(i), EACH(j) { WHEN(REPORTS(j, i), reporting[i] = reporting[i] | BIT(j)) })
    }
    WHEN(sentinel && voters_run, exchange_notices());
    holding = 0; serving = 0;
    EACH(i) {
        if
        :: !IS_UP(i) || !IS_MASTER(i)
        :: else ->
            if
            :: (sentinel -> node[i].is_unconfirmed && HOLDS_FOR_SENTINELS(i) : node[i].is_unconfirmed || i != elected) ->
                holding = holding | BIT(i)
            :: else -> serving = serving | BIT(i); WHEN(!sentinel, node[i].has_served = true; node[i].is_planned_start = false)
            fi
        fi
    }
    WHEN(sentinel && voters_run && HAS(serving, elected), has_seen_master = true)
}

/* The reactions. The first one that is proposed is due. */

#define PROPOSE(condition, step, n) WHEN(!due && (condition), due = step; due_actor = n)

/* Sets `best` to the running replica with the most data, of those for which the condition on node i holds. */
inline choose(condition) {
    best = NONE;
    EACH(i) {
        WHEN(IS_PEER(i) && IS_UP(i) && (condition) &&
            (best == NONE || most_data && offset[i] + last_wins_ties > offset[best]), best = i)
    }
}

inline plan_replication() {
    EACH(i) {
        source = node[i].master;
        if
        :: IS_UP(i) && source != NONE && !node[i].is_linked && IS_UP(source) && (IS_MASTER(source) || node[source].is_linked) ->
            PROPOSE(!node[i].accepts && !(node[i].refuses && MUST_REFUSE(i, source)), Compare, i);
            PROPOSE(node[i].accepts &&
                !(sentinel && hold_sync && HAS(holding, source) && (node[i].data != node[source].data || !node[i].data)), Sync, i)
        :: else
        fi
    }
    is_comparing = (due != 0)
}

#define IS_STOPPED_CACHE (cache_serves && MASTER.is_stopped_cache)
#define MAY_HAVE_DATA(n) (n != elected && !node[n].is_linked && (RUNS(n) || await_absent && !node[n].is_failing && !IS_STOPPED_CACHE))
#define PEER_LOADS(n) (IS_PEER(n) && IS_LOADING(n))

/* Machine::waits_after_start, is_rescue_due and data_is_fresh */
inline plan_in_cluster() {
    EACH(i) { PROPOSE(IS_UP(i) && i != elected && node[i].master != elected, Follow, i) }
    awaits_replicas = ANY(MAY_HAVE_DATA);
    awaits_predecessor = await_predecessor && MASTER.is_unconfirmed && MASTER.predecessor != NONE &&
        !(predecessor_accepts && node[MASTER.predecessor].is_linked) && (node[MASTER.predecessor].is_failing || awaits_replicas);
    if
    :: awaits_predecessor || await_loading && MAY_LACK_DATA(elected) && !IS_STOPPED_CACHE && ANY(PEER_LOADS) ->
        MASTER.has_waited = false
    :: else ->
        WHEN(MASTER.is_unconfirmed && (!awaits_replicas ||
                (MAY_LACK_DATA(elected) -> MASTER.has_waited : !MASTER.has_just_loaded || !await_comparison)),
            due = Confirm; due_actor = elected)
    fi;
    choose(node[i].refuses && !(await_rival && !node[i].was_linked && ANY(PEER_LOADS)) &&
        !(behind_predecessor && awaits_predecessor && i != MASTER.predecessor && offset[i] < MASTER.promoted_at));
    PROPOSE(take_over && IS_UP(elected) && best != NONE, TakeOver, best);
    choose(!restarted_stays || node[i].was_linked || node[i].refuses || node[i].has_history &&
        (node[i].had_other_link || former_stands && node[i].has_served && !(await_successor && node[i].is_planned_start)));
    PROPOSE(MASTER.is_failing && best != NONE, FailOver, best)
}

/* Master::awaited_copy */
#define SHOWS_FAILOVER(n) (IS_PEER(n) && (RUNS(n) -> WAS_MASTER(n) || node[n].master != elected : node[n].has_shown_more))
#define HAS_FORGOTTEN (!has_epoch && ANY(SHOWS_FAILOVER))
#define AWAITS_OTHER 1
#define AWAITS_LOADING 2
#define MAY_RETURN(n) (IS_DOWN(n) && !node[n].is_failing)
inline find_awaited() {
    WHEN(await_count && AWAITS_START(elected) && KNOWN_REPLICAS < MASTER.replicas, awaited = AWAITS_OTHER);
    EACH(i) {
        may_be_newer = MAY_LACK_DATA(elected) || await_former_master && HAS_FORGOTTEN;
        if
        :: IS_PEER(i) && (MAY_RETURN(i) || IS_DOWN(i) && AWAITS_START(elected) && HAS_FORGOTTEN) &&
                (await_shown && (node[i].has_shown_more || HAS_FORGOTTEN && !IS_STOPPED_CACHE) ||
                await_absent && MAY_LACK_DATA(elected) && !IS_STOPPED_CACHE) ->
            awaited = awaited | AWAITS_OTHER
        :: PEER_LOADS(i) && await_loading && may_be_newer -> awaited = awaited | AWAITS_LOADING
        :: IS_PEER(i) && IS_UP(i) && !node[i].refuses && (may_be_newer && WAS_MASTER(i) ||
                await_comparison && (is_comparing || IS_MASTER(i)) && HAS_KEYS(i) && !WITHIN(node[i].data, MASTER.data)) ->
            awaited = awaited | AWAITS_OTHER
        :: else
        fi
    }
}

/* Master::newest_after_wrong_role. Leaves the result in `best`. */
#define HAS_SYNCHRONIZED(n) (!only_synchronized || node[n].seen_in_sync || node[n].was_replaced_early || !has_seen_master && HAS_KEYS(n))
#define DELAYS_CHOICE(n) (IS_PEER(n) && (IS_LOADING(n) || MAY_RETURN(n)))
#define GOES_AT_ONCE(n) (follower_at_once && has_seen_master && node[n].seen_in_sync == IN_THIS_RUN)
#define WAS_ELECTED (MASTER.was_master && has_epoch)
inline choose_after_wrong_role() {
    choose(wrong_role_longer && (node[i].refuses || node[i].master == elected && HAS_SYNCHRONIZED(i)) &&
        !node[i].is_linked && offset[i] >= offset[elected] + MASTER.was_master);
    WHEN(best == NONE, best = elected);
    source = MASTER.master;
    if
    :: wrong_role_at_once && WAS_ELECTED && !MAY_LACK_DATA(elected) || best != elected && GOES_AT_ONCE(best)
    :: else ->
        if
        :: !IS_PEER(source) || !IS_UP(source) -> WHEN(!WAS_ELECTED, best = NONE)
        :: IS_PEER(source) && IS_UP(source) && !IS_MASTER(source) -> WHEN(node[source].is_linked, best = NONE)
        :: else -> WHEN(wrong_role_accepted && best == elected && !MASTER.refuses && !MASTER.was_master, best = source)
        fi;
        WHEN(wrong_role_waits && ANY(DELAYS_CHOICE), best = NONE)
    fi
}

/* Master::awaits_start_of_master */
#define IS_STARTING(n) (ANSWERS(n) && node[n].is_planned_start)
#define HAS_FOLLOWED(n) (ANSWERS(n) && node[n].seen_in_sync == IN_THIS_RUN)
#define AWAITS_START_OF_MASTER (await_successor && has_epoch && IS_DOWN(elected) \
    && ANY(FOLLOWS_OTHER) && ANY(IS_STARTING) && !ANY(HAS_FOLLOWED))

#define HAS_DATA_OF(n) (IS_UP(elected) && !MASTER.is_linked && (IS_MASTER(n) && MASTER.refuses || !IS_MASTER(n) && offset[n] <= offset[elected]))
#define IS_ORPHAN(n) (MASTER.is_unconfirmed && !has_epoch && node[n].master != elected && !node[n].is_linked \
    && (!node[node[n].master].is_known || node[node[n].master].is_failing))
#define IS_CHAINED(n) (node[n].is_linked && node[node[n].master].is_linked && node[node[n].master].master == elected)

/* Master::verdict, early_successor, correct_role and successor */
inline plan_under_sentinel() {
    WHEN(MASTER.is_unconfirmed, find_awaited());
    if
    :: IS_UP(elected) && IS_MASTER(elected) ->
        choose(node[i].refuses && node[i].master == elected);
        WHEN(MASTER.is_unconfirmed && !awaited && best == NONE, due = Confirm; due_actor = elected);
        PROPOSE(take_over && best != NONE && (!awaited || !choice_waits || GOES_AT_ONCE(best)), TakeOver, best)
    :: IS_UP(elected) && !IS_MASTER(elected) && wrong_role ->
        choose_after_wrong_role();
        PROPOSE(best != NONE, CorrectRole, best)
    :: else
    fi;
    EACH(i) {
        PROPOSE(RUNS(elected) && IS_MASTER(elected) && IS_PEER(i) && IS_UP(i) &&
            (IS_MASTER(i) || repoint_chain && IS_CHAINED(i) || repoint_orphan && IS_ORPHAN(i)), Follow, i)
    }
    if
    :: MASTER.is_failing && !AWAITS_START_OF_MASTER ->
        choose(HAS_SYNCHRONIZED(i) && !(wrong_role_competes && HAS_DATA_OF(i)));
        PROPOSE(best != NONE, FailOver, best);
        PROPOSE(IS_UP(elected), FailOver, elected)
    :: else
    fi
}

#define LAGS(n) (node[n].is_linked && node[n].data != node[node[n].master].data)
inline plan() {
    due = 0; due_actor = 0; awaited = 0;
    plan_replication();
    WHEN(!sentinel, plan_in_cluster());
    WHEN(sentinel && voters_run, plan_under_sentinel());
    awaits_loading = ((awaited & AWAITS_LOADING) != 0);
    if
    :: !no_early && (sentinel -> has_seen_master && IS_DOWN(elected) : !IS_UP(elected)) ->
        choose(node[i].was_in_sync && node[i].master == elected);
        PROPOSE(best != NONE, FailOverEarly, best)
    :: else
    fi;
    EACH(i) { PROPOSE(LAGS(nodes - 1 - i), CatchUp, nodes - 1 - i) }
    EACH(i) { PROPOSE(node[i].has_just_loaded, EndShortWait, i) }
}

/* The waits that run out. Only these, an ordinary failover, a restore and a lost `dir` excuse the loss of a write. */

inline pass_timeout() {
    EACH(i) {
        node[i].was_in_sync = false;
        WHEN(RUNS(elected) && i != elected, node[i].has_served = false);
        node[i].was_replaced_early = false;
        WHEN(IS_UP(i) && !MAY_LACK_DATA(i), node[i].predecessor = NONE; node[i].promoted_at = 0);
        node[i].has_waited = node[i].is_unconfirmed;
        WHEN(IS_DOWN(i) && voters_run && node[i].is_known, node[i].is_failing = true);
        node[i].is_overdue = IS_DOWN(i)
    }
}

inline pass_minute() {
    is_whole_restart = false;
    EACH(i) {
        WHEN(IS_UP(i), node[i].is_planned_start = false; node[i].is_in_first_minute = false);
        node[i].may_have_successor = false;
        if
        :: sentinel && node[i].is_unconfirmed && !(awaits_loading && IS_WATCHED(i)) ->
            /* The Sentinels decide before the limit of the hold, if they can. */
            WHEN(!IS_WATCHED(i) || i != elected, end_wait(i); node[i].has_waited_in_vain = true)
        :: else
        fi
    }
    /* Master::wrong_role_since_ms */
    WHEN(sentinel && voters_run && RUNS(elected) && !IS_MASTER(elected) &&
        !(wrong_role_loads && (IS_LOADING(elected) || ANY(PEER_LOADS))), MASTER.is_failing = true)
}

inline stop_voters() {
    voter_stops++;
    voters_run = false; has_seen_master = false; most_replicas = 0;
    WHEN(new_sentinel_conf, elected = 0; has_epoch = false);
    EACH(i) {
        node[i].is_failing = false; node[i].was_replaced_early = false; node[i].seen_in_sync = NEVER;
        node[i].has_shown_more = false;
        WHEN(new_sentinel_conf, node[i].is_known = (i == 0))
    }
}

inline damage() {
    damages++; had_fault = true; is_whole_restart = false;
    if
    :: action == LoseFiles -> printf("node %d loses its data files\n", actor); ME.file = 0; ME.has_other_file = true
    :: action == LoseDir ->
        printf("node %d loses its dir\n", actor);
        ME.file = 0; ME.ended = CRASHED; ME.former_masters = 0; ME.replicas = 0; ME.has_record = false;
        ME.keeps_data = false; ME.was_master = false; ME.was_alone = false; ME.is_cache = false
    :: action == LoseTail ->
        printf("node %d loses the end of its AOF\n", actor); ME.file = DATA_OF_FIRST_SYNC; ME.has_lost_tail = true
    :: action == PutOldFile ->
        printf("node %d gets an old data file\n", actor); ME.file = DATA_OF_FIRST_SYNC; ME.has_other_file = true;
        WHEN(IS_MASTER(actor) || new_server_conf && actor == 0, given_up = WRITES & ~DATA_OF_FIRST_SYNC)
    fi
}

inline perform() {
    if
    :: action == Write ->
        printf("node %d accepts a write\n", actor);
        ME.data = ME.data | BIT(2 + writes);
        WHEN(!IS_SOLE_WRITER(actor) || ME.has_waited || serving != BIT(actor), given_up = given_up | BIT(2 + writes));
        if
        :: ME.is_provisional && !write_counts && sentinel && !ME.is_incomplete -> uncounted = uncounted | BIT(2 + writes)
        :: else ->
            WHEN(ME.is_provisional && sentinel, ME.data = ME.data | BIT(WRITTEN_TERM_BIT + writes));
            ME.is_provisional = false
        fi;
        writes++;
        EACH(i) { WHEN(!lag && IS_MY_REPLICA(i), copy_stream(i)) }
    :: action == Save -> printf("node %d saves\n", actor); ME.file = ME.data
    :: action == Stop || action == Crash ->
        if
        :: action == Stop -> printf("node %d is stopped\n", actor)
        :: else -> printf("node %d crashes\n", actor); is_whole_restart = false
        fi;
        stop()
    :: action == Start -> printf("node %d starts\n", actor); start()
    :: action == Load -> load(); printf("node %d has loaded %d writes\n", actor, COUNT(ME.data))
    :: action == LoseFiles || action == LoseDir || action == LoseTail || action == PutOldFile -> damage()
    :: action == StopVoters -> printf("the Sentinels stop\n"); stop_voters()
    :: action == StartVoters ->
        printf("the Sentinels start, and name node %d\n", elected);
        voters_run = true
    :: action == Timeout -> printf("the timeout passes\n"); pass_timeout()
    :: action == Minute -> printf("the minute passes\n"); pass_minute()
    :: action == Confirm ->
        printf("node %d is confirmed\n", actor);
        check_data(actor, !ME.has_record || ME.has_waited_in_vain);
        WHEN(!broken, end_wait(actor); ME.has_waited_in_vain = false)
    :: action == Follow -> follow(actor)
    :: action == Compare -> compare()
    :: action == Sync -> check_sync(); WHEN(!broken, sync())
    :: action == CatchUp -> printf("node %d catches up\n", actor); copy_stream(actor)
    :: action == EndShortWait -> printf("node %d has run for 3 s\n", actor); ME.has_just_loaded = false
    :: else ->
        if
        :: action == TakeOver -> printf("node %d takes over\n", actor); REACHED("takeover")
        :: action == CorrectRole -> printf("node %d is chosen, as the master is a replica\n", actor); REACHED("wrong-role")
        :: action == FailOver -> printf("node %d is elected after the timeout\n", actor); REACHED("failover")
        :: action == FailOverEarly -> printf("node %d is elected early\n", actor); REACHED("early-failover")
        fi;
        /* As in Redis, a replica that has followed its master until it failed waits for no node that has stopped. */
        check_data(actor, (ME.was_linked || ME.had_other_link) && !IS_UP(j));
        WHEN(!broken, promote())
    fi
}

#define RULE(name) name = rule(#name);

inline configure() {
    c_code {
        nodes = size("nodes"); sentinel = size("sentinel");
        persistence[0] = persistence[1] = persistence[2] = size("persistence");
        if (size("bare_master")) persistence[0] = 0;
        max_stops = size("stops"); max_writes = size("writes"); max_voter_stops = size("sentinel_stops");
        crashes = size("crashes"); lag = size("lag"); races = size("races"); no_early = size("no_early");
        last_wins_ties = size("last_wins_ties");
        new_server_conf = size("new_server_conf"); new_sentinel_conf = size("new_sentinel_conf");
        max_damages = size("damages"); lost_files = size("lost_files"); lost_dir = size("lost_dir");
        old_files = size("old_files"); lost_tail = size("lost_tail");
    };
    c_code {
        RULE(refuse) RULE(keep_files) RULE(lack_is_recorded) RULE(leftover_unloaded)
        RULE(leftover_no_claim) RULE(most_data) RULE(take_over) RULE(await_absent) RULE(await_loading) RULE(await_comparison)
        RULE(await_successor) RULE(cache_serves) RULE(await_rival) RULE(await_predecessor) RULE(behind_predecessor)
        RULE(restarted_stays) RULE(former_stands) RULE(hold) RULE(hold_sync) RULE(hold_for_replicas) RULE(hold_for_start)
        RULE(alone_serves) RULE(list_waiting) RULE(roll_call) RULE(await_count) RULE(await_former_master) RULE(await_shown)
        RULE(choice_waits) RULE(follower_at_once) RULE(only_synchronized) RULE(wrong_role)
        RULE(wrong_role_longer) RULE(wrong_role_at_once) RULE(wrong_role_waits) RULE(wrong_role_accepted) RULE(repoint_chain)
    };
    c_code {
        RULE(predecessor_accepts) RULE(hold_alone) RULE(write_counts) RULE(successor_refuses) RULE(demotion_recorded)
        RULE(late_roll_call) RULE(wrong_role_loads) RULE(repoint_orphan) RULE(wrong_role_competes)
    };
    c_code {
        RULE(limit_leftover_elected) RULE(limit_late_master) RULE(limit_lost_tail) RULE(limit_alone)
        RULE(limit_forgotten_replica) RULE(limit_forgotten_order) RULE(worse_timeout_election) RULE(worse_absent_rival)
        RULE(worse_short_hold) RULE(worse_lost_successor)
    };
    assert(nodes >= 2 && nodes <= 3 && max_writes <= 2);
    EACH(i) {
        node[i].phase = UP; node[i].master = (i == 0 -> NONE : 0); node[i].predecessor = NONE;
        node[i].data = DATA_AT_START;
        node[i].file = (persistence[i] == AOF -> DATA_AT_START : (i > 0 || persistence[i] -> DATA_OF_FIRST_SYNC : 0));
        node[i].has_record = true; node[i].keeps_data = true; node[i].is_known = true;
        node[i].is_linked = (i > 0); node[i].was_linked = (i > 0); node[i].has_history = (i > 0);
        node[i].former_masters = sentinel && i > 0
    }
    node[0].is_cache = !ANY(PERSISTS); node[0].had_replica = !persistence[0];
    voters_run = true;
    due = Confirm
}

#define COUNTS_MINUTE(n) (node[n].is_planned_start || node[n].is_in_first_minute || node[n].is_unconfirmed)
#define MAY_DAMAGE (IS_DOWN(actor) && damages < max_damages)
#define HAS_NEWER_FILE (persistence[actor] && ME.file > DATA_OF_FIRST_SYNC && HAS(ME.file, 0))

init {
    d_step { configure() }
    do
    :: atomic {
        !is_tolerated;
        if
        :: due -> action = due; actor = due_actor
        :: !due -> action = Timeout
        :: !due && (is_whole_restart || ANY(COUNTS_MINUTE) || !IS_MASTER(elected)) -> action = Minute
        :: has_begun && sentinel && voters_run && voter_stops < max_voter_stops -> action = StopVoters
        :: !voters_run -> action = StartVoters
        :: has_begun ->
            if :: actor = 0 :: actor = 1 :: nodes > 2 -> actor = 2 fi;
            if
            :: HAS(serving, actor) && writes < max_writes -> action = Write
            :: crashes && stops < max_stops && IS_UP(actor) && persistence[actor] == RDB && ME.file != ME.data -> action = Save
            :: IS_UP(actor) && stops < max_stops -> action = Stop
            :: IS_UP(actor) && stops < max_stops && crashes -> action = Crash
            :: IS_DOWN(actor) -> action = Start
            :: IS_LOADING(actor) -> action = Load
            :: MAY_DAMAGE && lost_files && ME.file -> action = LoseFiles
            :: MAY_DAMAGE && lost_dir && sentinel -> action = LoseDir
            :: MAY_DAMAGE && lost_tail && HAS_NEWER_FILE && persistence[actor] == AOF && ME.ended == CRASHED -> action = LoseTail
            :: MAY_DAMAGE && old_files && HAS_NEWER_FILE && (persistence[actor] == RDB || ME.ended == SAVED) -> action = PutOldFile
            :: else
            fi
        fi;
        d_step {
            /* A minute begins with a timeout. */
            broken = 0; is_minute_next = (action == Minute);
            WHEN(is_minute_next, action = Timeout);
            do
            :: !action -> break
            :: else ->
                perform(); observe(); plan(); check();
                WHEN(broken, report());
                action = (broken || races || IS_DELAYED(due) -> 0 : due); actor = due_actor;
                WHEN(is_minute_next && !due && !broken, action = Minute; is_minute_next = false)
            od;
            actor = 0; has_begun = true
        }
    }
    od
}
