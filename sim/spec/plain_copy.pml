/* The copy by which a new replica, or a replacement store, gets in sync. Part of plain.pml. */

/* ---- Sources ---- */

/* rule SOURCE_HAS_WRITE_FENCE: A source knows the copier's newest version, so it accepts no later write that bypasses
 * the new set.
 * function: core/cluster/migration.AdmitSyncSource
 * mutant: migration: fence after the copy
 */
#ifndef SOURCE_HAS_WRITE_FENCE
#define SOURCE_HAS_WRITE_FENCE 1
#endif

/* rule SOURCE_HAS_NO_READ_FENCE: A replica that has read-fenced a version is no source as a member of that version's
 * set.
 * function: core/cluster/migration.AdmitSyncSource
 * mutant: migration: copied from a read-fenced set
 */
#ifndef SOURCE_HAS_NO_READ_FENCE
#define SOURCE_HAS_NO_READ_FENCE 1
#endif

/* rule SOURCE_IN_SYNC: A source is in sync with the version in whose set it is asked.
 * function: core/cluster/migration.AdmitSyncSource
 * mutant: migration: a syncing store votes
 */
#ifndef SOURCE_IN_SYNC
#define SOURCE_IN_SYNC 1
#endif

#define IS_SOURCE(n, copierNewest, version) ((newest[n] >= copierNewest || !SOURCE_HAS_WRITE_FENCE) && \
    (readFence[n] <= version || !SOURCE_HAS_NO_READ_FENCE) && (HOLDS_DATA(n, version) || !SOURCE_IN_SYNC))

/* ---- Reporting that the store is in sync ---- */

/* rule COPY_QUORUM: A node is in sync only when it has the rows of a read quorum of one set.
 * function: core/cluster/migration.SyncTarget.HasEnoughSources
 * mutant: migration: in sync without a copy
 */
#ifndef COPY_QUORUM
#define COPY_QUORUM 1
#endif

/* rule NOT_ITS_OWN_SOURCE: A replacement store does not count itself as a source.
 * function: core/cluster/migration.PendingWork.SyncTargetFor
 * mutant: migration: a replacement is its own source
 */
#ifndef NOT_ITS_OWN_SOURCE
#define NOT_ITS_OWN_SOURCE 1
#endif

/* rule LOSS_BOUND: Even after its first report, it counts itself in a set with which it is not in sync only if that
 * version is newer than all that it knew at the time of the report.
 * function: core/cluster/migration.PendingWork.mayHaveLostWrites
 * mutant: migration: a rebuilt store is its own source in any layout
 */
#ifndef LOSS_BOUND
#define LOSS_BOUND 1
#endif

/* rule OLD_VERSION_FROM_OLD_SET: A replacement store that has no read fence syncs with the old version only from the
 * old set.
 * function: core/cluster/migration.PendingWork.SyncTargetFor
 * mutant: migration: a replacement serves a set that it has not asked
 */
#ifndef OLD_VERSION_FROM_OLD_SET
#define OLD_VERSION_FROM_OLD_SET 1
#endif

/* rule LEARN_CHOSEN_LAYOUT: Before it reports, a replacement store learns from the voters of any layout that was
 * chosen before the loss.
 * function: core/cluster/membership.(*Cluster).LearnChosenLayout
 * mutant: migration: a replacement forgets the write fence
 */
#ifndef LEARN_CHOSEN_LAYOUT
#define LEARN_CHOSEN_LAYOUT 1
#endif

#define COPIED(n, version) ((copied[n] >> 4 * ((version) % 2)) & 15)
#define LACKS(n, version) (IN(n, REPLICAS(version)) && inSync[n] < BIT(version))

#define MAY_HAVE_LOST_WRITES(n, version) (IN(n, replaced) && \
    (lostUpTo[n] == 0 -> NOT_ITS_OWN_SOURCE : version <= lostUpTo[n] && LOSS_BOUND))
#define COUNTS_ITSELF(target) (IN(copier, REPLICAS(copyVersion)) && \
    (copyVersion >= target -> !MAY_HAVE_LOST_WRITES(copier, copyVersion) : inSync[copier] >= BIT(copyVersion)))
#define HAS_ENOUGH_SOURCES(target) (LACKS(copier, target) && \
    (HAS_TWO(COPIED(copier, copyVersion) | COUNTS_ITSELF(target) << copier) || !COPY_QUORUM))
#define NEEDS_OLD_SET(n) (IS_REPLACEMENT(n) && readFence[n] < newest[n] && OLD_VERSION_FROM_OLD_SET)

inline markSynced(version) {
    printf("node %d is in sync with layout %d\n", copier, version);
    inSync[copier] = inSync[copier] | BIT(version);
    everSynced[version] = everSynced[version] | BIT(copier);

    /* Any node may now raise its read fence, and so move the reads of those who hear of it. */
    latestView = latestView + (latestView == FIRST_VIEW(version) && IS_READABLE(version))
}

/* The steps that accompany the first report of a replacement store. */
inline finishReplacement(n) {
    if
    :: newest[n] < chosenAtLoss && LEARN_CHOSEN_LAYOUT ->
        view[n] = FIRST_VIEW(chosenAtLoss);
        updateGuard(n)
    :: else
    fi;
    lostUpTo[n] = newest[n];
    heardOfFence = heardOfFence & ~BIT(n);
    chosenAtLoss = 0
}

/* Finished copies are of no further use, and forgetting them early saves states. */
#define FORGETS_AT_ONCE (FORGET_COPIES || newest[copier] == LAYOUTS)

hidden byte reporter;

/* Other partitions may still read the old version, so a node syncs with that first whichever set it copies. */
inline reportIfInSync() {
    if
    :: HAS_ENOUGH_SOURCES(OLDEST(view[copier])) && (copyVersion == OLDEST(view[copier]) || !NEEDS_OLD_SET(copier)) ->
        markSynced(OLDEST(view[copier]))
    :: else
    fi;
    if
    :: HAS_ENOUGH_SOURCES(newest[copier]) -> markSynced(newest[copier])
    :: else
    fi;
    if
    :: !LACKS(copier, newest[copier]) && !LACKS(copier, OLDEST(view[copier])) && FORGETS_AT_ONCE -> copied[copier] = 0
    :: else
    fi;
    updateServing(copier);
    if
    :: !IS_REPLACEMENT(copier) && IN(copier, replaced) && lostUpTo[copier] == 0 ->
        reporter = copier;   /* a new layout ends the copy, which resets copier */
        finishReplacement(reporter)
    :: else
    fi
}

/* rule SKIP_AFTER_NEW_REPLICAS: A full replica that stays in the set skips its copy only when every other replica has
 * either stayed in sync too, or has finished copying.
 * function: core/cluster/migration.(*RoutingState).CanSkipCopy
 * mutant: space: a full replica skips its copy before the new ones have theirs
 */
#ifndef SKIP_AFTER_NEW_REPLICAS
#define SKIP_AFTER_NEW_REPLICAS 1
#endif

#define CAN_SKIP_COPY(n) (copyStep == idle && newest[n] > 1 && LACKS(n, newest[n]) && \
    IN(n, REPLICAS(newest[n] - 1)) && IN(newest[n] - 1, inSync[n]) && \
    ((REPLICAS(newest[n]) & ~everSynced[newest[n]] & ~everSynced[newest[n] - 1]) == 0 || !SKIP_AFTER_NEW_REPLICAS))

inline skipCopy(n) {
    printf("node %d skips its copy\n", n);
    copier = n;
    markSynced(newest[n]);
    copied[n] = 0;
    updateServing(n);
    endCopy()
}

/* ---- Copying one source; see rule 7 of the GC design ---- */

/* rule WAIT_FOR_WRITES: A replacement store starts copying only when every write that counted the lost store has
 * ended.
 * function: core/service/rebalance.(*Migrator).syncWithLayout
 * mutant: migration: a replacement copies at once
 */
#ifndef WAIT_FOR_WRITES
#define WAIT_FOR_WRITES 1
#endif

/* rule CLOSE_TIMES_OUT: A close step has the timeout of a write, so one that counted the lost store has ended by then
 * too.
 * function: core/store/table/gc.(*Collector).callAllReplicas
 * mutant: migration: a replacement copies at once
 */
#ifndef CLOSE_TIMES_OUT
#define CLOSE_TIMES_OUT 1
#endif

/* rule ANNOUNCE_STORE: A replacement store makes sure that a source's document lists it, before it copies that source.
 * function: core/cluster/membership.(*Cluster).AnnounceStore
 * mutant: migration: a replacement copies unannounced
 */
#ifndef ANNOUNCE_STORE
#define ANNOUNCE_STORE 1
#endif

/* rule ADOPT_CLOSED: The copier adopts the source's C, before the first row and again after the last.
 * function: core/store/table/replica.(*Store).AdoptGCStates
 * mutant: gc: a lost store forgets closed timestamps
 */
#ifndef ADOPT_CLOSED
#define ADOPT_CLOSED 1
#endif

/* rule PULL_AGAIN_AFTER_COPY_BEGINS: If the source's M is higher, the copier also discards the replies to its earlier
 * pulls, since it is about to remove tombstones.
 * function: core/store/table/replica.(*Store).AdoptGCStates
 * mutant: gc: a pull outlives the start of a copy
 */
#ifndef PULL_AGAIN_AFTER_COPY_BEGINS
#define PULL_AGAIN_AFTER_COPY_BEGINS 1
#endif

/* rule MIRROR_DELETIONS: The copier removes its own row if that is at or below the source's M, and the source does not
 * have it.
 * function: core/store/table/replica.(*Store).MirrorDeletions
 * mutant: gc: a rolled-back store joins
 */
#ifndef MIRROR_DELETIONS
#define MIRROR_DELETIONS 1
#endif

/* rule KEEP_BELOW_OWN_WATERMARK: It removes no row if its own M is as high.
 * function: core/store/table/replica.(*typedTable).mirrorDeletion
 * mutant: gc: a copier forgets its own watermark
 */
#ifndef KEEP_BELOW_OWN_WATERMARK
#define KEEP_BELOW_OWN_WATERMARK 1
#endif

/* rule KEEP_WHILE_IN_SYNC: Nor does it remove any while it serves the key, since another copier may need its
 * tombstone.
 * function: core/store/table/repair.(*syncSession).watermarksToMirror
 * mutant: gc: a replica in sync removes rows in a copy
 */
#ifndef KEEP_WHILE_IN_SYNC
#define KEEP_WHILE_IN_SYNC 1
#endif

/* rule COPY_AGAIN_AFTER_RAISE: A copy does not count if the source's M rose while it ran.
 * function: core/store/table/repair.(*Repairer).takeOver
 * mutant: gc: a copy outlives a purge
 */
#ifndef COPY_AGAIN_AFTER_RAISE
#define COPY_AGAIN_AFTER_RAISE 1
#endif

/* rule ADOPT_WATERMARK: After the last row, the copier adopts the source's M and P.
 * function: core/store/table/replica.(*Store).AdoptGCStates
 * mutant: gc: a lost store forgets closed timestamps
 */
#ifndef ADOPT_WATERMARK
#define ADOPT_WATERMARK 1
#endif

inline adoptClosed() {
    discardReplyIf(copier, IN(copier, hasRoundID) && closed[copySource] > 0 && PULL_AGAIN_AFTER_CLOSE);
    if
    :: ADOPT_CLOSED -> setClosed(copier, closed[copySource])
    :: else
    fi;
    hasRoundID = hasRoundID & ~((closed[copySource] > 0) << copier)
}

#define HAS_SEEN_DELETIONS (watermark[copier] >= copyWatermark && KEEP_BELOW_OWN_WATERMARK || \
    IN(copier, serving) && KEEP_WHILE_IN_SYNC)

inline copyRow() {
    if
    :: row[copier] <= copyWatermark && !HAS_SEEN_DELETIONS && MIRROR_DELETIONS -> row[copier] = row[copySource]
    :: else -> row[copier] = MAX(row[copier], row[copySource])
    fi;
    printf("node %d has row %d after the transfer\n", copier, row[copier]);
    copyStep = checkingWatermark
}

inline finishCopy() {
    if
    :: watermark[copySource] == copyWatermark || !COPY_AGAIN_AFTER_RAISE ->
        printf("node %d has copied node %d\n", copier, copySource);
        adoptClosed();
        if
        :: ADOPT_WATERMARK ->
            setWatermark(copier, watermark[copySource]);
            purgeMark[copier] = MAX(purgeMark[copier], purgeMark[copySource])
        :: else
        fi;
        copied[copier] = copied[copier] | BIT(copySource + 4 * (copyVersion % 2));
        reportIfInSync()
    :: else
    fi;
    endCopy()
}

#define CAN_CONTINUE_COPY (copyStep != idle && IS_SOURCE(copySource, newest[copier], copyVersion))

inline continueCopy() {
    if
    :: copyStep == fetchingRows -> copyRow()
    :: else -> finishCopy()
    fi
}

#define MUST_WAIT(n) (IS_REPLACEMENT(n) && \
    (writeCountsLostStore && WAIT_FOR_WRITES || closeCountsLostStore && CLOSE_TIMES_OUT))
#define CAN_COPY(n, source, version) (copyStep == idle && (LACKS(n, newest[n]) || LACKS(n, OLDEST(view[n]))) && \
    IN(source, REPLICAS(version) & ~COPIED(n, version)) && IS_SOURCE(source, newest[n], version) && !MUST_WAIT(n))

/* A node copies the set that serves its reads. */
#define CAN_COPY_OLDEST_SET(n, source) (CAN_COPY(n, source, OLDEST(view[n])) && \
    (view[n] % 3 != 2 || NEEDS_OLD_SET(n) && LACKS(n, OLDEST(view[n])) && !IN(n, heardOfFence)))
#define CAN_COPY_NEW_SET(n, source) (view[n] % 3 != 0 && latestView > FIRST_VIEW(newest[n]) && \
    CAN_COPY(n, source, newest[n]))

/* An announcement also brings the source's document. The replacement may not be able to derive the retirement from it,
 * but it does see that reads have moved, and so has no more reason to copy the old set. */
inline beginCopy(n, source, version) {
    printf("node %d begins to copy node %d as a replica of layout %d\n", n, source, version);
    copyStep = fetchingRows; copier = n; copySource = source; copyVersion = version; copyWatermark = watermark[source];
    knowsReplacement = knowsReplacement | (IN(n, lostFences) && ANNOUNCE_STORE) << source;
    heardOfFence = heardOfFence | (IS_REPLACEMENT(n) && readFence[source] > OLDEST(view[n]) && ANNOUNCE_STORE) << n;
    discardReplyIf(n, copyWatermark > watermark[n] && PULL_AGAIN_AFTER_COPY_BEGINS);
    adoptClosed();
#if !SLOW_COPIES
    copyRow();
    finishCopy()
#endif
}

/* ---- The second partition ---- */

/* It may migrate in a later step than the key's partition, so the key's fences do not keep its sources from serving. */
#define CAN_COPY_OTHER_PARTITION(n) (IS_REPLACEMENT(n) && !IN(n, REPLICAS(OLDEST(view[n]))) && !MUST_WAIT(n))

inline copyOtherPartition(n) {
    printf("node %d copies the other partition, and is in sync with layout %d\n", n, OLDEST(view[n]));
    inSync[n] = BIT(OLDEST(view[n]));
    finishReplacement(n)
}
