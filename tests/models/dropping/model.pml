/*
 * When a master stops waiting for a replica in `replication-mode auto`, for the model checker Spin.
 * docs/internals/life-of-a-write.md explains the protocol. `run` sets the sizes and switches rules off, through the
 * environment.
 *
 * There is a master, its replica, and voters: the masters of the other shards, or Sentinels. One failure happens. A
 * partition cuts any set of the master's links at once, in one or both directions, and the links heal one by one. All
 * other messages can arrive at any time, or never. There are no clocks: a timeout can expire at any time, but only for a
 * peer that the failure has silenced. The master ignores its lease, so it can acknowledge more writes than a real one.
 *
 * The model assumes that a voter that has exchanged messages with the master after a failure does not time out because of
 * that failure. A partition that spreads is a second failure. tests/simulation checks the real timeouts, five masters, and
 * shards with two replicas.
 */

#define BIT(i) (1 << (i))
#define HAS(mask, i) (((mask) >> (i)) & 1)
#define ADD(mask, i) mask = mask | BIT(i)
#define REMOVE(mask, i) mask = mask & ~BIT(i)
#define COUNT(mask) (HAS(mask, 0) + HAS(mask, 1) + HAS(mask, 2) + HAS(mask, 3) + HAS(mask, 4))
#define WHEN(condition, action) if :: condition -> action :: else fi
#define STEP(condition, action) :: d_step { condition -> action; check() }

/* A cluster has `shards`, and a group has `sentinels` and a `quorum`. */
hidden byte shards, sentinels, quorum;
#define IS_CLUSTER (sentinels == 0)
#define VOTERS (IS_CLUSTER -> shards - 1 : sentinels)
#define MAJORITY ((IS_CLUSTER -> shards : sentinels) / 2 + 1)
#define ALL (BIT(VOTERS) - 1)

/*
 * The rules, each of which can be switched off:
 *
 *   master_waits       a master acknowledges a write only when each awaited replica has it
 *   drop_confirmed     it keeps waiting for a replica that it drops until a majority has confirmed it
 *   request_fresh      only answers to requests sent after the decision count
 *   closed_link_waits  a closed link is no exemption, because a promoted replica closes it too
 *   restart_waits      a restarted master needs a confirmation, too, unless its replicas are back
 *   answer_expires     in a cluster, a confirmation counts only while the promise that came with it lasts
 *   down_denies        a voter that has flagged the master FAIL or SDOWN does not confirm it
 *   report_denies      neither does a voter whose PFAIL report can still cause a FAIL flag. The server approximates this
 *                      rule
 *   vote_denies        neither does a voter with an open vote
 *   vote_lasts         a vote stays open until its election is abandoned or the voter knows the winner
 *   voter_sees_down    an election counts only Sentinels that see the master down, even if the quorum is below the majority
 */
hidden byte master_waits, drop_confirmed, request_fresh, closed_link_waits, restart_waits, answer_expires;
hidden byte down_denies, report_denies, vote_denies, vote_lasts, voter_sees_down;

c_decl {
    \#include <stdlib.h>
    static int size(const char *name) { return getenv(name) ? atoi(getenv(name)) : 0; }
    static int rule(const char *name) { return !getenv("without") || strcmp(getenv("without"), name); }
}

/* Prints once that the search has come here, which shows that the model is not vacuous. */
#define REACHED(what) c_code { static int seen; if (!seen++) puts("reached " what); }

mtype = { RUNNING, PAUSED, CRASHED, AWAITED, DROPPING, DROPPED };

/* The failure. `requests_cut` and `answers_cut` are masks of voters, as are all other bytes below. */
bit has_failed, is_replica_cut;
byte requests_cut, answers_cut;

mtype master = RUNNING;
mtype replica = AWAITED;         /* in the master's roster */
bit is_replica_late;             /* the failure has interrupted the stream */
bit lacks_write;                 /* the replica lacks an acknowledged write */
bit is_promoted;
byte answers_sent, confirmations;

/* The voters. A voter that is in `down` has flagged the master FAIL, or SDOWN if it is a Sentinel. */
byte silenced, evidence, reports, fail_sent, down, votes, open_votes;
hidden byte broken;

#define REACHES_REPLICA (master == RUNNING && !is_replica_cut && !is_promoted)
#define HEARS_MASTER(v) (master == RUNNING && !HAS(requests_cut, v))
#define TALKS_TO_MASTER(v) (HEARS_MASTER(v) && !HAS(answers_cut, v))

inline check() {
    WHEN(is_promoted, REACHED("failover"));
    WHEN(lacks_write, REACHED("drop"));
    broken = is_promoted && lacks_write;
    WHEN(broken, printf("broken: the promoted replica lacks an acknowledged write\n"));
    assert(!broken)
}

inline start_drop() {
    replica = DROPPING;
    WHEN(request_fresh, answers_sent = 0; confirmations = 0)
}

inline restart() {
    printf("the master starts again\n");
    master = RUNNING; answers_sent = 0; confirmations = 0; replica = (restart_waits -> DROPPING : DROPPED)
}

/* A voter in a cluster suspects the master (PFAIL) only after its promise has expired. */
inline time_out() {
    printf("voter %d misses the master\n", me);
    WHEN(answer_expires, REMOVE(answers_sent, me));
    if :: IS_CLUSTER -> ADD(reports, me) :: else -> ADD(down, me) fi
}

inline confirm() {
    printf("voter %d confirms the master\n", me);
    ADD(answers_sent, me); REMOVE(evidence, me);
    WHEN(TALKS_TO_MASTER(me), REMOVE(silenced, me))
}

inline deliver() {
    printf("the master gets the answer of voter %d\n", me);
    REMOVE(answers_sent, me); ADD(confirmations, me);
    WHEN(TALKS_TO_MASTER(me), REMOVE(silenced, me))
}

/* In a cluster, a confirmation ends before the promise that came with it, and so before the voter can vote. */
inline vote() {
    printf("voter %d votes\n", me);
    ADD(votes, me); ADD(open_votes, me);
    WHEN(IS_CLUSTER && answer_expires, REMOVE(answers_sent, me); REMOVE(confirmations, me))
}

inline end_report() {
    REMOVE(reports, me);
    WHEN(answer_expires, answers_sent = answers_sent & ~down; confirmations = confirmations & ~down)
}

/* A Sentinel reads the master's counter from a reply, so it needs both directions of the link. */
#define GETS_REQUEST (IS_CLUSTER -> HEARS_MASTER(me) : TALKS_TO_MASTER(me))
#define DENIES (down_denies && HAS(down, me) || report_denies && HAS(reports, me) || vote_denies && HAS(open_votes, me))
#define NEEDS_ANSWER ((replica == DROPPING || !has_failed && !request_fresh) && !HAS(answers_sent | confirmations, me))
#define SEES_DOWN (HAS(down | evidence, me) || !IS_CLUSTER && !voter_sees_down && COUNT(down) >= quorum)

proctype voter(byte me) {
    do
    STEP(NEEDS_ANSWER && GETS_REQUEST && !DENIES, confirm())
    STEP(HAS(answers_sent, me) && master == RUNNING && !HAS(answers_cut, me), deliver())
    STEP(HAS(requests_cut | answers_cut, me),
        printf("the link of voter %d heals\n", me); REMOVE(requests_cut, me); REMOVE(answers_cut, me))
    STEP(HAS(silenced, me) && !HAS((IS_CLUSTER -> reports : down), me), time_out())
    STEP(HAS(silenced, me) && TALKS_TO_MASTER(me), printf("voter %d hears the master again\n", me); REMOVE(silenced, me))

    STEP(HAS(silenced & reports & ~down, me) && COUNT(reports) >= MAJORITY,
        printf("voter %d flags the master FAIL\n", me); ADD(down, me); fail_sent = ALL & ~BIT(me))
    STEP(HAS(fail_sent, me), printf("voter %d gets the FAIL message\n", me); REMOVE(fail_sent, me); ADD(down, me))
    /* A report binds until any FAIL message that it has caused has arrived, and the confirmations before that have expired. */
    STEP(HAS(reports & ~silenced, me) && !fail_sent, printf("the report of voter %d runs out\n", me); end_report())
    STEP(HAS(down & ~silenced, me), printf("voter %d considers the master up\n", me); REMOVE(down, me))

    /* A vote stays open until the election is abandoned. A voter that learns of the winner never confirms the master. */
    STEP(SEES_DOWN && !HAS(votes, me) && !is_promoted, vote())
    STEP(HAS(open_votes, me) && (!HAS(votes, me) || !vote_lasts),
        printf("the vote of voter %d runs out\n", me); REMOVE(open_votes, me))
    od
}

#define IS_CONFIRMED (!drop_confirmed || COUNT(confirmations) + IS_CLUSTER >= MAJORITY)
#define RULE(name) name = rule(#name);

init {
    byte v;
    atomic {
        c_code {
            shards = size("shards"); sentinels = size("sentinels"); quorum = size("quorum");
            RULE(master_waits) RULE(drop_confirmed) RULE(request_fresh) RULE(closed_link_waits) RULE(restart_waits)
            RULE(answer_expires) RULE(down_denies) RULE(report_denies) RULE(vote_denies) RULE(vote_lasts)
            RULE(voter_sees_down)
        };
        assert(VOTERS >= 2 && VOTERS <= 5 && quorum <= MAJORITY);
        for (v : 0 .. VOTERS - 1) { run voter(v) }
        v = 0
    }
    do
    STEP(!has_failed, printf("the master crashes\n");
        has_failed = true; master = CRASHED; is_replica_late = true; silenced = ALL; evidence = ALL)
    STEP(!has_failed, printf("the master pauses\n"); has_failed = true; master = PAUSED; is_replica_late = true; silenced = ALL)
    /* To the master, a replica that has failed looks like a partition that cuts no other link. */
    :: atomic {
        !has_failed -> has_failed = true;
        if :: is_replica_cut = true; is_replica_late = true; printf("the master loses its replica\n") :: skip fi;
        /* The voters are interchangeable, so those with the worst links come first. */
        for (v : 0 .. VOTERS - 1) {
            if
            :: requests_cut == BIT(v) - 1 ->
                ADD(requests_cut, v); ADD(answers_cut, v); printf("voter %d is partitioned from the master\n", v)
            :: IS_CLUSTER && answers_cut == BIT(v) - 1 ->
                ADD(answers_cut, v); printf("voter %d hears the master, but cannot answer\n", v)
            :: skip
            fi
        }
        v = 0; silenced = answers_cut
    }
    STEP(master == CRASHED, restart())
    STEP(master == PAUSED, printf("the master continues\n"); master = RUNNING)
    STEP(is_replica_cut, printf("the link of the replica heals\n"); is_replica_cut = false)

    STEP(master == RUNNING && replica == AWAITED && (is_replica_late || is_promoted),
        printf("the master decides to drop the replica\n"); start_drop())
    STEP(master == RUNNING && replica == DROPPING && IS_CONFIRMED,
        printf("the master drops the replica\n"); replica = DROPPED; answers_sent = 0; confirmations = 0)
    STEP(master == RUNNING && replica != DROPPED && is_promoted && !is_replica_cut && !closed_link_waits,
        printf("the master drops the replica, which has closed its link\n"); replica = DROPPED)
    STEP(master == RUNNING && (replica == DROPPED || !master_waits) && !lacks_write,
        printf("the master acknowledges a write that the replica lacks\n"); lacks_write = true)
    STEP(REACHES_REPLICA && is_replica_late,
        printf("the replica catches up, and is awaited\n"); replica = AWAITED; is_replica_late = false; lacks_write = false)

    STEP(votes && !is_promoted, printf("the election is abandoned\n"); votes = 0)
    STEP(COUNT(votes) >= MAJORITY && !is_promoted, printf("the replica is promoted\n"); is_promoted = true)
    od
}
