/* The acceptor of the model of conditional writes. Go: core/store/table/replica/paxosrequest.go. */

/* The predicates of PaxosState. A state is a replica or the join of some replies, and p is a proposal's head. */
#define SUPERSEDES(state, p) (CONFIRMS_LASTING(state, p) || \
	RANK(heads[p].base) < RANK(state.row) && !IS_OVERTAKEN(state, p))
#define HAS_RESOLVED(state, proposal) \
	(SUPERSEDES(state, proposal.head) || proposal.ballot <= state.closed && CLOSED_NOT_RECOVERED)
#define IS_DIRECT_SUCCESSOR(state, p) (heads[p].base == state.row || \
	heads[p].base == MARK && IS_ABSENT(state.row) && RANK(state.row) < RANK(MARK) && \
	(!IS_CONDITIONAL(state.row) || heads[p].parent == state.row || !NEW_CHAIN_NAMES_DELETION))

/* mergeRows merges the rows in message into a replica's store, with ensureVersionRow and pruneAcceptor. */
inline mergeRows(store) {
	store.versions = store.versions | message.versions;
	WHEN(RANK(message.head) > RANK(store.row))
		store.row = message.head;
		store.versions = store.versions | (ENSURE_VERSION_ROW -> VERSION(store.row) : 0)
	END;
	store.closed = MAX(store.closed, message.closed);
	store.lasted = NEWER(message.lasted, store.lasted);

	WHEN(store.accepted.head && HAS_RESOLVED(store, store.accepted))
		store.versions = store.versions |
			(CONFIRMS_LASTING(store, store.accepted.head) && MERGE_LASTING_ROWS -> VERSION(store.accepted.head) : 0);
		setProposal(store.accepted, 0, 0, false)
	END;
	WHEN(!store.accepted.head && (store.closed >= store.promised || !PROMISE_SURVIVES_MERGE))
		store.promised = 0
	END
}

/* paxosStep.applyDecision. hasRows means that the coordinator has left the rows out of the message. */
inline applyDecision() {
	isOK = true;
	if
	:: !hasRows
	:: hasRows && message.head && here.accepted.head == message.head ->
		message.closed = 0; message.lasted = LASTED_AFTER(0, message.head); message.versions = VERSION(message.head)
	:: else ->
		isOK = RANK(here.row) >= RANK(message.head) || !BALLOT_NEEDS_STATE;
		message.closed = 0; message.lasted = 0; message.versions = 0
	fi;

	WHEN(isOK)
		candidate = message.head;
		message.head = (hasRows && here.accepted.head != candidate -> here.row : candidate);
		message.closed = MAX(message.closed, message.ballot);
		mergeRows(here);
		message.head = candidate;
		isOK = here.row == candidate || !isSynced && RANK(here.row) > RANK(candidate) ||
			CONFIRMS_LASTING(here, candidate) && my.phase == lasting_round || my.phase == store_round
	END
}

/* paxosStep.admitsBallot, and what follows if it does. */
inline applyBallot() {
	if
	:: message.kind == prepare -> isOK = promisedBefore < message.ballot || !PREPARE_ABOVE_PROMISE
	:: message.kind == accept -> isOK = promisedBefore <= message.ballot || !PROMISE
	:: else ->
		isOK = promisedBefore < message.ballot && (isSynced || !FAST_NEEDS_SYNC) &&
			(!here.promised || !FAST_NEEDS_NO_ACCEPTOR) &&
			(IS_DIRECT_SUCCESSOR(here, message.head) || !FAST_ON_OWN_STATE)
	fi;

	/* A recovery skips validation. */
	WHEN(here.refusesWrites && IS_WRITER && my.phase != recovery_round &&
	     (message.kind != prepare || PREPARE_VALIDATES))
		isOK = false
	END;

	WHEN(isOK)
		/* A proposal that the row has left behind counts as accepted without being recorded. */
		WHEN(message.kind != prepare)
			if
			:: !SUPERSEDES(here, message.head) ->
				setProposal(here.accepted, message.head, message.ballot, message.kind == fast_accept)
			:: else ->
				WHEN(IS_OVERTAKEN(here, here.accepted.head) && DROP_OVERTAKEN_LASTING)
					setProposal(here.accepted, 0, 0, false)
				END
			fi
		END;
		here.promised = (message.kind == accept && !ACCEPT_PROMISES -> MAX(here.promised, 1) : message.ballot)
	END
}

/* Store.HandlePaxosRequest. The reply is in isOK, isSynced and promisedBefore, and in the replica's new state. */
#define REJECTS_OLD_BALLOTS (here.hasClosedTimestamp && CLOSED_TIMESTAMP_REJECTS || \
	PURGE && !isSynced && message.kind != learn && UNSYNCED_REJECTS_OLD_BALLOTS)
#define CLOSED_BALLOT (REJECTS_OLD_BALLOTS -> CLOSED_TIMESTAMP : 0)
#define PASSES_WRITE_FENCE (!HAS_NEWER_LAYOUT(node, message.view) || !WRITE_FENCE)

inline handleRequest() {
	isSynced = IS_IN_SYNC(node, message.view);
	promisedBefore = MAX(here.promised, CLOSED_BALLOT);
	WHEN(here.closed > promisedBefore && (CLOSED_NOT_ACCEPTED || message.kind != accept))
		promisedBefore = here.closed
	END;

	isOK = false;
	if
	:: message.kind == fetch -> isOK = SERVES_READS(node, message.view)
	:: message.kind != fetch && PASSES_WRITE_FENCE && PASSES_READ_FENCE(node, message.view) ->
		if
		:: message.kind != learn -> applyBallot()
		:: message.kind == learn &&
		   (message.ballot > CLOSED_BALLOT || here.accepted.head == message.head || !LATE_LEARN_REJECTED) ->
			applyDecision()
		:: else
		fi
	:: else
	fi;

	printf("    %c gets ", nodeName[node]);
	printm(message.kind);
	printf(" %c, ballot %d: ", headName[message.head], message.ballot);
	if
	:: isOK -> printf("ok")
	:: else -> printf("no")
	fi;
	printf("; row %c, closed %d, promised %d, accepted %c\n", headName[here.row], here.closed, here.promised,
		headName[here.accepted.head])
}
