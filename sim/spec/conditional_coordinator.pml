/* The coordinators of the model of conditional writes. Go: core/store/table/internal/conditional.
 *
 * When an event ends a coordinator's round, it sets stage. continueCoordinator then runs the stages in the order of the
 * design's diagram, until one of them starts a round. */

#define RECOVER 1
#define STORE_LASTING 2
#define SPREAD 3
#define CONCLUDE 4
#define PROPOSE 5
#define ANNOUNCE 6
#define FINISH 7
#define WAIT 8     /* the next round has been started, or the coordinator is idle */

#define myLink(n) replica[n].links[self]

inline startRound(newPhase, roundKind, roundBallot, roundHead) {
	my.phase = newPhase; setRequest(my.request, roundKind, roundBallot, roundHead); stage = WAIT
}

/* Adds the rows of a decided proposal to a Learn message. */
inline attachRows(winner) {
	my.request.lasted = LASTED_AFTER(0, winner); my.request.versions = VERSION(winner)
}

inline beginAttempt() {
	my.floor = (my.floor -> my.floor : floor);
	my.request.view = option
}

inline takeBallot() {
	my.ballot = NEXT_BALLOT; ballotsTaken++
}

/* proposer.buildProposal with PaxosState.NextHead. */
#define built heads[my.proposal]
inline buildProposal(state) {
	my.proposal = PLAIN + my.ballot / 10;
	built.parent = state.row;
	built.base = state.row;
	built.writer = self;
	built.ancestors = heads[state.row].ancestors;
	WHEN(state.hasMark && IS_ABSENT(state.row) && RANK(state.row) < RANK(MARK) && FOLLOW_PURGE_MARK)
		built.base = MARK;
		built.ancestors = (NEW_CHAIN_LISTS_OLD -> built.ancestors : 0)
	END;
	built.ancestors = BIT(self) | (LIST_ANCESTORS -> built.ancestors : 0);
	built.rank = RANK(built.base) + 1;
	built.position = POSITION(state.row) + 1;
	printf("coordinator %d proposes %c as the successor of %c\n", self, headName[my.proposal], headName[built.base])
}

/* From here on, the writer may report a definite failure, or take effect with another proposal. */
inline abandonProposal() {
	printf("coordinator %d concludes that %c will never be decided\n", self, headName[my.proposal]);
	failed = failed | BIT(my.proposal); my.proposal = 0; my.wasRejected = false
}

inline startPrepare() {
	beginAttempt(); takeBallot(); startRound(prepare_round, prepare, my.ballot, MISSING);
	printf("coordinator %d prepares ballot %d\n", self, my.ballot)
}

/* Events that start or end a round, or put a request into message. */
inline runCoordinatorEvent() {
	if
	:: event == start_fast && CONDITION_HOLDS(here.row) ->
		beginAttempt(); takeBallot(); buildProposal(here); startRound(fast_round, fast_accept, my.ballot, my.proposal)
	:: event == start_fast && !CONDITION_HOLDS(here.row) ->
		printf("coordinator %d is refused on %c by its nearest replica\n", self, headName[here.row]);
		beginAttempt(); relyOn(here.row); setRequest(my.request, 0, 0, 0); stage = FINISH
	:: event == start_prepare || event == start_job || event == source_asked && MUST_RESOLVE ->
		WHEN(my.phase == fast_round && !my.hasFastQuorum && !SILENCE_IS_NO_REJECTION) abandonProposal() END;
		my.countsUnsynced = my.countsUnsynced || event != start_prepare;
		isBarrierRecovering = isBarrierRecovering || !IS_WRITER && barrierFoundPending && barrierReplies == READ_QUORUM;
		startPrepare()
#if BARRIER
	:: event == barrier_reached ->
		printf("    %c refuses writes from now on, and is listed\n", nodeName[node]);
		here.refusesWrites = true; here.isListed = true; barrierReplies++;
		barrierFoundPending = barrierFoundPending || (BARRIER_FINDS_PROMISES -> here.promised : here.accepted.head);
		for (each : 0 .. NODES - 1) { replica[each].isListed = replica[each].isListed && barrierReplies < READ_QUORUM }
		WHEN(barrierReplies == READ_QUORUM && !barrierFoundPending && !isSecondListing && BARRIER_LISTS_TWICE)
			isSecondListing = true; barrierReplies = 0
		END;
		WHEN(barrierReplies == READ_QUORUM && !barrierFoundPending) endBarrier() END
#endif
	:: event == fast_overdue -> stage = PROPOSE
	:: event == deadline -> abandonProposal(); stage = FINISH
#if READS
	:: event == start_read ->
		printf("coordinator %d reads\n", self);
		readsLeft--; beginAttempt(); startRound(read_round, fetch, 0, MISSING)
#endif
#if VERSIONED
	:: event == version_stored ->
		/* Decision.StoreVersion or, if that fails, object.Store.storeReplacedVersion. Version rows only accumulate, so
		 * one step suffices. The write misses at most this node. */
		printf("coordinator %d writes its version row to a write quorum, and acknowledges\n", self);
		for (each : 0 .. NODES - 1) {
			replica[each].versions = replica[each].versions | (each != node || REPLICAS < 3) << self
		}
		durableVersions = durableVersions | BIT(self); my.phase = done; my.sawLoss = false
#endif
	:: event == request_answered || event == reply_lost || event == condition_expires ->
		copyRequest(message, my.request); hasRows = link.hasRows; isDelivering = true
#if DELAYS
	:: event == request_delayed ->
		delaysLeft--; copyRequest(delayed, my.request); here.awaitsDelayed = true; here.delayedHasRows = link.hasRows
	:: event == delayed_request ->
		copyRequest(message, delayed); hasRows = here.delayedHasRows; isDelivering = true;
		setRequest(delayed, 0, 0, 0); delayed.view = 0; here.awaitsDelayed = false; here.delayedHasRows = false
#endif
#if PURGE
	:: event == stale_request ->
		staleRequestsLeft--; setRequest(message, option, STALE_BALLOT, DELETED); hasRows = false; isDelivering = true
#endif
	:: else
	fi
}

inline countVotes() {
	voters = 0; syncedVoters = 0; rejecters = 0;
	for (each : 0 .. NODES - 1) {
		voters = voters | (myLink(each).vote >= STORED) << each;
		syncedVoters = syncedVoters | (myLink(each).vote == NEWEST) << each;
		rejecters = rejecters | (myLink(each).vote == REJECTED) << each
	}
}

/* proposer.sendFastProposal, after each answer. */
inline weighFastVotes() {
	my.hasFastQuorum = COUNT(syncedVoters & FIRST_SET(my.request.view)) >= WRITE_QUORUM;
	my.wasRejected = rejecters && !REJECTED_IS_UNKNOWN;
	if
	:: COUNT(FIRST_SET(my.request.view) & ~rejecters) < (ABANDON_NEEDS_PROOF -> READ_QUORUM : WRITE_QUORUM) ->
		abandonProposal(); startRound(idle, 0, 0, 0)
	:: else ->
		if
		:: COUNT(syncedVoters) >= (FAST_NEEDS_ALL -> REPLICAS : WRITE_QUORUM) -> stage = ANNOUNCE
		:: else -> stage = (my.hasFastQuorum && rejecters -> PROPOSE : 0)
		fi
	fi
}

/* The reply to Prepare or to a read. The proposal of any replica counts, but only the row of one that is in sync. */
inline joinReply() {
	setProposal(link.accepted, here.accepted.head, here.accepted.ballot, here.accepted.isFast);
	link.hasNewerLayout = HAS_NEWER_LAYOUT(node, my.request.view);
	WHEN(isSynced || !PREPARE_JOINS_SYNCED_ROWS)
		link.row = here.row;
		my.row = NEWER(here.row, my.row);
		my.closed = MAX(here.closed, my.closed);
		my.lasted = NEWER(here.lasted, my.lasted);
		my.hasMark = my.hasMark || here.hasMark
	END
}

#if READS
/* client.completeRead, after each reply. A read that stays in doubt goes on with the event start_prepare. */
inline completeRead() {
	replies.nodes = voters; replies.view = my.request.view;
	replies.row = my.row; replies.closed = my.closed; replies.lasted = my.lasted; replies.withNewerLayout = 0;
	for (each : 0 .. NODES - 1) {
		replies.withNewerLayout = replies.withNewerLayout | myLink(each).hasNewerLayout << each;
		setProposal(pending[each], myLink(each).accepted.head, myLink(each).accepted.ballot,
			myLink(each).accepted.isFast)
	}
	findDecidedProposal();

	WHEN(isSure)
		my.row = NEWER(provenHead, my.row);
		setRequest(my.request, 0, 0, 0);
		stage = FINISH;

		/* client.storeReadProposal. */
		for (each : 0 .. NODES - 1) {
			WHEN(stage == FINISH && IS_CONDITIONAL(my.row) && pending[each].head == my.row && READ_STORES_PROPOSAL)
				startRound(write_back_round, learn, pending[each].ballot, my.row); attachRows(my.row)
			END
		}
	END
}
#endif

/* client.awaitQuorum, with quorum.NewTally or NewRecoveryTally. */
#define HAS_QUORUM (HAS_WRITE_QUORUMS(voters, my.request.view) && \
	COUNT(syncedVoters & READ_SET(my.request.view)) >= (my.countsUnsynced -> READ_QUORUM : WRITE_QUORUM))

/* Delivers message, and counts the reply. A rejection matters only to a fast proposal: other rounds time out. */
inline deliverMessage() {
	WHEN(isDelivering) handleRequest() END;

	answer = NO_VOTE;
	if
	:: event == request_answered || event == condition_expires ->
		answer = (isOK -> (isSynced -> NEWEST : STORED) : (my.phase == fast_round -> REJECTED : NO_VOTE))
	:: event == fast_unsent ->
		printf("    %c cannot be reached\n", nodeName[node]);
		answer = REJECTED
	:: (event == reply_lost || event == request_delayed) && my.phase == fast_round -> link.vote = SILENT
	:: else
	fi;

	WHEN(answer != NO_VOTE)
		link.vote = answer;
		countVotes();
		WHEN(my.phase == prepare_round || my.phase == read_round) joinReply() END;
		WHEN(my.phase == withdrawal_round && promisedBefore > my.ballot && WITHDRAWAL_CHECKS_PROMISES)
			my.sawHigherPromise = true
		END;

		if
		:: my.phase == fast_round -> weighFastVotes()
#if READS
		:: my.phase == read_round && COUNT(voters) >= READ_QUORUM -> completeRead()
#endif
		:: my.phase != fast_round && my.phase != read_round && HAS_QUORUM ->
			if
			:: my.phase == prepare_round -> stage = RECOVER
			:: my.phase == recovery_round -> noteDecision(my.request.head); stage = STORE_LASTING
			:: my.phase == lasting_round -> stage = SPREAD
			:: my.phase == spread_round -> stage = CONCLUDE
			:: my.phase == accept_round -> stage = ANNOUNCE
			:: my.phase == write_back_round ->
				durableVersions = durableVersions | VERSION(my.row); acknowledge(my.row); stage = FINISH
			:: my.phase == store_round -> acknowledge(my.proposal); stage = FINISH
			:: my.phase == withdrawal_round && my.sawHigherPromise -> startRound(idle, 0, 0, 0)
			:: my.phase == withdrawal_round && !my.sawHigherPromise ->
				if
				:: IS_WRITER -> abandonProposal()
				:: else -> endBarrier()
				fi;
				stage = FINISH
			fi
		:: else
		fi
	END
}

/* client.recoverProposal. It also notes which replicas hold the state, while the replies are at hand. */
#define reported myLink(each).accepted
#define NEEDS_ALL_REPLICAS (reported.isFast && RULE_OUT_FAST || IS_OVERTAKEN(my, reported.head) && RULE_OUT_LASTING)
hidden byte isRuledOut;

inline recoverProposal() {
	setProposal(found, 0, 0, false);
	for (each : 0 .. NODES - 1) {
		isRuledOut = false;
		for (other : 0 .. NODES - 1) {
			isRuledOut = isRuledOut || NEEDS_ALL_REPLICAS && myLink(other).accepted.head != reported.head &&
				myLink(other).vote >= (ONLY_SYNCED_RULES_OUT -> NEWEST : STORED) &&
				(HAS(READ_SET(my.request.view), other) || !ONLY_READ_SET_RULES_OUT)
		}
		WHEN(myLink(each).vote == STORED && my.hasMark && reported.ballot <= CLOSED_TIMESTAMP && IGNORE_PURGED_PROPOSAL)
			isRuledOut = true
		END;
		WHEN(reported.head && !HAS_RESOLVED(my, reported) && !isRuledOut && RECOVER_PROPOSAL &&
		     (!found.head || reported.ballot > found.ballot && RECOVER_HIGHEST))
			setProposal(found, reported.head, reported.ballot, false)
		END;

		/* A tombstone below the purge mark is as good as a missing row. */
		WHEN(myLink(each).vote == NEWEST &&
		     (myLink(each).row == my.row || my.hasMark && my.row == INITIAL && !my.closed))
			rowHolders = rowHolders | BIT(each)
		END
	}

	stage = STORE_LASTING;
	WHEN(found.head)
		printf("coordinator %d recovers %c\n", self, headName[found.head]);
		startRound(recovery_round, accept, my.ballot, found.head);

		/* client.joinDecided, in advance: the result is used only if the round succeeds. */
		my.row = NEWER(found.head, my.row); my.closed = my.ballot; my.versions = VERSION(found.head);
		my.lasted = LASTED_AFTER(my.lasted, found.head); my.isBallotUsed = ONE_VALUE_PER_BALLOT; rowHolders = 0
	END;

#if VERSIONED
	for (each : 0 .. NODES - 1) {
		WHEN(CONFIRMS_LASTING(my, reported.head) && STORE_LASTING_ROWS)
			my.lastingHead = reported.head; my.lastingBallot = reported.ballot
		END
	}
#endif
}

/* client.closeBallot. No replica is sent any rows. */
inline closeBallot(newPhase) {
	startRound(newPhase, learn, my.ballot, my.row); rowHolders = BIT(NODES) - 1
}

/* proposer.checkProposalOutcome with Head.ProposalOutcome. It ends the write, or leaves stage as it is. */
#define IS_OUTCOME_KNOWN (IS_CONDITIONAL(my.row) && (ROOT(my.row) == ROOT(my.proposal) || \
	(ROOT(my.row) < ROOT(my.proposal) || ROOT(my.row) == MARK)))

inline checkProposalOutcome() {
	if
	:: FIND_OWN_PROPOSAL && (CONFIRMS_LASTING(my, my.proposal) ||
	   IS_OUTCOME_KNOWN && ROOT(my.row) >= ROOT(my.proposal) && HAS(heads[my.row].ancestors, self)) ->
		closeBallot(done); stage = ANNOUNCE
	:: else ->
		if
		:: IS_OUTCOME_KNOWN || !OVERWRITTEN_IS_UNKNOWN || my.wasRejected && !my.usedSlowPath -> abandonProposal()
		:: else ->
			printf("coordinator %d reports an unknown outcome\n", self);
			closeBallot(done); stage = FINISH
		fi
	fi
}

/* proposer.trySlowPath, after runPrepare. */
inline concludeWrite() {
	WHEN(my.proposal && !IS_DIRECT_SUCCESSOR(my, my.proposal)) checkProposalOutcome() END;

	if
	:: stage == CONCLUDE && (!CONDITION_HOLDS(my.row) || event == condition_expires) ->
		printf("coordinator %d finds its condition false on %c\n", self, headName[my.row]);
		relyOn(my.row);
		WHEN(my.proposal && !WITHDRAW_BEFORE_REFUSAL) abandonProposal() END;
		closeBallot(withdrawal_round);
		stage = (my.proposal -> WAIT : FINISH)
	:: stage == CONCLUDE && CONDITION_HOLDS(my.row) && event != condition_expires ->
		if
		:: my.isBallotUsed -> startRound(idle, 0, 0, 0)
		:: else ->
			WHEN(!my.proposal) buildProposal(my) END;
			stage = PROPOSE
		fi
	:: else
	fi
}

inline forgetReplies() {
	my.row = 0; my.closed = 0; my.lasted = 0; my.versions = 0; my.hasMark = false; my.isBallotUsed = false;
	my.lastingHead = 0; my.lastingBallot = 0
}

hidden byte isUnanimous;

inline continueCoordinator() {
	WHEN(stage == RECOVER) recoverProposal() END;

#if VERSIONED
	/* client.storeLastingRows. The model forgets the holders here, and so always replicates the state afterwards. */
	WHEN(stage == STORE_LASTING && my.lastingHead)
		startRound(lasting_round, learn, my.lastingBallot, my.lastingHead); attachRows(my.lastingHead);
		my.lastingHead = 0; my.lastingBallot = 0; rowHolders = 0
	END;
#endif

	/* client.replicateState. */
	WHEN(stage == STORE_LASTING || stage == SPREAD)
		stage = CONCLUDE;
		WHEN(!HAS_WRITE_QUORUMS(rowHolders, my.request.view) && REPLICATE_STATE)
			startRound(spread_round, learn, my.ballot - REPLICATE_BELOW_BALLOT, my.row);
			my.request.closed = my.closed; my.request.lasted = my.lasted; my.request.versions = my.versions;
			my.closed = 0; my.versions = 0
		END
	END;

	if
	:: stage == CONCLUDE && IS_WRITER -> concludeWrite()
	:: stage == CONCLUDE && !IS_WRITER ->
		/* client.resolvePending. Only a read uses the state. */
		printf("coordinator %d concludes that the state is %c\n", self, headName[my.row]);
		WHEN(!my.countsUnsynced) relyOn(my.row); durableVersions = durableVersions | VERSION(my.row) END;
		closeBallot(idle); stage = FINISH; isCopyDue = my.countsUnsynced;
#if BARRIER
		WHEN(isBarrierRecovering && BARRIER_CLOSES_BALLOT) closeBallot(withdrawal_round) END;
		WHEN(isBarrierRecovering && !BARRIER_CLOSES_BALLOT) endBarrier() END
#endif
	:: else
	fi;

	WHEN(stage == PROPOSE)
		startRound(accept_round, accept, my.ballot, my.proposal); rowHolders = 0
	END;

	WHEN(stage == ANNOUNCE)
		printf("coordinator %d knows that %c is decided\n", self, headName[my.proposal]);
		noteDecision(my.proposal); relyOn(built.parent); floor = MAX(floor, built.position);
		isUnanimous = my.phase == fast_round;
		WHEN(my.phase != done)
			setRequest(my.request, learn, my.ballot, my.proposal); attachRows(my.proposal);
			countVotes(); rowHolders = (FEATURE_LEVEL < 4 -> voters : 0)
		END;
		stage = FINISH;
		if
		:: VERSION(my.proposal) && STORE_VERSION_ROW &&
		   (STORE_LASTING_VERSION || !isUnanimous || !IS_LASTING(my.proposal)) -> my.phase = storing_version
		:: ACKNOWLEDGEMENTS && !VERSION(my.proposal) && my.phase != done && STORE_DECISION ->
			my.phase = store_round; stage = WAIT
		:: else -> durableVersions = durableVersions | VERSION(my.proposal); acknowledge(my.proposal)
		fi
	END;

	WHEN(stage == FINISH)
#if READS
		WHEN(my.phase == read_round || my.phase == write_back_round)
			printf("coordinator %d returns %c\n", self, headName[my.row]);
			CHECK(POSITION(my.row) >= my.floor, "violation: a read misses a write that was acknowledged or read\n");
			noteDecision(my.row);
			floor = (IS_CONDITIONAL(my.row) -> MAX(floor, POSITION(my.row)) : floor);

			/* Like an unacknowledged plain write, a version that one replica has shown can be lost with its store. */
			seenVersions = seenVersions | (my.sawLoss -> 0 : VERSION(my.row))
		END;
#endif
		my.phase = (my.phase == storing_version -> storing_version : (IS_WRITER -> done : idle));
		my.ballot = 0; my.proposal = 0; my.wasRejected = false; my.countsUnsynced = false; my.floor = 0;
		my.sawLoss = my.sawLoss && my.phase == storing_version
	END;

	/* The round has ended. Forget what the next one does not need, so that fewer states differ. */
	WHEN(stage)
		for (each : 0 .. NODES - 1) {
			myLink(each).vote = NO_VOTE; myLink(each).row = 0; setProposal(myLink(each).accepted, 0, 0, false);
			myLink(each).hasNewerLayout = false;
			myLink(each).hasRows = my.request.kind == learn && HAS(rowHolders, each)
		}
		my.hasFastQuorum = false; my.sawHigherPromise = false;
		my.usedSlowPath = IS_WRITER && stage != FINISH && (my.usedSlowPath || my.phase == accept_round ||
			my.phase == prepare_round && REJECTED_IS_UNKNOWN);
		my.request.view = (my.request.kind -> my.request.view : 0);
		WHEN(my.phase < recovery_round || my.phase > spread_round && my.phase != write_back_round) forgetReplies() END
	END
}
