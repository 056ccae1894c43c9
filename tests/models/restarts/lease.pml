/*
 * The lease and the re-election of an asynchronous shard in a cluster, for the model checker Spin.
 * docs/internals/cluster-bus.md explains the lease. `run` sets the sizes and switches rules off, through the environment.
 *
 * Node 0 is the master at first, and node 1 is its replica. The voters are the masters of the other shards. A request can
 * reach any voter at any time, or never. So a candidate can win without a voter hearing of it. There are no clocks: a
 * promise or a vote can run out at any time, but not before the lease or the election that relies on it.
 */

#define OLD 0
#define NEW 1
#define BIT(i) (1 << (i))
#define HAS(mask, i) (((mask) >> (i)) & 1)
#define COUNT(mask) (HAS(mask, 0) + HAS(mask, 1) + HAS(mask, 2) + HAS(mask, 3))
#define WHEN(condition, action) if :: condition -> action :: else fi
#define STEP(condition, action) :: d_step { condition -> action; check() }

hidden byte shards, max_elections;
#define VOTERS (shards - 1)
#define QUORUM (shards / 2 + 1)

/*
 * The rules and the limit, each of which can be switched off:
 *
 *   lease_needed            a master writes only with a lease
 *   promise_binds           a voter votes only after its promise expires, or with evidence that the master has exited
 *   evidence_ends           a new lease invalidates that evidence
 *   vote_binds              an open vote forbids a lease for the master
 *   reelect_stands          a master whose candidate has disappeared stands for election
 *   reelect_half            it needs the votes of half of the masters
 *   reelect_owner           a voter that knows the winner denies that vote
 *   reelect_binds           that vote forbids a lease for the winner
 *   limit_unnoticed_winner  the search tolerates a winner that appears after its votes have expired, which is a documented
 *                           limit
 */
hidden byte lease_needed, promise_binds, vote_binds, evidence_ends;
hidden byte reelect_stands, reelect_half, reelect_owner, reelect_binds, limit_unnoticed_winner;

c_decl {
    \#include <stdlib.h>
    static int size(const char *name) { return getenv(name) ? atoi(getenv(name)) : 0; }
    static int rule(const char *name) { return !getenv("without") || strcmp(getenv("without"), name); }
}

/* Prints once that the search has come here, which shows that the model is not vacuous. */
#define REACHED(what) c_code { static int seen; if (!seen++) puts("reached " what); }

/* The two nodes. `leases` and `votes` are masks of voters. */
bit is_master[2];
byte epoch[2], election[2], leases[2], votes[2];

/* The voters: the master that each one knows, its last vote, and its open vote for each node, as an epoch. */
byte owner[4], owner_epoch[4], vote_epoch[4], vote_for_old[4], vote_for_new[4];
byte has_evidence;

byte greatest_epoch;
bit has_restarted, successor_has_written;
bit vote_has_run_out;            /* for a winner of which its voter has not heard */
hidden byte broken;

#define MAY_WRITE(n) (is_master[n] && (!lease_needed || COUNT(leases[n]) + 1 >= QUORUM))
#define OPPOSES_OLD(v) (vote_for_new[v] > owner_epoch[v])
#define OPPOSES_NEW(v) (vote_for_old[v] > owner_epoch[v])
#define ANY_VOTER(test) (test(0) || test(1) || test(2) || test(3))

inline check() {
    WHEN(MAY_WRITE(NEW), successor_has_written = true; REACHED("failover"));
    WHEN(MAY_WRITE(OLD) && epoch[OLD] && is_master[NEW], REACHED("reelection"));
    broken = MAY_WRITE(OLD) && successor_has_written;
    WHEN(broken, printf("broken: node 0 accepts writes, although node 1 does or did\n"));
    assert(!broken || limit_unnoticed_winner && vote_has_run_out)
}

inline stand(n) {
    greatest_epoch++; election[n] = greatest_epoch; votes[n] = 0;
    printf("node %d stands in epoch %d\n", n, greatest_epoch)
}

inline vote(n, open_vote) {
    printf("voter %d votes for node %d\n", me, n);
    votes[n] = votes[n] | BIT(me); vote_epoch[me] = election[n]; open_vote = election[n]
}

inline win(n) {
    printf("node %d wins\n", n);
    is_master[n] = true; epoch[n] = election[n]; election[n] = 0; votes[n] = 0
}

inline hear_of(n) {
    printf("voter %d hears that node %d has won\n", me, n);
    owner[me] = n; owner_epoch[me] = epoch[n]
}

inline grant(n) {
    printf("voter %d grants node %d a lease\n", me, n);
    leases[n] = leases[n] | BIT(me)
}

inline end_vote(n, open_vote) {
    printf("the vote of voter %d for node %d runs out\n", me, n);
    vote_has_run_out = vote_has_run_out || epoch[n] > owner_epoch[me] || election[n] == open_vote;
    open_vote = 0
}

#define MAY_VOTE(n) (election[n] > vote_epoch[me] && election[n] > owner_epoch[me])
#define MAY_GRANT(n) (is_master[n] && owner[me] == n && !HAS(leases[n], me))

/* Obligations::decide and Machine::process_lease_request */
proctype voter(byte me) {
    do
    STEP(MAY_VOTE(NEW) && owner[me] == OLD && owner_epoch[me] <= epoch[NEW] &&
        (!promise_binds || !HAS(leases[OLD], me) || HAS(has_evidence, me)), vote(NEW, vote_for_new[me]))
    STEP(MAY_VOTE(OLD) && (!reelect_owner || owner[me] == OLD), vote(OLD, vote_for_old[me]))
    STEP(epoch[OLD] > owner_epoch[me], hear_of(OLD))
    STEP(epoch[NEW] > owner_epoch[me], hear_of(NEW))
    STEP(MAY_GRANT(OLD) && !(vote_binds && OPPOSES_OLD(me)),
        grant(OLD); WHEN(evidence_ends, has_evidence = has_evidence & ~BIT(me)))
    STEP(MAY_GRANT(NEW) && !(reelect_binds && OPPOSES_NEW(me)), grant(NEW))
    STEP(HAS(leases[OLD], me), printf("the promise of voter %d runs out\n", me); leases[OLD] = leases[OLD] & ~BIT(me))
    STEP(OPPOSES_OLD(me) && election[NEW] != vote_for_new[me], end_vote(NEW, vote_for_new[me]))
    /* This vote binds for `cluster-manual-failover-timeout`, and its election can last longer. */
    STEP(OPPOSES_NEW(me), end_vote(OLD, vote_for_old[me]))
    od
}

#define MAY_STAND_AGAIN (reelect_stands && !MAY_WRITE(OLD) && ANY_VOTER(OPPOSES_OLD))
#define VOTES_TO_STAY (reelect_half -> (shards + 1) / 2 : 1)

/* If no voter has heard of a winner, Redis would serve. So a lease or a re-election must be within reach without a wait. */
#define KNOWS_WINNER(v) (owner[v] == NEW)
#define WOULD_GRANT(v) (v < VOTERS && vote_for_new[v] <= epoch[OLD])
#define CAN_GET_LEASE (WOULD_GRANT(0) + WOULD_GRANT(1) + WOULD_GRANT(2) + WOULD_GRANT(3) + 1 >= QUORUM)
#define MUST_WAIT (!ANY_VOTER(KNOWS_WINNER) && !MAY_WRITE(OLD) && !CAN_GET_LEASE && !MAY_STAND_AGAIN)

#define RULE(name) name = rule(#name);

init {
    byte v;
    atomic {
        c_code {
            shards = size("shards"); max_elections = size("elections");
            RULE(lease_needed) RULE(promise_binds) RULE(vote_binds) RULE(evidence_ends)
            RULE(reelect_stands) RULE(reelect_half) RULE(reelect_owner) RULE(reelect_binds) RULE(limit_unnoticed_winner)
        };
        assert(shards >= 3 && shards <= 5);
        is_master[OLD] = true; leases[OLD] = BIT(VOTERS) - 1;
        for (v : 0 .. VOTERS - 1) { run voter(v) }
    }
    do
    STEP(!has_restarted, printf("node 0 crashes, and starts again\n");
        has_restarted = true; leases[OLD] = 0; election[OLD] = 0; votes[OLD] = 0; has_evidence = BIT(VOTERS) - 1)
    STEP(!is_master[NEW] && greatest_epoch < max_elections, stand(NEW))
    STEP(MAY_STAND_AGAIN && greatest_epoch < max_elections, stand(OLD))
    STEP(election[NEW], printf("node 1 gives up\n"); election[NEW] = 0; votes[NEW] = 0)
    STEP(COUNT(votes[NEW]) >= QUORUM, win(NEW))
    STEP(COUNT(votes[OLD]) >= VOTES_TO_STAY, win(OLD))
    STEP(MUST_WAIT, printf("broken: node 0 must wait, and Redis would serve\n"); broken = true; assert(!broken))
    od
}
