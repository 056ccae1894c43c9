/*
 * Synchronous replication, for the model checker Spin. docs/internals/sync-replication.md defines the terms. `run` sets
 * the sizes and switches rules off, through the environment.
 *
 * Only shard 0 has data and sets. The other shards supply voters, and any of their replicas may be elected.
 *
 * There are no clocks and no queues. A request, a set or the news of a master stays in the network for ever, and can
 * reach any node at any time, or never. An answer is added to a tally at once, but its receiver may act on the tally at
 * any later time, which is the same as a delay. A vote that is lost is left out: it only makes its voter refuse more.
 *
 * A term is one election, and the time as master that follows if it is won. Terms 0 to shards - 1 are those of the first
 * masters. Groups of nodes, terms and writes are masks of bits.
 *
 * A node can restart with any portion of the writes, even from an older history.
 *
 * No configuration exceeds five masters, three members, two writes, three restarts or two elections in the shard. None
 * combines a change of voters with restarts, or with five masters or a re-election, which need more than 2 GB.
 *
 * The model leaves out:
 *
 * - reads, leases, min-sync-replicas, manual failovers, a rolled-back nodes.conf, and healing during voter changes;
 * - the duration of full syncs and nodes.conf saves, and the delay of the echo that says whether a replica is intact;
 * - a candidate that requests votes in several epochs simultaneously, and an in-doubt master that re-adds its only intact
 *   witness;
 * - more than one synchronous shard, and everything outside the guarantee, except for data loss on all members;
 * - additional checks that the invariant does not depend on. A voter rejects a proposal if it knows of a master with a
 *   higher epoch, and rejects a candidate whose master is outdated. A candidate checks its own membership. A replica
 *   refuses a restarted master that is behind it.
 */

#define MAX 8
#define NONE 255
#define ALL 255
#define BIT(i) (1 << (i))
#define HAS(mask, i) (((mask) >> (i)) & 1)
#define WITHIN(part, whole) (((part) & ~(whole)) == 0)
#define WHEN(condition, action) if :: condition -> action :: else fi

/* Shard 0 has the nodes 0 to members - 1. Then come the other masters, and one replica each for `spares` of them. */
hidden byte shards, members, spares;
#define NODES (members + shards - 1 + spares)
hidden byte shard_of[MAX];

/* How often each thing may happen. `run` explains them. */
hidden byte max_elections, max_voter_elections, max_changes, max_writes, max_restarts, max_retreats;
hidden byte own_vote, only_master, reelections, heals;

/*
 * The rules, each of which can be switched off:
 *
 *   commit_waits        a master replies when the members of its last stored set have acknowledged
 *   commit_proposed     it also waits for the members of all later proposals
 *   commit_after_store  after startup, promotion or re-election, it must first get its own set stored
 *   join_caught_up      it first starts waiting for a replica, and adds it to a set only when the replica has all earlier
 *                       writes
 *   drop_stored         it waits for a dropped member until a set without that member is stored
 *   store_stamp         a voter rejects a proposal if it has a newer set
 *   store_pledge        it also rejects a proposal if it has voted for another node of the shard in a higher epoch
 *   vote_once           a voter votes once per epoch
 *   vote_member         it votes only for a member of its newest set. No FAIL flag is required
 *   first_members       the winner's first set contains only members of the newest set that it knows
 *   pledge_won          a pledge ends when the candidate reports that it has withdrawn, and has a configuration epoch below
 *                       the pledge's. With a higher epoch, the candidate may have won and been replaced
 *   pledge_stays        a pledge to a winner persists until the voter has a set from the epoch of that election or a later
 *                       one
 *   hand_sets           with each vote, the candidate receives and adopts all of the voter's sets
 *   hand_pledges        it adopts the voter's pledges too. A master gets only those concerning other shards
 *   back_answers        each vote and confirmation lists the voters that its sender backs. A quorum is a majority whose
 *                       voters all back each other
 *   back_own            the node that counts the answers must back them, too
 *   back_self           each of them must also back itself
 *   back_epoch          the lists include epochs. An answer is ignored if another answer, or the counting node, has a
 *                       higher epoch for its sender
 *   back_set            a set with a higher epoch counts as a pledge
 *   intact_stands       only an intact replica stands
 *   intact_source       a replica becomes intact by catching up with an intact master
 *   intact_role         it persists which master it follows before acknowledging anything to that master
 *   doubt_waits         a restarted master waits until its data is accepted by a replica
 *   doubt_intact        that replica must be intact
 *   doubt_member        that replica must be in the master's newest set
 *   doubt_spares        meanwhile, the master refuses a full sync to a member that may be intact, unless the member's data
 *                       is a prefix of its own. A refused member stands, as if the master were silent
 *   spare_outsiders     the same holds for a replica outside its set, because the voters may have an older set
 *   doubt_leaving       if all members have accepted its data and none is intact, the master proposes its set. Here, a
 *                       replica still counts as a member if the master was dropping it, or has refused writes ever since
 *                       dropping it (leavingMember in nodes.conf)
 *   loss_stored         the master becomes intact once that set is stored, which is impossible if the master was replaced
 *   reelect_stands      a master stands for election once a voter reports an overdue pledge against it
 *   reelect_half        it needs votes from half of the voters, excluding itself
 *   reelect_set         it gives up if a vote carries a successor's set. Otherwise, it takes the epoch, and proposes its
 *                       set again
 *   winner_spares       until its first set is stored, a master sends no full sync to an intact replica
 *   winner_source       until then, it makes no replica intact
 *   winner_doubts       until then, it does not become intact itself
 */
hidden byte commit_waits, commit_proposed, commit_after_store, join_caught_up, drop_stored;
hidden byte store_stamp, store_pledge, vote_once, vote_member, first_members, pledge_won, pledge_stays;
hidden byte hand_sets, hand_pledges, back_answers, back_own, back_self, back_epoch, back_set;
hidden byte intact_stands, intact_source, intact_role;
hidden byte doubt_waits, doubt_spares, spare_outsiders, doubt_intact, doubt_member, doubt_leaving, loss_stored;
hidden byte reelect_stands, reelect_half, reelect_set, winner_spares, winner_source, winner_doubts;

c_decl {
    \#include <stdlib.h>
    static int size(const char *name) { return getenv(name) ? atoi(getenv(name)) : 0; }
    static int rule(const char *name) { return !getenv("without") || strcmp(getenv("without"), name); }
}

/* Prints once that the search has come here, which shows that the model is not vacuous. */
#define REACHED(what) c_code { static int seen; if (!seen++) puts("reached " what); }

/* Terms. */
byte terms, greatest_epoch;
byte node_of[MAX], epoch_of[MAX];
byte later[MAX];                   /* the terms of the same shard with a greater epoch */
byte of_shard[5], of_node[MAX];
byte open, won;
byte votes[MAX], votes_back[MAX];  /* the tally: who has answered, and whom all of these back */
#define ANY_ELECTION_IS_LEFT (terms < shards + max_elections + max_voter_elections)
#define RIVALS(term) of_shard[shard_of[node_of[term]]]

/* The sets of shard 0, in the order in which they are proposed. */
byte proposals, changes;
byte author[5], listed[5];
byte stores[5], stores_back[5];
#define OLDER(p, q) (epoch_of[author[p]] < epoch_of[author[q]] || (epoch_of[author[p]] == epoch_of[author[q]] && p < q))

/* What each node has in nodes.conf. */
byte reign[MAX];                   /* its term, if it is a master */
byte masters[MAX];                 /* the newest term that it knows of each shard */
byte pledges[MAX];
byte set[MAX];
byte current_epoch[MAX], vote_epoch[MAX];
byte backs[MAX];                   /* follows from the above */
#define IS_MASTER(n) (reign[n] != NONE)

/* The nodes of shard 0. */
byte intact;
byte data[3];
byte follows[3];                   /* the term of its master */
byte continued[3];                 /* the earlier terms of a master that was re-elected */
byte waits[3];                     /* the members of the last stored set and of all later proposals */
byte serving;                      /* masters that have stored a set since their start or promotion */
byte committed[3];                 /* includes all that a master had at its start or promotion */
byte accepted[3];                  /* the replicas that have accepted the data of a master in doubt */
byte acked[9];
#define ACKED(master, replica) acked[3 * (master) + (replica)]

/* What only the checker knows. */
byte writes, restarts, retreats;
byte promised[2];                  /* for each write: 1 + the least epoch in which it was acknowledged, or 0 */
byte excused;                      /* the writes from before a loss on all members */
byte keepers;                      /* the newest set that is stored, or that a winner has begun with */
byte heir = NONE;                  /* once the faults have ended: the only node of shard 0 that is left */
bool heir_has_stood, heir_has_stored;

/* THE INVARIANT: an intact master has every write that was acknowledged in its own epoch or an earlier one. */
#define KEEPS(n, term, w) (promised[w] == 0 || promised[w] - 1 > epoch_of[term] || HAS(data[n], w))
#define KEEPS_ALL(n, term) (!HAS(intact, n) || (KEEPS(n, term, 0) && KEEPS(n, term, 1)))
#define SAFE(n) (n >= members || !IS_MASTER(n) || KEEPS_ALL(n, reign[n]))
#define NOTHING_IS_LOST (SAFE(0) && SAFE(1) && SAFE(2))

/* So have the intact members. That shows a loss one election earlier, which makes room for a re-election. */
#define IS_FIT(n) (!HAS(listed[keepers], n) || KEEPS_ALL(n, author[keepers]))
#define MEMBERS_ARE_FIT (!reelections || (IS_FIT(0) && IS_FIT(1) && IS_FIT(2)))

/*
 * A step that no other node can notice may as well happen just before the step that depends on it. That saves most states.
 * So a node that has heard of another shard's master goes on to answer or to count answers, and a vote follows on a
 * candidacy.
 */
byte turn = NONE;
bool vote_is_next;

/* The masters without replicas are alike, so they may as well take their first steps in the order of their numbers. */
byte woken;
#define IS_ALIKE(n) ((n) >= members + spares && (n) < members + shards - 1)
#define RUNS (heir == NONE || me == heir || me >= members)
#define MY_TURN (turn == me || (turn == NONE && RUNS && (!IS_ALIKE(me) || me <= members + spares + woken)))
#define MAY_ANSWER (MY_TURN && !vote_is_next)
#define IS_FREE (turn == NONE && !vote_is_next)
#define IDLE (IS_FREE && heir == NONE)

hidden byte i, j, other, chosen, backing;
hidden byte bits[256];             /* the number of bits in each mask */

/* ---- Backing (sets.rs) ---- */

#define PLEDGES_AGAINST(n, term) (pledges[n] & later[term] & ~of_node[node_of[term]])
#define HAS_LATER_SET(n, term) HAS(later[term], author[set[n]])

/* Sets `backing` to the terms whose answers count for node n. These include the later terms of a master that it backs. */
inline find_backing(n, ignored_pledges) {
    backing = 0;
    for (j : 0 .. terms - 1) {
        WHEN(HAS(masters[n], j) && !(PLEDGES_AGAINST(n, j) & ~ignored_pledges) && !(back_set && HAS_LATER_SET(n, j)),
            backing = backing | of_node[node_of[j]] & (back_epoch -> BIT(j) | later[j] : ALL))
    }
}

/* Forgets the pledges that the node's set makes needless, and updates whom it backs. */
inline refresh(n) {
    pledges[n] = pledges[n] & (~of_shard[0] | later[author[set[n]]]);
    WHEN(!pledge_stays, for (j : 0 .. terms - 1) { WHEN(HAS(masters[n], j), pledges[n] = pledges[n] & (~RIVALS(j) | later[j])) });
    find_backing(n, 0);
    backs[n] = backing
}

#define MAJORITY(tally) (2 * bits[tally] > shards)
#define COUNTED(tally, backed) (tally & backed & (back_own -> backs[me] : ALL))
#define IS_QUORUM(tally, backed) MAJORITY(COUNTED(tally, backed))
#define IS_WANTED(tally, backed) (!MAJORITY(tally & backed) && !(tally & of_node[me]) && HAS(backed, reign[me]))

inline answer(tally, backed, ignored_pledges) {
    find_backing(me, ignored_pledges);
    tally = tally | BIT(reign[me]);
    backed = backed & (back_answers -> backing | (back_self -> 0 : BIT(reign[me])) : ALL)
}

/* The candidate says that it is none. All hear that at once: a voter that hears it later only refuses more. */
inline end_pledges(term) {
    for (other : 0 .. NODES - 1) { pledges[other] = pledges[other] & ~BIT(term); refresh(other) }
}

/* ---- Roles ---- */

/* Forgets what a master of shard 0 has only in memory. */
inline stop_serving(n) {
    serving = serving & ~BIT(n);
    committed[n] = 0;
    accepted[n] = 0;
    for (j : 0 .. 2) { ACKED(n, j) = 0 }
    for (j : 0 .. proposals - 1) { WHEN(author[j] == reign[n], stores[j] = 0; stores_back[j] = 0) }
}

#define IS_NEWS(term) (HAS(won & ~masters[me], term) && !(masters[me] & later[term]))
#define IS_MY_SHARD(term) HAS(of_shard[shard_of[me]], term)
/* Of another shard, only a voter is of interest, and only to a node that can answer or count. */
#define MAY_ANSWER_SOON (IS_MASTER(me) -> open || stores[0] || stores[1] || stores[2] || stores[3] || stores[4] : open & of_node[me])
#define IS_VOTER(term) (node_of[term] >= members || own_vote || max_voter_elections)
#define MAY_HEAR(term) (IS_NEWS(term) && (IS_MY_SHARD(term) -> IS_FREE : IS_VOTER(term) && MAY_ANSWER_SOON))

/* The node learns of a master, and follows it if they are in one shard. */
inline learn(term) {
    masters[me] = masters[me] & ~RIVALS(term) | BIT(term);
    if
    :: IS_MY_SHARD(term) ->
        WHEN(me < members, stop_serving(me); waits[me] = 0; continued[me] = 0; follows[me] = term);
        WHEN(IS_MASTER(me) && !pledge_won, end_pledges(reign[me]));
        WHEN(ANY_ELECTION_IS_LEFT && current_epoch[me] < epoch_of[term], current_epoch[me] = epoch_of[term]);
        reign[me] = NONE
    :: else
    fi;
    refresh(me)
}

/* ---- Commit, join and drop (master.rs, roster.rs) ---- */

#define IS_ACTIVE(n) (!only_master || only_master == 1 + bits[of_shard[0] & (BIT(reign[n]) - 1)] || continued[n])
#define LEADS (me < members && IS_MASTER(me) && HAS(intact, me) && IS_ACTIVE(me))
#define WAITS_FOR(r) (r != me && HAS(waits[me], r) && commit_waits && (commit_proposed || HAS(listed[keepers], r)))
#define HAS_ACKED(r, w) (!WAITS_FOR(r) || HAS(ACKED(me, r), w))
#define MAY_COMMIT(w) ((HAS(serving, me) || !commit_after_store) && HAS(data[me] & ~excused, w) && \
    HAS_ACKED(0, w) && HAS_ACKED(1, w) && HAS_ACKED(2, w) && (promised[w] == 0 || promised[w] - 1 > epoch_of[reign[me]]))

inline commit(w) {
    printf("node %d acknowledges write %d\n", me, w);
    committed[me] = committed[me] | BIT(w);
    promised[w] = 1 + epoch_of[reign[me]];
    WHEN(reign[me] != 0, REACHED("failover"));
    WHEN(reign[me] == 0 && waits[me] != BIT(members) - 1, REACHED("drop"));
    WHEN(changes >= 2 && waits[me] == BIT(members) - 1 && keepers == set[me], REACHED("join"));
    WHEN(continued[me] && author[keepers] == reign[me], REACHED("reelection"));
    WHEN(restarts > 0, REACHED("restart"));
    WHEN(masters[me] & ~of_shard[0] & ~(BIT(shards) - 1) && keepers != 0, REACHED("new-voter"))
}

/* Asks the voters to store the master's newest set, unless that is a successor's. */
inline send_proposal(n) {
    WHEN(author[set[n]] == reign[n] && IS_ACTIVE(n), stores[set[n]] = BIT(reign[n]); stores_back[set[n]] = ALL)
}

inline propose(nodes) {
    printf("node %d proposes set %d with the nodes %d (a mask)\n", me, proposals, nodes);
    author[proposals] = reign[me];
    listed[proposals] = nodes;
    set[me] = proposals;
    proposals++;
    waits[me] = (drop_stored -> waits[me] : 0) | nodes;
    send_proposal(me)
}

/* A master may suspect any member at any time. */
#define MAY_CHANGE(r) (r < members && r != me && \
    (HAS(listed[set[me]], r) || WITHIN(committed[me], ACKED(me, r)) || !join_caught_up))

#define IS_STORED(p) (stores[p] && author[p] == reign[me] && IS_QUORUM(stores[p], stores_back[p]))

inline finish_store(p) {
    printf("node %d has a quorum for set %d\n", me, p);
    waits[me] = 0;
    for (i : 0 .. proposals - 1) {
        WHEN(author[i] == reign[me] && i <= p, stores[i] = 0; stores_back[i] = 0);
        WHEN(author[i] == reign[me] && i >= p, waits[me] = waits[me] | listed[i])
    }
    WHEN(!HAS(intact, me), REACHED("total-loss"); intact = intact | BIT(me); accepted[me] = 0);
    serving = serving | BIT(me);
    heir_has_stored = me == heir && p == set[me];
    keepers = (OLDER(keepers, p) -> p : keepers)
}

/* ---- Store (sets.rs) ---- */

#define MAY_CONFIRM(p) (stores[p] && IS_WANTED(stores[p], stores_back[p]) && \
    (!OLDER(p, set[me]) || !store_stamp) && (!PLEDGES_AGAINST(me, author[p]) || !store_pledge))

inline confirm(p) {
    printf("node %d stores set %d, and confirms it\n", me, p);
    set[me] = p;
    WHEN(IS_NEWS(author[p]), masters[me] = masters[me] & ~of_shard[0] | BIT(author[p]));
    refresh(me);
    answer(stores[p], stores_back[p], 0)
}

/* Nodes pass sets on, and keep the newest one whatever they have pledged. Only a vote or a promotion shows that. */
#define MAY_HAVE(p) (p == set[me] || (p < proposals && OLDER(set[me], p)))

inline keep(p) {
    WHEN(p != set[me], printf("node %d gets set %d\n", me, p); set[me] = p; refresh(me))
}

/* ---- Elections (election.rs, vote.rs) ---- */

/* A replica may suspect its master at any time, a master a candidate, and both may have heard of any epoch. */
#define HAS_ROLE_TO_STAND (!IS_MASTER(me) || (me < members && reelections && reelect_stands))
#define MAY_LEAD (me >= members || HAS(intact, me) || (IS_MASTER(me) && stores[set[me]]) || !intact_stands)
#define IS_CANDIDATE (open & of_node[me])
#define IS_MINE(term) HAS(IS_CANDIDATE, term)
#define ELECTIONS (bits[of_shard[0]] - 1)
#define ELECTION_IS_LEFT (me < members -> ELECTIONS < max_elections : terms - shards - ELECTIONS < max_voter_elections)
#define MAY_STAND(epoch) (epoch > current_epoch[me] && epoch <= greatest_epoch + 1)
/* Who has backed an earlier term of this node backs the new one. */
#define RENEW(backed) backed = backed | (backed & of_node[me] -> BIT(terms) : 0)

inline stand(epoch) {
    printf("node %d stands in epoch %d, which is term %d\n", me, epoch, terms);
    node_of[terms] = me;
    epoch_of[terms] = epoch;
    for (i : 0 .. terms - 1) {
        WHEN(IS_MY_SHARD(i) && epoch > epoch_of[i], later[i] = later[i] | BIT(terms));
        WHEN(IS_MY_SHARD(i) && epoch < epoch_of[i], later[terms] = later[terms] | BIT(i));
        RENEW(votes_back[i])
    }
    for (i : 0 .. proposals - 1) { RENEW(stores_back[i]) }
    for (i : 0 .. NODES - 1) { RENEW(backs[i]) }
    of_shard[shard_of[me]] = of_shard[shard_of[me]] | BIT(terms);
    of_node[me] = of_node[me] | BIT(terms);
    open = open | BIT(terms);
    votes_back[terms] = ALL;
    current_epoch[me] = epoch;
    greatest_epoch = (epoch > greatest_epoch -> epoch : greatest_epoch);
    terms++;
    vote_is_next = true
}

#define MAY_VOTE(term) (HAS(open & ~of_node[me], term) && IS_WANTED(votes[term], votes_back[term]) && (own_vote || !IS_MY_SHARD(term)) && \
    ((epoch_of[term] >= current_epoch[me] && epoch_of[term] > vote_epoch[me]) || !vote_once))
#define ALLOWS(term, p) (node_of[term] >= members || HAS(listed[p], node_of[term]) || !vote_member)

inline vote(term) {
    chosen = node_of[term];
    printf("node %d votes for node %d in term %d\n", me, chosen, term);
    answer(votes[term], votes_back[term], of_node[chosen]);
    WHEN(hand_sets && OLDER(set[chosen], set[me]), set[chosen] = set[me]);
    WHEN(hand_pledges, pledges[chosen] = pledges[chosen] | pledges[me] & ~(IS_MASTER(chosen) -> RIVALS(term) : of_node[chosen]));
    refresh(chosen);
    pledges[me] = pledges[me] | BIT(term);
    refresh(me);
    current_epoch[me] = epoch_of[term];
    vote_epoch[me] = epoch_of[term];
    vote_is_next = false
}

inline close_election(term) {
    open = open & ~BIT(term);
    votes[term] = 0;
    votes_back[term] = 0;
    WHEN(!open && !ANY_ELECTION_IS_LEFT, for (j : 0 .. NODES - 1) { current_epoch[j] = 0; vote_epoch[j] = 0 })
}

/* A replica needs a majority, and a master half of the voters. */
#define HAS_VOTES(term) (2 * bits[COUNTED(votes[term], votes_back[term])] + (IS_MASTER(me) -> (reelect_half -> 1 : 2) : 0) > shards)
#define MAY_WIN(term) (IS_MINE(term) && HAS_VOTES(term) && !(masters[me] & later[term]))
/* The node that this one follows in shard 0. */
#define SOURCE node_of[follows[me]]

/* The first set of a winner leaves out the old master if the lease of that has run out. */
inline win(term, keeps_old_master) {
    printf("node %d wins term %d\n", me, term);
    WHEN(me < members,
        chosen = (first_members -> listed[set[me]] : BIT(members) - 1) & ~(keeps_old_master -> 0 : BIT(SOURCE)) | BIT(me));
    won = won | BIT(term);
    learn(term);
    reign[me] = term;
    vote_epoch[me] = current_epoch[me];
    close_election(term);
    WHEN(me < members, intact = intact | BIT(me); committed[me] = data[me]);
    WHEN(me < members && !HAS_LATER_SET(me, term),
        propose(chosen); refresh(me); keepers = (OLDER(keepers, set[me]) -> set[me] : keepers))
}

/* A master that wins keeps its replicas, their acknowledgements and its waiting writes. */
#define MAY_CONTINUE (!HAS_LATER_SET(me, reign[me]) || !reelect_set)

inline continue_in(term) {
    printf("node %d is re-elected in term %d\n", me, term);
    won = won | BIT(term);
    for (j : 0 .. proposals - 1) { WHEN(author[j] == reign[me], stores[j] = 0; stores_back[j] = 0) }
    serving = serving & ~BIT(me);
    continued[me] = continued[me] | BIT(reign[me]);
    masters[me] = masters[me] & ~of_shard[0] | BIT(term);
    reign[me] = term;
    close_election(term);
    chosen = listed[set[me]];
    propose(chosen);
    refresh(me)
}

/* ---- Replication and restarts (master.rs, member.rs) ---- */

#define NEEDS_FULL_SYNC (!WITHIN(data[me], data[SOURCE]))
#define HOLDS_BACK(n) (reelections && !HAS(serving, n))
#define IS_SPARED (HAS(intact, me) && (HAS(intact, SOURCE) -> winner_spares && HOLDS_BACK(SOURCE) : \
    doubt_spares && (spare_outsiders || HAS(listed[set[SOURCE]], me))))
#define IS_LINKED (reign[SOURCE] == follows[me] || HAS(continued[SOURCE], follows[me]))
#define IS_UP_TO_DATE (data[me] == data[SOURCE] && ACKED(SOURCE, me) == data[me] && HAS(intact, me) && HAS(intact, SOURCE))
#define MAY_SYNC (me < members && !IS_MASTER(me) && IS_LINKED && !IS_UP_TO_DATE && !(NEEDS_FULL_SYNC && IS_SPARED))

inline end_doubt(n) {
    intact = intact | BIT(n);
    accepted[n] = 0;
    send_proposal(n)
}

/* If all members have accepted the data of a master in doubt, it proposes its set. It is intact when that is stored. */
inline accept_loss(n) {
    WHEN(!stores[set[n]] && WITHIN((doubt_leaving -> waits[n] : listed[set[n]]), accepted[n] | BIT(n)),
        printf("node %d finds no intact member\n", n); send_proposal(n); WHEN(!loss_stored, end_doubt(n)))
}

/* The replica copies all that its master has, and acknowledges it. */
inline sync(master) {
    printf("node %d copies node %d\n", me, master);
    data[me] = data[master];
    ACKED(master, me) = data[me];
    if
    :: HAS(intact, master) -> WHEN(!(winner_source && HOLDS_BACK(master)), intact = intact | BIT(me))
    :: !HAS(intact, master) && (HAS(intact, me) || !doubt_intact) && (HAS(listed[set[master]], me) || !doubt_member) ->
        if
        :: reelections && winner_doubts -> WHEN(!stores[set[master]], send_proposal(master))
        :: else -> end_doubt(master)
        fi
    :: else ->
        accepted[master] = accepted[master] | BIT(me);
        accept_loss(master);
        WHEN(!intact_source, intact = intact | BIT(me))
    fi
}

/* A node comes back with its data (NONE), or else with any of the writes: its files may be of an older history. */
#define MAY_RESTART(kept) (kept == NONE || kept < BIT(writes))

inline restart(kept) {
    restarts++;
    if
    :: kept == NONE -> printf("node %d restarts with all its data\n", me)
    :: else ->
        printf("node %d restarts with the writes %d (a mask)\n", me, kept);
        data[me] = kept;
        intact = intact & ~BIT(me)
    fi;
    /* The promise ends when no member is intact. */
    WHEN(!(listed[keepers] & intact), excused = BIT(writes) - 1; promised[0] = 0; promised[1] = 0);
    if
    :: IS_MASTER(me) ->
        stop_serving(me);
        committed[me] = data[me];
        waits[me] = waits[me] | listed[set[me]];
        if
        :: HAS(intact, me) || !doubt_waits -> end_doubt(me)
        :: else -> accept_loss(me)
        fi
    :: else -> WHEN(!intact_role && me != 0, masters[me] = masters[me] & ~of_shard[0] | BIT(0); follows[me] = 0; refresh(me))
    fi
}

/* ---- Liveness ---- */

/*
 * At any moment, all nodes of shard 0 but one intact member can disappear for good, with their messages. Nothing else fails
 * from then on, and the member stands at most once. So each run ends, and must end with a shard that has healed.
 */
#define IS_IN(p) (p >= proposals || OLDER(p, keepers) || HAS(listed[p], me))
#define MAY_BE_LEFT (heals && me < members && HAS(intact, me) && IS_IN(0) && IS_IN(1) && IS_IN(2) && IS_IN(3))
#define IS_OPPOSED_BY(n) ((n) < NODES && PLEDGES_AGAINST(n, reign[heir]))
#define IS_OPPOSED (IS_OPPOSED_BY(heir) || IS_OPPOSED_BY(members) || IS_OPPOSED_BY(members + 1) || \
    IS_OPPOSED_BY(members + 2) || IS_OPPOSED_BY(members + 3))
#define MUST_STAND (me == heir && !heir_has_stood && !IS_NEWS(shards) && !IS_NEWS(shards + 1) && (!IS_MASTER(me) || IS_OPPOSED))
/* The member is a master that can have a set stored, and so drop the others. Its answers count for the other shards. */
#define HAS_HEALED (heir_has_stored && IS_MASTER(heir) && author[keepers] == reign[heir] && !IS_OPPOSED)

inline be_left() {
    printf("node %d is the only one left\n", me);
    heir = me;
    for (i : 0 .. terms - 1) { close_election(i) }
    for (i : 0 .. proposals - 1) { stores[i] = 0; stores_back[i] = 0 }
    WHEN(IS_MASTER(me), send_proposal(me))
}

/* ---- The steps of a node ---- */

/* Chooses any k for which the guard holds. The first condition keeps a step from blocking halfway. */
#define TRY(guard, value) :: guard(value) -> k = value
#define ANY_2(g, a, b) (g(a) || g(b)) -> if TRY(g, a) TRY(g, b) fi
#define ANY_3(g, a, b, c) (g(a) || g(b) || g(c)) -> if TRY(g, a) TRY(g, b) TRY(g, c) fi
#define ANY_5(g, a, b, c, d, e) (g(a) || g(b) || g(c) || g(d) || g(e)) -> if TRY(g, a) TRY(g, b) TRY(g, c) TRY(g, d) TRY(g, e) fi
#define ANY_ELECTION(g) ANY_3(g, shards, shards + 1, shards + 2)
#define ANY_SET(g) ANY_5(g, 0, 1, 2, 3, 4)
#define TRY_SET(p) :: MAY_HAVE(p) -> newest = p
#define CHOOSE_SET if TRY_SET(0) TRY_SET(1) TRY_SET(2) TRY_SET(3) TRY_SET(4) fi
#define BEGIN turn = NONE; woken = woken + (IS_ALIKE(me) && me == members + spares + woken)
#define END k = 0; newest = 0; flag = false; assert(NOTHING_IS_LOST); assert(MEMBERS_ARE_FIT)
#define STEP(choice, action) :: atomic { choice; d_step { BEGIN; action; END } }

proctype node(byte me) {
    byte k, newest;
    bool flag;
end:
    do
    STEP(IDLE && LEADS && writes < max_writes,
        printf("node %d executes write %d\n", me, writes); data[me] = data[me] | BIT(writes); writes++)
    STEP(IDLE && LEADS && ANY_2(MAY_COMMIT, 0, 1), commit(k))
    STEP(IDLE && MAY_SYNC -> k = SOURCE, sync(k))
    STEP(IDLE && LEADS && changes < max_changes && author[set[me]] == reign[me] && ANY_3(MAY_CHANGE, 0, 1, 2),
        changes++; chosen = listed[set[me]] ^ BIT(k); propose(chosen))
    STEP(MAY_ANSWER && me >= members && IS_MASTER(me) && ANY_SET(MAY_CONFIRM), confirm(k))
    STEP(MAY_ANSWER && me < members && ANY_SET(IS_STORED), finish_store(k))
    STEP(IDLE && HAS_ROLE_TO_STAND && !IS_CANDIDATE && MAY_LEAD && ELECTION_IS_LEFT && ANY_3(MAY_STAND, 1, 2, 3), stand(k))
    STEP(MY_TURN && IS_MASTER(me) && open && ANY_ELECTION(MAY_VOTE); CHOOSE_SET, WHEN(ALLOWS(k, newest), keep(newest); vote(k)))
    STEP(MAY_ANSWER && IS_CANDIDATE && IS_MASTER(me) && MAY_CONTINUE && ANY_ELECTION(MAY_WIN), continue_in(k))
    STEP(MAY_ANSWER && IS_CANDIDATE && !IS_MASTER(me) && MAY_LEAD && ANY_ELECTION(MAY_WIN); CHOOSE_SET; if :: flag = true :: me < members fi,
        keep(newest); win(k, flag))
    STEP(MY_TURN && !WITHIN(won, masters[me]) && ANY_ELECTION(MAY_HEAR), printf("node %d hears of the master of term %d\n", me, k); learn(k);
        WHEN(!IS_MY_SHARD(k) && heir == NONE, turn = me))
    STEP(IDLE && retreats < max_retreats && ANY_ELECTION(IS_MINE),
        printf("node %d gives up term %d\n", me, k); retreats++; close_election(k); end_pledges(k))
    STEP(IDLE && me < members && restarts < max_restarts && !IS_CANDIDATE && ANY_5(MAY_RESTART, NONE, 0, 1, 2, 3), restart(k))
    STEP(IDLE && MAY_BE_LEFT, be_left())
    STEP(IS_FREE && MUST_STAND && HAS_ROLE_TO_STAND, heir_has_stood = true; k = greatest_epoch + 1; stand(k))
    :: atomic { timeout && me == heir -> assert(HAS_HEALED); REACHED("healing") }
    od
}

#define RULE(name) name = rule(#name);

init {
    byte n;
    atomic {
        c_code {
            shards = size("shards"); members = size("members"); spares = size("spares");
            max_elections = size("elections"); max_voter_elections = size("voter_elections");
            max_changes = size("changes"); max_writes = size("writes"); max_restarts = size("restarts");
            max_retreats = size("retreats"); own_vote = size("own_vote"); only_master = size("only_master");
            reelections = size("reelections"); heals = size("heals");
            RULE(commit_waits) RULE(commit_proposed) RULE(commit_after_store) RULE(join_caught_up) RULE(drop_stored)
            RULE(store_stamp) RULE(store_pledge) RULE(vote_once) RULE(vote_member) RULE(first_members)
            RULE(pledge_won) RULE(pledge_stays) RULE(hand_sets) RULE(hand_pledges)
            RULE(back_answers) RULE(back_own) RULE(back_self) RULE(back_epoch) RULE(back_set)
            RULE(intact_stands) RULE(intact_source) RULE(intact_role)
            RULE(doubt_waits) RULE(doubt_spares) RULE(spare_outsiders) RULE(doubt_intact) RULE(doubt_member)
            RULE(doubt_leaving) RULE(loss_stored)
            RULE(reelect_stands) RULE(reelect_half) RULE(reelect_set) RULE(winner_spares) RULE(winner_source) RULE(winner_doubts)
        };
        d_step {
            assert(members <= 3 && shards <= 5 && spares < shards && NODES <= MAX && max_writes <= 2);
            assert(max_elections + max_voter_elections + heals <= 3 && max_elections + max_changes + heals <= 4);
            assert(!heals || (!max_voter_elections && !only_master));
            for (i : 0 .. 254) { bits[i + 1] = bits[(i + 1) / 2] + (i + 1) % 2 }
            terms = shards;
            won = BIT(shards) - 1;
            for (i : 0 .. NODES - 1) {
                shard_of[i] = (i < members -> 0 : (i - members) % (shards - 1) + 1);
                masters[i] = won;
                backs[i] = won;
                reign[i] = NONE
            }
            for (i : 0 .. shards - 1) {
                node_of[i] = (i == 0 -> 0 : members + i - 1);
                reign[node_of[i]] = i;
                of_shard[i] = BIT(i);
                of_node[node_of[i]] = BIT(i)
            }
            proposals = 1;
            intact = BIT(members) - 1;
            listed[0] = intact;
            waits[0] = intact;
            serving = BIT(0)
        }
        for (n : 0 .. NODES - 1) { run node(n) }
    }
}
