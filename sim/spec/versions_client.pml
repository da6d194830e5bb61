/* Part of versions.pml: the requests of the client, one after another. */

byte requests, unknownOutcomes, versionDeletions;
bool versioningBegan, versionWritten;
byte pendingRemoval; /* the state of the version row whose deletion is in progress, or 0 */

#define MAY_SEND (requests < REQUESTS && pendingRemoval == 0)

inline newChange(kind, root, write) {
	clock++;
	kindOf[clock] = kind;
	writeOf[clock] = write;
	stateOf[clock] = STATE(root, clock)
}

inline storeAtQuorum(which, state, origin) {
	for (each : 0 .. NODES - 1) {
		if
		:: HAS(quorum, each) -> receive(each, which, state, origin)
		:: else
		fi
	}
}

/* A plain write is acknowledged by a write quorum. If its outcome is unknown, all of its rows are late. */
inline sendWrite() {
	MAY_SEND;
	if
	:: !versioningBegan -> stamp = put_unversioned
	:: !versioningBegan && requests > 0 -> stamp = delete_unversioned
	:: !versionWritten -> stamp = put_versioned
	:: SUSPENSION -> stamp = put_suspended
	:: else
	fi;
	if
	:: CHOOSE_QUORUM(IS_WRITE_QUORUM)
	:: quorum = 0
	fi;
	d_step {
		if
		:: stamp == 0 || quorum == 0 && unknownOutcomes == UNKNOWN_OUTCOMES
		:: else ->
			requests++;
			newChange(stamp, clock, clock);
			printf("the client sends ");
			printState(stateOf[clock]);
			versioningBegan = CHANGES_VERSION_ROW(stamp);
			versionWritten = versionWritten || stamp == put_versioned;
			if
			:: stamp == delete_unversioned ->
				newestDeletion[OBJECT] = stateOf[clock];
				newestDeletion[NULL_VERSION] = stateOf[clock]
			:: else
			fi;

			row = VERSION_ROW_OF(stateOf[clock]);
			if
			:: versioningBegan && row < ROWS -> storeAtQuorum(row, stateOf[clock], late_write)
			:: else
			fi;
			storeAtQuorum(OBJECT, stateOf[clock], late_write);
			if
			:: quorum == 0 ->
				printf("  its outcome is unknown\n");
				unknownOutcomes++
			:: else ->
				acknowledged[OBJECT] = stateOf[clock];
				acknowledged[row] = stateOf[clock]
			fi
		fi
	}
}

/* decideVersionEdit. The monotonic read of the object row brings that row to a write quorum. */
inline decideRemoval() {
	MAY_SEND && clock > 0 && versionDeletions < VERSION_DELETIONS;
	if
	:: row = NULL_VERSION
	:: row = VERSION
	fi;
	if
	:: CHOOSE_QUORUM(IS_WRITE_QUORUM)
	:: else
	fi;
	d_step {
		readRow(quorum, OBJECT);
		object = found;
		readRow(quorum, row);
		if
		:: IS_LIVE(found) ->
			printf("the client deletes the version with timestamp %d\n", AGE(found));
			requests++;
			versionDeletions++;
			versioningBegan = true;
			if
			:: OBJECT_ROW_BEFORE_EDIT && MISSED_WRITE(object, found) -> object = found
			:: else
			fi;
			storeAtQuorum(OBJECT, object, pulled);

			newChange(pending_removal, ROOT(found), ROOT(found));
			pendingRemoval = stateOf[clock];
			newestDeletion[row] = MAX(newestDeletion[row], pendingRemoval);
			storeAtQuorum(row, pendingRemoval, late_write)
		:: else
		fi
	}
}

/* Sets "successor" to the timestamp of the newest remaining version, or to 0; see newestVersion. */
inline findSuccessor() {
	each = (row == VERSION -> NULL_VERSION : VERSION);
	set = (SUCCESSOR_FROM_QUORUM -> quorum : ONLY(node));
	readRow(set, each);
	successor = (IS_LIVE(found) -> AGE(found) : 0);
	if
	:: successor == 0 && newestDeletion[each] < acknowledged[each] ->
		printf("violation: the key is deleted although a version remains\n");
		assert(false)
	:: else
	fi
}

#define CAN_FINISH(set) (pendingRemoval != 0 && IS_WRITE_QUORUM(set))

/* applyEditToObjectRow and clearPending. The coordinator may have failed, so only the pending row calls for this. */
inline finishRemoval() {
	CHOOSE_QUORUM(CAN_FINISH);
#if !SUCCESSOR_FROM_QUORUM
	CHOOSE_NODE(node, IS_MEMBER);
#endif
	d_step {
		row = VERSION_ROW_OF(pendingRemoval);
		readRow(quorum, OBJECT);
		object = found;
		readRow(quorum, row);
		if
		:: found < pendingRemoval ->
			printf("the deletion is forgotten\n");
			pendingRemoval = 0
		:: else ->
			printf("the deletion is finished\n");
			if
			:: IS_LIVE(object) && WRITE(object) == WRITE(pendingRemoval) ->
				findSuccessor();
				if
				:: successor == 0 -> newChange(last_removal, ROOT(object), clock)
				:: else -> newChange(restoration, ROOT(object), successor)
				fi;
				object = stateOf[clock];
				acknowledged[OBJECT] = object;
				newestDeletion[OBJECT] = (successor == 0 -> object : newestDeletion[OBJECT])
			:: else
			fi;
			storeAtQuorum(OBJECT, object, pulled);

			acknowledged[row] = MAX(acknowledged[row], pendingRemoval);
			removedWrites = removedWrites | 1 << WRITE(pendingRemoval);
			newChange(removal, ROOT(pendingRemoval), ROOT(pendingRemoval));
			pendingRemoval = 0
		fi
	}
}
