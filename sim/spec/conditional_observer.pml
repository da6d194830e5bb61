/* The invariants of the model of conditional writes, and the logic of reads, on which they rest.
 *
 * After every step, an observer reads all read quorums at once. It changes no replica, but whatever one of its reads
 * returns counts as decided and as seen by a client. */

byte floor = 1;       /* the position below which no read may fall any more */
byte storedFloor;     /* likewise for a read that ignores proposals */
short decided;        /* the set of the heads that someone has taken for decided */
short failed;         /* the set of the heads that their writers have given up for good */
byte durableVersions; /* the set of the versions that every read quorum must hold */
byte seenVersions;    /* the set of the versions that a read has returned */

/* A missing row means the same as the tombstone that was purged. */
#define MEANING(h) (PURGE && (h) == MISSING -> INITIAL : (h))
#define POSITION(h) (IS_CONDITIONAL(h) -> heads[h].position : ((h) == PLAIN -> 8 : MEANING(h) == INITIAL))

#define CHECK(condition, text) WHEN(!(condition) && !isViolated) printf(text); isViolated = true END

hidden byte rival;

inline noteDecision(winner) {
	WHEN(IS_CONDITIONAL(winner) && !HAS(decided, winner))
		for (rival : PLAIN + 1 .. HEADS - 1) {
			CHECK(!HAS(decided, rival) || MEANING(heads[rival].parent) != MEANING(heads[winner].parent),
				"violation: two successors of one state are decided\n")
		}
		decided = decided | BIT(winner)
	END
}

/* The coordinator answers its client on the basis of a state, which no later read may miss. */
inline relyOn(basis) {
	CHECK(POSITION(basis) >= my.floor, "violation: a request is answered on the basis of a stale state\n");
	floor = MAX(floor, POSITION(basis))
}

/* A client is told of a conditional write, which must no longer depend on any proposal. */
inline acknowledge(written) {
	storedFloor = (ACKNOWLEDGEMENTS -> MAX(storedFloor, POSITION(written)) : 0)
}

/* Whatever has not been decided when the barrier ends must never be. */
inline endBarrier() {
	printf("the barrier ends\n");
	failed = failed | (BIT(HEADS) - 1) & ~decided
}

/* The replies to a read: who has replied, their pending proposals, and the join of their rows. */
typedef Replies { byte nodes, withNewerLayout, view, row, closed, lasted }
hidden Replies replies;
hidden Proposal pending[NODES];
hidden byte isSure, provenHead, sameCount, lackCount, needed;

#define IS_SAME_BALLOT (!READ_SAME_BALLOT || \
	pending[other].ballot == pending[each].ballot && pending[other].isFast == pending[each].isFast)

/* client.findDecidedProposal with weighProposal. It sets isSure, and provenHead if a pending proposal was decided. */
inline findDecidedProposal() {
	isSure = true;
	provenHead = 0;
	for (each : 0 .. NODES - 1) {
		candidate = (HAS(replies.nodes, each) && READ_PROPOSALS -> pending[each].head : 0);
		if
		:: candidate && IS_OVERTAKEN(replies, candidate) && READ_RECOVERS_LASTING -> isSure = false; break
		:: else
		fi;
		WHEN(candidate && !HAS_RESOLVED(replies, pending[each]))
			sameCount = 0;
			lackCount = 0;
			for (other : 0 .. NODES - 1) {
				WHEN(HAS(replies.nodes, other))
					lackCount = lackCount + (pending[other].head != candidate);
					sameCount = sameCount + (pending[other].head == candidate && IS_SAME_BALLOT &&
						(!HAS(replies.withNewerLayout, other) || !READ_PROOF_NEEDS_LAYOUT))
				END
			}
			needed = (pending[each].isFast && READ_FAST_NEEDS_ALL -> REPLICAS : WRITE_QUORUM);

			WHEN(sameCount >= needed && (HAS_ONE_SET(replies.view) || !READ_PROOF_NEEDS_ONE_SET))
				isSure = true;
				provenHead = candidate;
				break
			END;
			WHEN(REPLICAS - lackCount >= needed && READ_RECOVERS_IN_DOUBT ||
			     !IS_DIRECT_SUCCESSOR(replies, candidate) && READ_NEEDS_BASE)
				isSure = false
			END
		END
	}
}

hidden byte readView, servers, plainHolders, lowest, storedVersions;

/* readQuorum reads the nodes in subset, unless the read would need a recovery. */
inline readQuorum() {
	replies.nodes = subset; replies.view = readView; replies.row = MISSING; replies.closed = 0; replies.lasted = 0;
	storedVersions = 0;
	for (each : 0 .. NODES - 1) {
		WHEN(HAS(subset, each))
			replies.row = NEWER(replica[each].row, replies.row);
			replies.closed = MAX(replica[each].closed, replies.closed);
#if VERSIONED
			replies.lasted = NEWER(replica[each].lasted, replies.lasted);
			storedVersions = storedVersions | replica[each].versions |
				(IS_LASTING(pending[each].head) -> VERSION(pending[each].head) : 0)
#endif
		END
	}
	CHECK(!(durableVersions & ~storedVersions), "violation: a read quorum lacks an acknowledged version\n");
	CHECK(POSITION(replies.row) >= storedFloor, "violation: a read quorum does not store an acknowledged write\n");

	findDecidedProposal();
	WHEN(isSure)
		candidate = NEWER(provenHead, replies.row);
		CHECK(candidate != DELETED, "violation: a read returns a value that was deleted and purged\n");
		noteDecision(candidate);

		/* A plain write is monotonic only once a write quorum holds it, but a conditional write is so at once. */
		floor = (IS_CONDITIONAL(candidate) || provenHead -> MAX(floor, POSITION(candidate)) : floor);
		lowest = (POSITION(candidate) < lowest -> POSITION(candidate) : lowest)
	END
}

inline observe() {
	plainHolders = 0;
	storedVersions = 0;
	for (each : 0 .. NODES - 1) {
		setProposal(pending[each], replica[each].accepted.head, replica[each].accepted.ballot,
			replica[each].accepted.isFast);
		plainHolders = plainHolders | (ROOT(replica[each].row) == PLAIN) << each;
		storedVersions = storedVersions | replica[each].versions | VERSION(pending[each].head)
	}
	CHECK(!(seenVersions & ~storedVersions), "violation: no replica has a version that was read\n");

	lowest = 255;
	for (readView : OLD_ONLY .. (MOVES -> NEW_ONLY : OLD_ONLY)) {
		servers = 0;
		replies.withNewerLayout = 0;
		for (each : 0 .. NODES - 1) {
			servers = servers | (VIEW_EXISTS(readView) && SERVES_READS(each, readView)) << each;
			replies.withNewerLayout = replies.withNewerLayout | HAS_NEWER_LAYOUT(each, readView) << each
		}

		/* A monotonic read returns the plain write once a write quorum of every set in its view holds it. */
		subset = plainHolders & (servers | ~READ_SET(readView));
		subset = subset & (HOLDERS_NEED_LAYOUT -> ~replies.withNewerLayout : subset);
		WHEN(HAS_WRITE_QUORUMS(subset, readView)) floor = MAX(floor, POSITION(PLAIN)) END;

		subset = servers;
		do
		:: subset ->
			WHEN(COUNT(subset) >= READ_QUORUM) readQuorum() END;
			subset = (subset - 1) & servers
		:: else -> break
		od
	}

	CHECK(!(decided & failed), "violation: a write that was reported as failed is decided\n");
	CHECK(lowest >= floor, "violation: a read misses a write that was acknowledged or read\n");
	assert(!isViolated)
}
