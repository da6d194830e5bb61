/* Part of versions.pml: sync sessions, the GC rounds and copies that use them, and the events that call for a copy. */

/* A session of node "here" with node "there". Each row passes through its steps at its own pace, because the rows lie
 * in different key ranges. */
mtype = { round_sync, copy };
mtype session;
byte here, there;
bool lastPass;
byte sourceWatermark;

#define UNCOMPARED 0
#define TO_PULL    1
#define TO_OFFER   2
#define SETTLED    3
byte stage[ROWS];
byte compared[ROWS]; /* the state that the peer had when the row was compared */

#define PASS_ENDED    (stage[OBJECT] == SETTLED && stage[NULL_VERSION] == SETTLED && stage[ROWS - 1] == SETTLED)
#define COMPARE_TWICE (session == copy -> COPY_COMPARES_TWICE : ROUND_COMPARES_TWICE)
#define SESSION_ORIGIN \
	(session == round_sync -> pulled : (merging && sourceWatermark < watermark[here] -> outdated : copied))

/* The GC round. */
byte rounds;
byte sessionsLeft;
byte mayRaise; /* the replicas that have yet to raise their watermark after a complete sync */

inline beginPass(isNeeded) {
	for (i : 0 .. ROWS - 1) {
		stage[i] = (isNeeded -> UNCOMPARED : SETTLED);
		compared[i] = 0
	}
	skip /* a loop must not end a d_step */
}

/* A session ends at once if its first comparison finds that everything is equal. */
inline beginSession(kind, first, second) {
	session = kind;
	here = first;
	there = second;
	lastPass = SAME(here, there);
	beginPass(!lastPass);
	lastPass = lastPass || !COMPARE_TWICE
}

inline endSession() {
	session = 0;
	here = 0;
	there = 0;
	lastPass = false;
	sourceWatermark = 0;
	sessionsLeft = 0;
	beginPass(false)
}

/* SyncReplicas: the coordinator syncs with each peer, and again with all but the last. */
#define PEER_OF(coordinator, left) (FIRST + (coordinator - FIRST + (left == 2 -> 2 : 1)) % REPLICAS)

inline startRound() {
	rounds < GC_ROUNDS && session == 0 && mustCopy == 0 && !MIGRATING && everClosed < clock;
	CHOOSE_NODE(node, IS_MEMBER);
	select (stamp : everClosed + 1 .. clock);
	printf("node %d closes timestamp %d on all replicas\n", node, stamp);
	d_step {
		rounds++;
		everClosed = stamp;
		for (i : FIRST .. FIRST + REPLICAS - 1) {
			closed[i] = stamp
		}
		mayRaise = 0;
		sessionsLeft = (REPLICAS == 3 -> 3 : 1);
		peer = PEER_OF(node, sessionsLeft);
		beginSession(round_sync, node, peer)
	}
}

#define MAY_RAISE(at) HAS(mayRaise, at)

inline raiseWatermark() {
	CHOOSE_NODE(node, MAY_RAISE);
	d_step {
		printf("node %d raises its watermark to %d\n", node, everClosed);
		watermark[node] = everClosed;
		mayRaise = mayRaise & ~ONLY(node)
	}
}

/* takeOver. */
inline beginCopy(copier, source) {
	printf("node %d begins to copy node %d\n", copier, source);
	closed[copier] = (ADOPT_CLOSED -> MAX(closed[copier], closed[source]) : closed[copier]);
	sourceWatermark = watermark[source];
	beginSession(copy, copier, source)
}

/* A node needs a read quorum of sources, and counts itself if it is in sync. A merge needs all stores. */
#define SOURCES(copier) (copiedFrom[copier] | ONLY(copier) & readSet & inSync)
#define HAS_SOURCES(copier) \
	(merging -> (copiedFrom[copier] | ONLY(copier)) == members : SIZE(SOURCES(copier)) >= READ_QUORUM)

#define MAY_COPY(at) (session == 0 && HAS(mustCopy, at))
#define IS_SOURCE(at) (at != node && HAS(readSet & ~copiedFrom[node], at) && (merging || HAS(inSync, at)))

inline startCopy() {
	CHOOSE_NODE(node, MAY_COPY);
	if
	:: HAS_SOURCES(node) ->
		printf("node %d is in sync\n", node);
		d_step {
			mustCopy = mustCopy & ~ONLY(node);
			inSync = inSync | ONLY(node);
			copiedFrom[node] = 0;
			merging = merging && mustCopy != 0
		}
	:: else ->
		if
		:: CHOOSE_NODE(peer, IS_SOURCE); d_step { beginCopy(node, peer) }
		:: else
		fi
	fi
}

inline finishSession() {
	if
	:: session == round_sync && sessionsLeft > 1 ->
		sessionsLeft--;
		peer = PEER_OF(here, sessionsLeft);
		beginSession(round_sync, here, peer)
	:: session == round_sync && sessionsLeft == 1 ->
		printf("the sync step has ended\n");
		mayRaise = readSet;
		endSession()
	:: session == copy && REPEAT_COPY && watermark[there] != sourceWatermark ->
		beginCopy(here, there)
	:: else ->
		printf("node %d has copied node %d\n", here, there);
		watermark[here] = (ADOPT_WATERMARK -> MAX(watermark[here], watermark[there]) : watermark[here]);
		copiedFrom[here] = copiedFrom[here] | ONLY(there);
		endSession()
	fi
}

/* mirrorDeletion, for a local row that the source lacks or has in another state. */
#define IS_COLLECTED(state) \
	(MIRROR_DELETIONS && session == copy && (state) != 0 && \
	 (KEEP_CHANGED_ROW -> AGE(state) : WRITE(state)) <= sourceWatermark && \
	 !(KEEP_WHILE_IN_SYNC && HAS(inSync, here)) && !(KEEP_AT_OWN_WATERMARK && watermark[here] >= sourceWatermark))
#define SOURCE_HOLDS(state) (ROW(there, OBJECT) == (state) || ROW(there, NULL_VERSION) == (state))

/* Before it judges a null version, a copy pulls both rows that may hold it, whatever their comparison has found. */
inline pullConvertibleRows() {
	if
	:: KEEP_UNCONVERTED && row == NULL_VERSION && session == copy && sourceWatermark > 0 && !HAS(inSync, here) ->
		receive(here, OBJECT, ROW(there, OBJECT), source);
		receive(here, NULL_VERSION, ROW(there, NULL_VERSION), source)
	:: else
	fi
}

/* compareRows and transferRows. */
inline transferRow() {
	source = SESSION_ORIGIN;
	if
	:: stage[row] == UNCOMPARED ->
		printf("node %d compares its ", here);
		printRow(row);
		printf(" with node %d\n", there);
		compared[row] = ROW(there, row);
		stage[row] = (compared[row] == ROW(here, row) -> SETTLED : (compared[row] == 0 -> TO_OFFER : TO_PULL))
	:: stage[row] == TO_PULL ->
		printf("node %d pulls from node %d in the session\n", here, there);
		receive(here, row, ROW(there, row), source);
		stage[row] = (ROW(here, row) == compared[row] -> SETTLED : TO_OFFER)
	:: else ->
		stage[row] = SETTLED;
		pullConvertibleRows();
		found = ROW(here, row);
		if
		:: IS_COLLECTED(found) && !(KEEP_UNCONVERTED && row == NULL_VERSION && SOURCE_HOLDS(found)) ->
			printf("node %d removes its ", here);
			printRow(row);
			printf("\n");
			ROW(here, row) = 0;
			found = (PULL_AFTER_REMOVAL && compared[row] != 0 -> ROW(there, row) : 0);
			receive(here, row, found, source)
		:: else ->
			printf("node %d offers a row to node %d\n", here, there);
			source = PULL_ORIGIN(here);
			found = (merging -> 0 : found); /* in a merge, the peer copies in turn */
			receive(there, row, found, source)
		fi
	fi;
	compared[row] = (stage[row] == SETTLED -> 0 : compared[row])
}

inline continueSession() {
	if
	:: session != 0 && !PASS_ENDED ->
		if
		:: stage[OBJECT] != SETTLED -> row = OBJECT
		:: stage[NULL_VERSION] != SETTLED -> row = NULL_VERSION
		:: VERSION_ROW && stage[ROWS - 1] != SETTLED -> row = VERSION
		fi;
		d_step { transferRow() }
	:: session != 0 && PASS_ENDED ->
		d_step {
			if
			:: lastPass -> finishSession()
			:: else ->
				lastPass = true;
				beginPass(true)
			fi
		}
	:: session == copy ->
		printf("the copy is interrupted\n");
		d_step { endSession() }
	fi
}

inline copyStore(to, from) {
	for (i : 0 .. ROWS - 1) {
		ROW(to, i) = ROW(from, i)
	}
	closed[to] = closed[from];
	watermark[to] = watermark[from]
}

inline eraseStore(at) {
	for (i : 0 .. ROWS - 1) {
		ROW(at, i) = 0
	}
	closed[at] = 0;
	watermark[at] = 0
}

bool hasSnapshot, restored;

/* A lost store is one that is restored without a snapshot. */
inline replaceStore() {
	if
	:: RESTORE && !hasSnapshot && !restored && clock > 0 ->
		printf("node %d takes a snapshot\n", RESTORED);
		d_step { hasSnapshot = true; copyStore(SNAPSHOT, RESTORED) }
	:: RESTORE && !restored && clock > 0 ->
		printf("node %d is restored\n", RESTORED);
		d_step {
			restored = true;
			hasSnapshot = false;
			copyStore(RESTORED, SNAPSHOT);
			eraseStore(SNAPSHOT);
			inSync = inSync & ~ONLY(RESTORED);
			mustCopy = mustCopy | ONLY(RESTORED);
			mayRaise = mayRaise & ~ONLY(RESTORED);
			copiedFrom[RESTORED] = 0;
			endSession()
		}
	:: MERGE && restored && !merging && !HAS(inSync, RESTORED) && !MIGRATING ->
		printf("all stores fall out of sync, and an operator approves a merge\n");
#if REPLICAS == 3
		/* A second store may be as old, as long as no acknowledged write is lost with it. */
		if
		:: SAME(0, 1) && copiedFrom[RESTORED] == 0 && session == 0 ->
			printf("node 1 is restored to the same state\n");
			d_step { copyStore(1, RESTORED) }
		:: true
		fi;
#endif
		d_step {
			merging = true;
			inSync = 0;
			mustCopy = members;
			mayRaise = 0;
			copiedFrom[RESTORED] = 0;
			endSession()
		}
	fi
}

/* Copies count for the new layout only if they begin behind its write fence, which also ends a GC round. */
inline changeLayout() {
	if
	:: LAYOUT_CHANGE && members == OLD_SET && !merging && clock > 0 ->
		printf("node %d begins to take the place of node 0\n", REPLICAS);
		d_step {
			members = OLD_SET | NEW_SET;
			mustCopy = NEW_SET;
			mayRaise = 0;
			copiedFrom[RESTORED] = 0;
			endSession()
		}
	:: MIGRATING && mustCopy != 0 && (mustCopy & ~(inSync & OLD_SET)) == 0 && session == 0 ->
		printf("the replicas that stay in the set are full, and skip the rest of their copies\n");
		d_step {
			for (i : 0 .. NODES - 1) {
				copiedFrom[i] = 0
			}
			mustCopy = 0
		}
	:: MIGRATING && mustCopy == 0 ->
		printf("node 0 drops its rows\n");
		d_step {
			members = NEW_SET;
			readSet = NEW_SET;
			inSync = NEW_SET;
			eraseStore(0)
		}
	fi
}
