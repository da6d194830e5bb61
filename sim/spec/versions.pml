/* One key with its object row and its version rows. Read this beside core/store/object/DESIGN.md ("Versions" and
 * "Changes of versions") and core/store/table/gc/DESIGN.md.
 *
 * A client writes the key, enables or suspends versioning, and deletes versions. Any write may have an unknown
 * outcome, and each of its rows may reach any replica at any later time. Replicas transfer one row at a time, and
 * purge tombstones. One store may be lost or restored from a snapshot, all stores may be merged after that, and one
 * replica may be replaced in a layout change. The difficulty is that an unversioned object moves from the object row to
 * the row of the null version, with its old timestamp, while a copy or a GC round is comparing the rows.
 *
 * Asserted in every state:
 *   1. Every read quorum returns, for each row, the last acknowledged state or a later one. A deleted state therefore
 *      never returns, and a row is missing only after a deletion.
 *   2. Once the deletion of a version is acknowledged, no read by key returns it, and a remaining version takes over.
 *   3. Once the replicas are identical and idle, the object row holds the newest version, and that version has its row.
 *
 * Not modelled:
 *   - Layout fences, delayed pulls, the purge delay and the steps of closing a timestamp: see plain.pml. Here all nodes
 *     learn of a layout or a closed timestamp at once, and a write reaches its quorum in one step.
 *   - Paxos: see conditional.pml. Here the two conditional writes that delete a version take one step each.
 *   - Tags, locks and other amendments (compareStates, checkNotCollected), and concurrent clients.
 *   - Retries that move a version, and the repair of an object row that hides a late version (HidesNewerVersion).
 *   - Null versions that version 0.2 has left without an object row (the purge mark in CanRestoreObjectRow).
 *   - Content, blocks, corrupt rows, listings, and more than one session at a time.
 */

#include "versions_rules.pml"

/* Bounds. */
#ifndef REPLICAS
#define REPLICAS 2 /* 1 to 3 */
#endif
#ifndef REQUESTS
#define REQUESTS 3 /* at most one of them writes a version with an ID */
#endif
#ifndef UNKNOWN_OUTCOMES
#define UNKNOWN_OUTCOMES 1 /* the number of writes that are not acknowledged */
#endif
#ifndef SUSPENSION
#define SUSPENSION 0 /* whether versioning may be suspended */
#endif
#ifndef VERSION_DELETIONS
#define VERSION_DELETIONS 0 /* these need VERSION_ROW */
#endif
#ifndef VERSION_ROW /* whether the row of the version with an ID is modelled; conversions do not depend on it */
#define VERSION_ROW 0
#endif
#ifndef GC_ROUNDS
#define GC_ROUNDS 0
#endif
#ifndef RESTORE
#define RESTORE 0 /* whether the last replica may return to a snapshot, or to an empty store */
#endif
#ifndef MERGE
#define MERGE 0 /* whether the other replicas may then fall out of sync too, so that all stores must be merged */
#endif
#ifndef LAYOUT_CHANGE
#define LAYOUT_CHANGE 0 /* whether a new node may take the place of node 0 */
#endif

/* With this option, the model also asserts that a replica in sync never pulls a live row, other than a null version,
 * that it lacks and that is at or below its watermark. The design rejects a fence that would refuse such rows. */
#ifndef WATCH_OLD_ROWS
#define WATCH_OLD_ROWS 0
#endif

/* Nodes. A set of nodes is a bit mask. */
#define NODES        (REPLICAS + LAYOUT_CHANGE)
#define RESTORED     (REPLICAS - 1)
#define WRITE_QUORUM (REPLICAS / 2 + 1)
#define READ_QUORUM  (REPLICAS - WRITE_QUORUM + 1)
#define OLD_SET      ((1 << REPLICAS) - 1)
#define NEW_SET      (OLD_SET << 1)
#define ONLY(node)     (1 << (node))
#define HAS(set, node) ((set) >> (node) & 1)
#define SIZE(set)      (HAS(set, 0) + HAS(set, 1) + HAS(set, 2) + HAS(set, 3))

byte readSet = OLD_SET;   /* the replica set that serves reads */
byte members = OLD_SET;   /* the nodes of all live replica sets */
byte inSync = OLD_SET;
byte mustCopy;            /* the nodes that have yet to copy, for a restore or for the new layout */
byte copiedFrom[NODES];
bool merging;

#define MIGRATING (members != readSet)
#define FIRST     (readSet == OLD_SET -> 0 : 1) /* the lowest node of the read set */
#define IS_READ_QUORUM(set)  (((set) & ~(readSet & inSync)) == 0 && SIZE(set) == READ_QUORUM)
#define IS_WRITE_QUORUM(set) (((set) & ~members) == 0 && SIZE((set) & readSet & inSync) >= WRITE_QUORUM && \
                              (!MIGRATING || SIZE((set) & NEW_SET) >= WRITE_QUORUM))

/* Every change takes the next timestamp, and is of one of these kinds. */
mtype = {
	put_unversioned, delete_unversioned, put_suspended, put_versioned,
	pending_removal, /* the deletion of a version, which the object row may not reflect yet */
	restoration,     /* the object row becomes a copy of the newest remaining version */
	last_removal,    /* the object row becomes an unversioned tombstone, because no version remains */
	removal          /* the deletion is no longer pending */
};

#define STAMPS (1 + REQUESTS + 2 * VERSION_DELETIONS)
byte clock;
mtype kindOf[STAMPS];
byte writeOf[STAMPS];     /* the timestamp of the write whose object or version the change concerns */
byte stateOf[STAMPS];

/* A state of a row is a head: the timestamp of a plain write, and that of the latest change on top of it. States are
 * ordered as numbers, so the join of two states is their maximum. 0 is a missing row. */
#define STATE(root, stamp) ((root) << 4 | (stamp))
#define ROOT(state)        ((state) >> 4)
#define AGE(state)         ((state) & 15)
#define KIND(state)        kindOf[AGE(state)]
#define WRITE(state)       writeOf[AGE(state)]
#define WRITTEN(state)     STATE(WRITE(state), WRITE(state))
#define MAX(a, b)          ((a) > (b) -> (a) : (b))

#define IS_TOMBSTONE(state)   (KIND(state) == delete_unversioned || KIND(state) == last_removal || \
                               KIND(state) == removal)
#define IS_LIVE(state)        ((state) != 0 && !IS_TOMBSTONE(state) && KIND(state) != pending_removal)
#define IS_UNVERSIONED(state) (KIND(state) == put_unversioned || KIND(state) == delete_unversioned || \
                               KIND(state) == last_removal)

#define CHANGES_OBJECT_ROW(kind)  (kind != pending_removal && kind != removal)
#define CHANGES_VERSION_ROW(kind) (kind == put_suspended || kind == put_versioned || !CHANGES_OBJECT_ROW(kind))

#define OBJECT       0
#define NULL_VERSION 1
#define VERSION      2
#define ROWS         (2 + VERSION_ROW)
#define VERSION_ROW_OF(state) (kindOf[WRITE(state)] == put_versioned -> VERSION : NULL_VERSION)
#define HAS_VERSION_ROW(state) (IS_LIVE(state) && !IS_UNVERSIONED(state) && VERSION_ROW_OF(state) < ROWS)

/* The stores. The last one is the snapshot. */
#define SNAPSHOT NODES
byte rows[(NODES + 1) * ROWS];
byte closed[NODES + 1];
byte watermark[NODES + 1];
#define ROW(node, row) rows[(node) * ROWS + (row)]
#define VERSION_AT(node) (VERSION_ROW -> ROW(node, ROWS - 1) : 0)
#define SAME(a, b)     (ROW(a, OBJECT) == ROW(b, OBJECT) && ROW(a, NULL_VERSION) == ROW(b, NULL_VERSION) && \
                        VERSION_AT(a) == VERSION_AT(b))

/* What the client knows. */
byte acknowledged[3];
byte newestDeletion[3]; /* acknowledged or not */
byte removedWrites;        /* a bit for the timestamp of each version whose deletion was acknowledged */

/* The choices of one step, and its intermediate results. Neither outlasts the step. */
byte node, peer, row, quorum, stamp;
hidden byte i, set, each, found, object, successor, before, loser, limit, incoming;
hidden mtype source; /* the origin of a row; Spin cannot pass a conditional expression to an inline */

/* Chooses any value for which a condition holds. Without one, the choice is not enabled. */
#define EITHER(variable, IS_OK, a, b, c, d) \
	:: IS_OK(a) -> variable = a :: IS_OK(b) -> variable = b :: IS_OK(c) -> variable = c :: IS_OK(d) -> variable = d
#define CHOOSE_NODE(variable, IS_OK)  if EITHER(variable, IS_OK, 0, 1, 2, 3) fi
#define CHOOSE_STAMP(variable, IS_OK) if EITHER(variable, IS_OK, 1, 2, 3, 4) EITHER(variable, IS_OK, 5, 6, 7, 8) fi
#define CHOOSE_QUORUM(IS_OK) \
	if \
	EITHER(quorum, IS_OK, 0, 1, 2, 3) EITHER(quorum, IS_OK, 4, 5, 6, 7) \
	EITHER(quorum, IS_OK, 8, 9, 10, 11) EITHER(quorum, IS_OK, 12, 13, 14, 15) \
	fi
#define IS_MEMBER(at) (at < NODES && HAS(members, at))

inline printState(state) {
	printm(KIND(state));
	printf(" at %d\n", AGE(state))
}

inline printRow(which) {
	if
	:: which == OBJECT -> printf("object row")
	:: which == NULL_VERSION -> printf("null version")
	:: else -> printf("version row")
	fi
}

#include "versions_replica.pml"
#include "versions_client.pml"
#include "versions_sessions.pml"

#define IS_STALE(which, state) \
	((state) < acknowledged[which] && (IS_LIVE(state) || newestDeletion[which] < acknowledged[which]))

/* An unacknowledged version may appear after all others were deleted, and then becomes the object. */
#define IS_LATE_VERSION(state) \
	(KIND(acknowledged[OBJECT]) == last_removal && IS_LIVE(state) && (state) > acknowledged[VERSION_ROW_OF(state)])

inline checkReads() {
	for (set : 1 .. (1 << NODES) - 1) {
		if
		:: IS_READ_QUORUM(set) ->
			for (each : 0 .. ROWS - 1) {
				readRow(set, each);
				if
				:: IS_STALE(each, found) && !(each == OBJECT && IS_LATE_VERSION(found)) ->
					printf("violation: a read of the ");
					printRow(each);
					printf(" returns timestamp %d instead of %d\n", AGE(found), AGE(acknowledged[each]));
					assert(false)
				:: each == OBJECT && IS_LIVE(found) && HAS(removedWrites, WRITE(found)) ->
					printf("violation: a read by key returns the deleted version %d\n", WRITE(found));
					assert(false)
				:: else
				fi
			}
		:: else
		fi
	}
}

#define AT_REST (mustCopy == 0 && !MIGRATING && pendingRemoval == 0 && \
                 SAME(FIRST, FIRST + REPLICAS / 2) && SAME(FIRST, FIRST + REPLICAS - 1))

inline checkRowsAgree() {
	object = ROW(FIRST, OBJECT);
	if
	:: !AT_REST
	:: else ->
		if
		:: MISSED_WRITE(object, ROW(FIRST, NULL_VERSION)) || MISSED_WRITE(object, VERSION_AT(FIRST)) ->
			if
			:: REBUILD_OBJECT_ROW /* the job has yet to run */
			:: else ->
				printf("violation: the newest version never becomes the object\n");
				assert(false)
			fi
		:: else ->
			if
			:: HAS_VERSION_ROW(object) && ROW(FIRST, VERSION_ROW_OF(object)) != WRITTEN(object) ->
				printf("violation: the object has no version row\n");
				assert(false)
			:: else
			fi
		fi
	fi
}

active proctype cluster() {
end:
	do
	:: d_step { checkReads(); checkRowsAgree() }
	:: atomic {
		if
		:: sendWrite()
		:: decideRemoval()
		:: finishRemoval()
		:: deliverLateRow()
		:: pullRow()
		:: repairNullVersion()
		:: rebuildObjectRow()
		:: purgeTombstone()
		:: startRound()
		:: raiseWatermark()
		:: startCopy()
		:: continueSession()
		:: replaceStore()
		:: changeLayout()
		fi;
		d_step { node = 0; peer = 0; row = 0; quorum = 0; stamp = 0 }
	}
	od
}
