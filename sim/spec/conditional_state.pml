/* The state of the model of conditional writes. */

#define BIT(n) (1 << (n))
#define HAS(set, n) (((set) >> (n)) & 1)
#define COUNT(set) (HAS(set, 0) + HAS(set, 1) + HAS(set, 2) + HAS(set, 3))
#define MAX(a, b) ((a) > (b) -> (a) : (b))

/* A block that runs only if the guard holds: WHEN(guard) statements END. */
#define WHEN(guard) if :: (guard) ->
#define END :: else fi

/* Heads. The first five start a chain, and are in ascending order. The others are proposals, one for each ballot. */

#define MISSING 0 /* there is no row, or it holds only a ballot */
#define DELETED 1 /* with PURGE, the value that INITIAL has deleted */
#define INITIAL 2 /* the state that all replicas hold at first */
#define MARK 3    /* the purge mark, which is never a row's state, but can be the base of a proposal */
#define PLAIN 4   /* the plain write */
#define HEADS (PLAIN + 1 + BALLOTS)
#define IS_CONDITIONAL(h) ((h) > PLAIN)

typedef Head {
	byte base;      /* Head.Replaced */
	byte parent;    /* the state on which the condition held; it differs from base if that is MARK */
	byte writer;
	byte ancestors; /* the set of the writers that the head lists, including its own */
	byte rank;      /* Head.Compare: 8 times the root, plus the length of the chain */
	byte position   /* in the clients' history, which knows no purging; only the observer uses it */
}
Head heads[HEADS];

#define RANK(h) (IS_CONDITIONAL(h) -> heads[h].rank : 8 * (h))
#define ROOT(h) (RANK(h) / 8)
#define NEWER(a, b) (RANK(a) > RANK(b) -> (a) : (b))
#define IS_ABSENT(h) (PURGE && ((h) == MISSING || (h) == INITIAL || DELETION && IS_CONDITIONAL(h) && !heads[h].writer))
#define CONDITION_HOLDS(h) ((h) == INITIAL || IS_ABSENT(h) || ANY_STATE)

/* The version row of a head, as a set of writers. */
#define VERSION(h) (VERSIONED && IS_CONDITIONAL(h) && heads[h].writer < VERSIONED -> BIT(heads[h].writer) : 0)

/* In a trace, O is the old value DELETED, and A to D are the proposals that were built under the ballots 10 to 40. */
hidden byte headName[9] = { '-', 'O', 'I', 'M', 'P', 'A', 'B', 'C', 'D' };

/* Ballots. */

#define STALE_BALLOT 1     /* that of DELETED */
#define CLOSED_TIMESTAMP 2 /* it stands for the purge mark too, since no ballot lies between them */
byte ballotsTaken;
#define NEXT_BALLOT (10 * (ballotsTaken + 1 + (ballotsTaken + 2 == SLOW_CLOCK) - (ballotsTaken + 1 == SLOW_CLOCK)))
#define HAS_BALLOT(c) (ballotsTaken < BALLOTS && NEXT_BALLOT > c.ballot)

/* Replica sets, and a coordinator's view of them. Without a layout change, the view is always OLD_ONLY. */

#define NODES (REPLICAS + MOVES)
#define WRITE_QUORUM (REPLICAS / 2 + 1)
#define READ_QUORUM (REPLICAS - REPLICAS / 2)
#define OLD_SET (BIT(REPLICAS) - 1)
#define NEW_SET (OLD_SET << MOVES)

#define OLD_ONLY 0 /* the new layout is unknown */
#define READ_OLD 1 /* both sets are live */
#define READ_NEW 2 /* both sets are live, and the new one serves reads */
#define NEW_ONLY 3 /* the old set is retired */
bool isNewSetReadable, isOldSetRetired;

#define VIEW_EXISTS(view) ((view) < READ_NEW || (view) == READ_NEW && isNewSetReadable || isOldSetRetired)
#define HAS_ONE_SET(view) (!MOVES || (view) == OLD_ONLY || (view) == NEW_ONLY)
#define READ_SET(view) (MOVES && (view) >= READ_NEW -> NEW_SET : OLD_SET)
#define FIRST_SET(view) (MOVES && (view) == NEW_ONLY -> NEW_SET : OLD_SET)
#define LAST_SET(view) (MOVES && (view) != OLD_ONLY -> NEW_SET : OLD_SET)
#define IS_TARGET(n, view) (!MOVES || HAS(FIRST_SET(view) | LAST_SET(view), n))
#define HAS_WRITE_QUORUMS(nodes, view) (!QUORUM_IN_EVERY_SET -> COUNT((nodes) & READ_SET(view)) >= WRITE_QUORUM : \
	COUNT((nodes) & FIRST_SET(view)) >= WRITE_QUORUM && (!MOVES || COUNT((nodes) & LAST_SET(view)) >= WRITE_QUORUM))

/* Coordinators. */

#define COORDINATORS 3
#define RECOVERER 2

mtype = { fast_accept, prepare, accept, learn, fetch }

typedef Request {
	mtype kind;
	byte view, ballot, head;
	byte closed, lasted, versions /* the rest of the rows of a Learn message */
}

/* A phase is idle between two attempts. The phases from fast_round on wait for replies. */
#define idle 0
#define done 1
#define storing_version 2
#define fast_round 3
#define prepare_round 4
#define recovery_round 5
#define lasting_round 6
#define spread_round 7
#define accept_round 8
#define withdrawal_round 9
#define read_round 10
#define write_back_round 11
#define store_round 12
#define AWAITS_REPLIES(c) (c.phase >= fast_round)

typedef Coordinator {
	byte phase, ballot;
	Request request;        /* of the current or last round */
	byte row, closed, lasted, versions, hasMark; /* the join of the replies */
	byte proposal;          /* proposer.proposal: the head that may have been decided, or 0 */
	byte isBallotUsed;      /* a recovered proposal has consumed the ballot */
	byte hasFastQuorum;     /* a write quorum has accepted the fast proposal */
	byte sawHigherPromise;  /* during a withdrawal */
	byte usedSlowPath;
	byte wasRejected;       /* kept only while REJECTED_IS_UNKNOWN is off */
	byte countsUnsynced;    /* client.countsUnsynced */
	byte lastingHead, lastingBallot; /* the proposal that storeLastingRows has yet to write */
	byte floor;             /* the observer's floor when the request began */
	byte sawLoss            /* it was running when a store was lost */
}
Coordinator coordinator[COORDINATORS];

Request delayed;

/* Replicas. Everything that concerns one node is in its Replica, so that sortReplicas can exchange two of them. */

typedef Proposal { byte head, ballot, isFast }

#define NO_VOTE 0
#define SILENT 1   /* a fast proposal was sent, and no reply will arrive */
#define REJECTED 2
#define STORED 3   /* consent from a replica that is not in sync */
#define NEWEST 4

/* What one coordinator knows about one replica. */
typedef Link {
	byte vote;        /* in the current round */
	byte row;         /* in the reply to Prepare or to a read, as is the proposal */
	Proposal accepted;
	byte hasNewerLayout; /* FetchResponse.NewerLayout */
	byte hasRows      /* it holds the state or has accepted the proposal, and so is sent only the head */
}

typedef Replica {
	byte row;
	byte closed;      /* the highest closed ballot, which is part of the row */
	byte lasted;      /* the newest decided lasting proposal, also part of the row */
	byte versions;    /* the set of the writers whose version rows it stores */
	byte promised;    /* 0 if there is no acceptor */
	Proposal accepted;
	byte inSync;      /* with the newest layout */
	byte hasClosedTimestamp, hasMark;
	byte isRolledBack; /* it runs on an old image, and has no new identity yet */
	byte hasWriteFence, hasReadFence;
	byte isCopying, isCopied, isResolving; /* the target of the running copy, and its sources */
	byte refusesWrites; /* it has the bucket state of the barrier */
	byte isListed;    /* it has answered the running listing behind the barrier */
	byte awaitsDelayed, delayedHasRows;
	Link links[COORDINATORS]
}
Replica replica[NODES];

#define MUST_RESOLVE (RESOLVE_BEFORE_COPY && (RESOLVE_PROMISES -> here.promised : here.accepted.head))
#define IS_ANY_PENDING \
	(replica[0].promised || replica[1 % NODES].promised || replica[2 % NODES].promised || replica[3 % NODES].promised)

/* During a layout change, every node is in sync with the old layout, even one that had nothing to copy for it. */
#define IS_IN_SYNC(n, view) (replica[n].inSync || !SYNCED_VOTES_ONLY || \
	MOVES && (view) < READ_NEW && (HAS(OLD_SET, n) || !GAINING_IS_UNSYNCED))
#define PASSES_READ_FENCE(n, view) (!MOVES || (view) >= READ_NEW || !replica[n].hasReadFence || !READ_FENCE)
#define HAS_NEWER_LAYOUT(n, view) (MOVES && (view) == OLD_ONLY && replica[n].hasWriteFence)
#define SERVES_READS(n, view) (HAS(READ_SET(view), n) && IS_IN_SYNC(n, view) && PASSES_READ_FENCE(n, view))

byte delaysLeft = DELAYS, repairsLeft = REPAIRS, readsLeft = READS, lossesLeft = LOSSES;
byte staleRequestsLeft = STALE_REQUESTS;
bool isCopyRunning;

/* The listing behind the barrier. A recovery that starts after it has found a pending write is its own. */
byte barrierReplies;
bool isSecondListing, barrierFoundPending, isBarrierRecovering;

/* The pair that takes the current step. */
#define self ((_pid - 1) / NODES)
#define node ((_pid - 1) % NODES)
#define my coordinator[self]
#define here replica[node]
#define link here.links[self]
#define IS_WRITER (self < WRITERS)

/* Variables that last for one step, and are no part of the state. */
hidden byte event, option, stage, each, other, subset, answer, candidate, isViolated;
hidden byte isDelivering, hasRows, isOK, isSynced, promisedBefore, isCopyDue;
hidden byte voters, syncedVoters, rejecters, rowHolders;
hidden Request message;
hidden Proposal found;

inline resetScratch() {
	stage = 0; isViolated = false; isDelivering = false; isCopyDue = false; rowHolders = 0
}

inline setProposal(out, newHead, newBallot, newIsFast) {
	out.head = newHead; out.ballot = newBallot; out.isFast = newIsFast
}

inline setRequest(out, newKind, newBallot, newHead) {
	out.kind = newKind; out.ballot = newBallot; out.head = newHead; out.closed = 0; out.lasted = 0; out.versions = 0
}

inline copyRequest(to, from) {
	to.kind = from.kind; to.view = from.view; to.ballot = from.ballot; to.head = from.head;
	to.closed = from.closed; to.lasted = from.lasted; to.versions = from.versions
}

/* Nodes that belong to the same sets are interchangeable. Sorting them makes states equal that differ only in the
 * order of these nodes, which saves up to five of six states with three replicas. Their names move with them. */
hidden byte nodeName[4] = { 'a', 'b', 'c', 'd' };
#define ROLE(n) (HAS(OLD_SET, n) + 2 * HAS(NEW_SET, n))

inline sortReplicas() {
	c_code {
		int i, j;
		for (i = 1; i < NODES; i++) {
			for (j = i; j > 0 && ROLE(j - 1) == ROLE(j); j--) {
				struct Replica *left = &now.replica[j - 1], *right = &now.replica[j], moved;
				uchar name = nodeName[j];
				if (memcmp(left, right, sizeof moved) >= 0) break;
				moved = *left; *left = *right; *right = moved;
				nodeName[j] = nodeName[j - 1]; nodeName[j - 1] = name;
			}
		}
	}
}
