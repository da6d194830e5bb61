/* Part of versions.pml: what one replica does with a row. */

/* The origins of a row; see core/store/table/replica/origin.go. A late write stands for read repair and Learn too. */
mtype = { late_write, pulled, pulled_from_unsynced, copied, outdated };

byte everClosed; /* the floor of a store that does not know the closed timestamp */

/* A node that gains the key counts as in sync for coordinators, and applies no floor to their rows. */
#define CHECKS_CLOSED(origin) (origin == late_write || origin == pulled_from_unsynced)
#define HAS_FLOOR(at, origin) (!HAS(inSync, at) && (origin == pulled_from_unsynced || HAS(readSet, at)))

/* retireVersion: an unversioned object that loses to a versioned write becomes the null version. */
inline retire(at, origin) {
	if
	:: loser != 0 && IS_UNVERSIONED(loser) && !IS_UNVERSIONED(ROW(at, OBJECT)) && CONVERT_OBJECT &&
	   (CONVERT_TOMBSTONE || IS_LIVE(loser)) && (CONVERT_IN_COPY || origin != copied || merging) ->
		printf("  node %d converts timestamp %d to the null version\n", at, AGE(loser));
		ROW(at, NULL_VERSION) = MAX(ROW(at, NULL_VERSION), loser)
	:: else
	fi
}

/* onObjectMerge, after the object row has changed from "before" by a join with "incoming". */
inline runObjectHook(at, origin) {
	if
	:: ENSURE_VERSION_ROW && incoming > before && HAS_VERSION_ROW(incoming) ->
		ROW(at, VERSION_ROW_OF(incoming)) = MAX(ROW(at, VERSION_ROW_OF(incoming)), WRITTEN(incoming))
	:: else
	fi;

	/* An old row that does not change the object row has passed the check of its age, so the hook checks again. */
	if
	:: incoming > before -> loser = before
	:: else ->
		if
		:: !CONVERT_LATE_OBJECT -> loser = 0
		:: SKIP_COLLECTED_OBJECT && AGE(incoming) <= watermark[at] -> loser = 0
		:: SKIP_CLOSED_OBJECT && CHECKS_CLOSED(origin) && AGE(incoming) <= closed[at] -> loser = 0
		:: else -> loser = incoming
		fi
	fi;
	retire(at, origin)
}

inline watchOldRow(at, which, origin) {
#if WATCH_OLD_ROWS
	if
	:: origin == pulled && HAS(inSync, at) && before == 0 && IS_LIVE(incoming) && AGE(incoming) <= watermark[at] &&
	   which != NULL_VERSION ->
		printf("violation: a fence at the watermark would refuse this row\n");
		assert(false)
	:: else
	fi
#else
	skip
#endif
}

/* applyRow and checkAge. */
inline receive(at, which, state, origin) {
	incoming = state;
	before = ROW(at, which);
	limit = (HAS_FLOOR(at, origin) -> everClosed : closed[at]);
	watchOldRow(at, which, origin);
	if
	:: incoming == 0
	:: CHECKS_CLOSED(origin) && incoming > before && (origin == late_write -> AGE(incoming) : WRITE(incoming)) <= limit
	:: REFUSE_OUTDATED_ROW && origin == outdated && before == 0 && AGE(incoming) <= watermark[at]
	:: else ->
		printf("  node %d merges into its ", at);
		printRow(which);
		printf(": ");
		printState(incoming);
		ROW(at, which) = MAX(before, incoming);
		if
		:: which == OBJECT -> runObjectHook(at, origin)
		:: else
		fi
	fi
}

/* FetchVersion: a replica answers for the null version with an unversioned object too. */
#define NULL_VERSION_AT(at) \
	(IS_UNVERSIONED(ROW(at, OBJECT)) -> MAX(ROW(at, OBJECT), ROW(at, NULL_VERSION)) : ROW(at, NULL_VERSION))

/* Sets "found" to the join of a row on the given replicas. */
inline readRow(replicas, which) {
	found = 0;
	for (i : 0 .. NODES - 1) {
		if
		:: !HAS((replicas) & readSet & inSync, i)
		:: else ->
			before = (which == NULL_VERSION && SYNTHESIZE_NULL_VERSION -> NULL_VERSION_AT(i) : ROW(i, which));
			found = MAX(found, before)
		fi
	}
}

#define PULL_ORIGIN(from) (HAS(inSync, from) -> pulled : pulled_from_unsynced)

/* Whether a state could change a replica. The others are skipped only to save time. */
#define IS_NEWS(at, which, state) \
	((state) > ROW(at, which) || which == OBJECT && IS_UNVERSIONED(state) && (state) > NULL_VERSION_AT(at))

/* Each row of a change that was ever sent may reach any node at any time. */
#define LACKS_OBJECT_ROW(s)  (s <= clock && CHANGES_OBJECT_ROW(kindOf[s]) && IS_NEWS(node, OBJECT, stateOf[s]))
#define LACKS_VERSION_ROW(s) (s <= clock && CHANGES_VERSION_ROW(kindOf[s]) && VERSION_ROW_OF(stateOf[s]) < ROWS && \
                              stateOf[s] > ROW(node, VERSION_ROW_OF(stateOf[s])))

inline deliverLateRow() {
	CHOOSE_NODE(node, IS_MEMBER);
	if
	:: CHOOSE_STAMP(stamp, LACKS_OBJECT_ROW); row = OBJECT
	:: CHOOSE_STAMP(stamp, LACKS_VERSION_ROW); row = VERSION_ROW_OF(stateOf[stamp])
	:: else
	fi;
	d_step {
		printf("a late row arrives\n");
		receive(node, row, stateOf[stamp], late_write)
	}
}

/* Anti-entropy. The peer may be a former replica. */
#define HAS_NEWS(at) (at < NODES && IS_NEWS(node, row, ROW(at, row)))

inline pullRow() {
	CHOOSE_NODE(node, IS_MEMBER);
	if
	:: row = OBJECT
	:: row = NULL_VERSION
	:: VERSION_ROW -> row = VERSION
	fi;
	if
	:: CHOOSE_NODE(peer, HAS_NEWS);
		d_step {
			printf("node %d pulls from node %d\n", node, peer);
			source = PULL_ORIGIN(peer);
			receive(node, row, ROW(peer, row), source)
		}
	:: else
	fi
}

inline repairNullVersion() {
#if SKIP_READ_REPAIR
	false
#else
	CHOOSE_NODE(node, IS_MEMBER);
	d_step {
		printf("a read of the null version repairs node %d\n", node);
		readRow(members, NULL_VERSION);
		receive(node, NULL_VERSION, found, late_write)
	}
#endif
}

#define IS_PURGEABLE(at, state) ((state) != 0 && AGE(state) <= watermark[at] && \
	(IS_TOMBSTONE(state) || !KEEP_PENDING_REMOVAL && KIND(state) == pending_removal))
#define CAN_PURGE(at) (IS_MEMBER(at) && \
	(IS_PURGEABLE(at, ROW(at, OBJECT)) || IS_PURGEABLE(at, ROW(at, NULL_VERSION)) || IS_PURGEABLE(at, VERSION_AT(at))))

inline purgeTombstone() {
	CHOOSE_NODE(node, CAN_PURGE);
	if
	:: IS_PURGEABLE(node, ROW(node, OBJECT)) -> row = OBJECT
	:: IS_PURGEABLE(node, ROW(node, NULL_VERSION)) -> row = NULL_VERSION
	:: IS_PURGEABLE(node, VERSION_AT(node)) -> row = VERSION
	fi;
	d_step {
		printf("node %d purges its ", node);
		printRow(row);
		printf("\n");
		ROW(node, row) = 0
	}
}

#define MISSED_WRITE(objectState, versionState) (IS_LIVE(versionState) && (objectState) < (versionState))
#define LAGS(at) (REBUILD_OBJECT_ROW && IS_MEMBER(at) && \
	(MISSED_WRITE(ROW(at, OBJECT), ROW(at, NULL_VERSION)) || MISSED_WRITE(ROW(at, OBJECT), VERSION_AT(at))))

/* repairObjectRow: a version has spread without its object row, and a quorum confirms that. */
inline rebuildObjectRow() {
	CHOOSE_NODE(node, LAGS);
	row = (ROW(node, NULL_VERSION) > VERSION_AT(node) && IS_LIVE(ROW(node, NULL_VERSION)) ||
	       !IS_LIVE(VERSION_AT(node)) -> NULL_VERSION : VERSION);
	if
	:: CHOOSE_QUORUM(IS_READ_QUORUM)
	:: else
	fi;
	d_step {
		readRow(quorum, OBJECT);
		object = found;
		readRow(quorum, row);
		if
		:: found == ROW(node, row) && MISSED_WRITE(object, found) ->
			printf("node %d rebuilds its object row\n", node);
			receive(node, OBJECT, found, copied)
		:: else
		fi
	}
}
