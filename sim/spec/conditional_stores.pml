/* What happens to the stores in the model of conditional writes, apart from Paxos requests. */

/* A node that gains the partition may still have a row from a time when it held the partition before. */
inline initializeReplicas() {
	for (each : 0 .. NODES - 1) {
		replica[each].row = (HAS(OLD_SET, each) || STARTS_COPIED -> INITIAL : (PURGE -> DELETED : MISSING));
		replica[each].hasClosedTimestamp = PURGE && HAS(OLD_SET, each);
		replica[each].inSync = !MOVES || STARTS_COPIED;
		replica[each].hasWriteFence = STARTS_COPIED
	}
	isNewSetReadable = STARTS_COPIED
}

#define CAN_REPAIR_FROM(n) (repairsLeft && n < NODES && replica[n % NODES].row != DELETED && \
	(RANK(replica[n % NODES].row) > RANK(here.row) || replica[n % NODES].closed > here.closed) && \
	!(here.hasMark && replica[n % NODES].row == INITIAL && !replica[n % NODES].closed))

/* Lost stores. A read quorum must survive. */

#define EMPTY_STORE 0
#define IMAGE_WITH_ROW 1
#define IMAGE_WITH_PROPOSAL 2
#define CAN_LOSE_STORE (lossesLeft && here.inSync && !isCopyRunning && SYNCED_COUNT > READ_QUORUM)
#define SYNCED(n) (n < NODES && replica[n % NODES].inSync)
#define SYNCED_COUNT (SYNCED(0) + SYNCED(1) + SYNCED(2) + SYNCED(3))

inline loseStore() {
	lossesLeft--;
	here.row = (option == IMAGE_WITH_ROW -> DELETED : MISSING);
	here.closed = 0; here.lasted = 0; here.versions = 0; here.promised = 0; setProposal(here.accepted, 0, 0, false);
	here.inSync = false; here.hasClosedTimestamp = false; here.hasMark = false;
	WHEN(option == IMAGE_WITH_PROPOSAL)
		here.promised = STALE_BALLOT; setProposal(here.accepted, DELETED, STALE_BALLOT, false); here.isRolledBack = true
	END;
	printf("%c loses its store, and restarts with row %c, accepted %c\n", nodeName[node], headName[here.row],
		headName[here.accepted.head]);

	/* A version that was never acknowledged may have been on this store only. */
	seenVersions = 0;
	for (each : 0 .. COORDINATORS - 1) {
		coordinator[each].sawLoss = coordinator[each].floor || coordinator[each].phase == storing_version
	}
}

/* Copies, by a replacement or by a node of the new set. One copy runs at a time, and takes a read quorum of sources. */

/* Whether a node that leaves the set is in sync matters only once the new set serves reads. */
#define CAN_BEGIN_COPY \
	(!here.inSync && !here.isRolledBack && !isCopyRunning && (HAS(NEW_SET, node) || isNewSetReadable))

#define SOURCE_VIEW (isOldSetRetired -> NEW_ONLY : OLD_ONLY)
#define CAN_ASK_SOURCE(view) (self == RECOVERER && isCopyRunning && !here.isCopying && !here.isCopied && \
	SERVES_READS(node, SOURCE_VIEW) && (here.inSync || MOVES) && (MUST_RESOLVE -> \
	HAS_BALLOT(my) && (my.phase == idle || RETRIES) && (!MOVES || view != OLD_ONLY) : view == OLD_ONLY))

inline beginCopy() {
	if
	:: !HAS(NEW_SET, node) ->
		printf("%c, which leaves the set, is in sync with the new layout\n", nodeName[node]);
		here.inSync = true
	:: else ->
		isCopyRunning = true; here.isCopying = true;

		/* A node that stays in the set counts itself, without resolving its pending write. */
		here.isCopied = MOVES && HAS(OLD_SET, node) && !isOldSetRetired
	fi;
	here.hasWriteFence = MOVES > 0;

	/* The replacement has waited until the requests that may have counted the lost store have timed out. */
	for (each : 0 .. COORDINATORS - 1) {
		WHEN(coordinator[each].sawLoss && REPLACEMENT_WAITS)
			coordinator[each].phase = (each == RECOVERER -> idle : done);
			coordinator[each].floor = 0; coordinator[each].sawLoss = false
		END
	}
}

hidden byte source, target, copiedCount;

inline endCopy() {
	isCopyRunning = false;
	for (each : 0 .. NODES - 1) {
		replica[each].isCopying = false; replica[each].isCopied = false; replica[each].isResolving = false
	}
}

/* A layout change. Fences only reject requests, so the model raises each as late as it can. */

/* A full replica that stays in the set skips its copy once the new one is in sync; see plain_copy.pml. */
#define CAN_SKIP_COPY (MOVES == 1 && !here.inSync && !isCopyRunning && HAS(OLD_SET, node) && HAS(NEW_SET, node) && \
	replica[NODES - 1].inSync)

#define CAN_RETIRE (isNewSetReadable && !isOldSetRetired && HAS(OLD_SET, node))

/* A write quorum of the old set raises its read fences. With three replicas, this node is the one that does not. */
inline retireOldSet() {
	printf("the old set is retired\n");
	for (each : 0 .. REPLICAS - 1) {
		WHEN(each != node || REPLICAS < 3)
			replica[each].hasWriteFence = true; replica[each].hasReadFence = true
		END
	}
	isOldSetRetired = true;
	endCopy()
}

#define NO_NODE 255

inline runStoreEvent() {
	/* A transfer of rows sets target, and source unless the rows are those of the plain write. */
	source = NO_NODE;
	target = NO_NODE;
	setRequest(message, 0, 0, PLAIN);

	if
	:: event == plain_write -> printf("    %c gets the plain write P\n", nodeName[node]); target = node
#if REPAIRS
	:: event == repair -> repairsLeft--; source = option; target = node
#endif
#if PURGE
	:: event == mark_raised -> printf("%c raises its purge mark\n", nodeName[node]); here.hasMark = true
	:: event == purged -> printf("%c purges the tombstone\n", nodeName[node]); here.row = MISSING
#endif
#if LOSSES
	:: event == store_lost -> loseStore()
	:: event == store_renewed ->
		printf("%c notices its rollback\n", nodeName[node]);
		here.isRolledBack = false;
		WHEN(RESTORE_DELETES_ACCEPTORS) here.promised = 0; setProposal(here.accepted, 0, 0, false) END
#endif
#if LOSSES || MOVES
	:: event == copy_begun -> beginCopy()
	:: event == source_asked ->
		/* Tables.TakeOver. If the source had a pending write, runCoordinatorEvent has started to resolve it. */
		for (each : 0 .. NODES - 1) { replica[each].isResolving = each == node }
		here.hasWriteFence = here.hasWriteFence || MOVES && SOURCE_HAS_FENCE;
		isCopyDue = !MUST_RESOLVE
#endif
#if MOVES
	:: event == copy_skipped ->
		printf("%c is in sync without a copy\n", nodeName[node]);
		here.inSync = true; here.hasWriteFence = true; isNewSetReadable = true
	:: event == layout_retired -> retireOldSet()
#endif
	:: else
	fi;

#if LOSSES || MOVES
	for (each : 0 .. NODES - 1) {
		source = (isCopyDue && replica[each].isResolving -> each : source);
		target = (isCopyDue && replica[each].isCopying -> each : target)
	}
	WHEN(isCopyDue && source != NO_NODE)
		replica[source].isResolving = false; replica[source].isCopied = true;
		message.versions = replica[source].versions;
#if PURGE
		replica[target].hasClosedTimestamp = true;
		replica[target].hasMark = replica[target].hasMark || replica[source].hasMark
#endif
	END;
	target = (isCopyDue && source == NO_NODE -> NO_NODE : target);
#endif

#if REPAIRS || LOSSES || MOVES
	WHEN(source != NO_NODE)
		printf("    %c copies row %c from %c\n", nodeName[target], headName[replica[source].row], nodeName[source]);
		message.head = replica[source].row; message.closed = replica[source].closed;
		message.lasted = replica[source].lasted
	END;
#endif
	WHEN(target != NO_NODE) mergeRows(replica[target]) END;
#if PURGE
	/* The removal takes the row's closed ballot with it, and the copy then pulls the source's row again. */
	WHEN(isCopyDue && target != NO_NODE && replica[target].row == DELETED &&
	     (COPY_REMOVES_PURGED_ROW || !replica[target].closed))
		replica[target].row = MISSING; replica[target].closed = replica[source].closed
	END;
#endif

#if LOSSES || MOVES
	copiedCount = 0;
	for (each : 0 .. NODES - 1) { copiedCount = copiedCount + replica[each].isCopied }
	WHEN(copiedCount >= READ_QUORUM)
		syncedVoters = 0;
		for (each : 0 .. NODES - 1) {
			WHEN(replica[each].isCopying) printf("%c is in sync\n", nodeName[each]); replica[each].inSync = true END;
			syncedVoters = syncedVoters | replica[each].inSync << each
		}
		isNewSetReadable = MOVES && COUNT(syncedVoters & NEW_SET) >= WRITE_QUORUM;
		endCopy()
	END
#endif
}
