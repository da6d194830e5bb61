/* Part of versions.pml: its safety rules. */

/* The conversion of an unversioned object to the null version. */

/* rule CONVERT_OBJECT: An unversioned object that a versioned write overwrites becomes the null version.
 * function: core/store/object/model.(*Tables).retireVersion
 * mutant: versions: an overwritten object is discarded
 */
#ifndef CONVERT_OBJECT
#define CONVERT_OBJECT 1
#endif

/* rule CONVERT_IN_COPY: That holds during a copy too, because the source may have missed the object.
 * function: core/store/object/model.(*Tables).retireVersion
 * mutant: versions: a copy discards the overwritten object
 */
#ifndef CONVERT_IN_COPY
#define CONVERT_IN_COPY 1
#endif

/* rule CONVERT_TOMBSTONE: An unversioned tombstone is converted too, because another replica may have missed it.
 * function: core/store/object/model.Version.AsNullVersion
 * mutant: versions: an overwritten tombstone is discarded
 */
#ifndef CONVERT_TOMBSTONE
#define CONVERT_TOMBSTONE 1
#endif

/* rule CONVERT_LATE_OBJECT: An unversioned object is also converted if it arrives after the versioned write.
 * function: core/store/object/model.(*Tables).retireIncomingVersion
 * mutant: versions: a late object is discarded
 */
#ifndef CONVERT_LATE_OBJECT
#define CONVERT_LATE_OBJECT 1
#endif

/* rule SKIP_COLLECTED_OBJECT: A late object is not converted if it is at or below the GC watermark.
 * function: core/store/table/replica.(*Tx).MayBeDeleted
 * mutant: object: a purged object becomes the null version
 */
#ifndef SKIP_COLLECTED_OBJECT
#define SKIP_COLLECTED_OBJECT 1
#endif

/* rule SKIP_CLOSED_OBJECT: Nor is it converted if it is at or below the closed timestamp, and its origin may not
 * deliver such rows. A store that is copying has no watermark yet.
 * function: core/store/table/replica.(*Tx).MayBeDeleted
 * mutant: versions: a closed object becomes the null version
 */
#ifndef SKIP_CLOSED_OBJECT
#define SKIP_CLOSED_OBJECT 1
#endif

/* rule SYNTHESIZE_NULL_VERSION: A replica answers a read of the null version with its unversioned object.
 * function: core/store/object/model.QueryServer.FetchVersion
 * mutant: versions: an unversioned object is not the null version
 */
#ifndef SYNTHESIZE_NULL_VERSION
#define SYNTHESIZE_NULL_VERSION 1
#endif

/* rule SKIP_READ_REPAIR: A reader does not store that answer as a null version.
 * function: core/store/object.(*Store).readRowState
 * mutant: versions: read repair stores a null version
 */
#ifndef SKIP_READ_REPAIR
#define SKIP_READ_REPAIR 1
#endif

/* Copies and GC rounds. */

/* rule COPY_COMPARES_TWICE: A copy that found a difference compares again, because a conversion on either side can move
 * an object into a row that was already compared.
 * function: core/store/table/repair.(*Repairer).takeOver
 * mutant: gc: a copy compares only once
 */
#ifndef COPY_COMPARES_TWICE
#define COPY_COMPARES_TWICE 1
#endif

/* rule ROUND_COMPARES_TWICE: So does each session of a GC round.
 * function: core/store/table/repair.(*Repairer).SyncCompletely
 * mutant: gc: a round compares only once
 */
#ifndef ROUND_COMPARES_TWICE
#define ROUND_COMPARES_TWICE 1
#endif

/* rule MIRROR_DELETIONS: A copy removes the local rows at or below the source's watermark that the source lacks.
 * function: core/store/table/replica.(*Store).MirrorDeletions
 * mutant: gc: a rolled-back store joins
 */
#ifndef MIRROR_DELETIONS
#define MIRROR_DELETIONS 1
#endif

/* rule KEEP_UNCONVERTED: It keeps a null version if the source has that object in either row.
 * function: core/store/table/repair.(*syncSession).pullConvertibleRows
 * mutant: gc: a copy removes a converted row
 */
#ifndef KEEP_UNCONVERTED
#define KEEP_UNCONVERTED 1
#endif

/* rule KEEP_CHANGED_ROW: It keeps an old row that was changed after the watermark.
 * function: core/store/table/replica.(*typedTable).changedAfter
 * mutant: gc: a copy undoes a recent change
 */
#ifndef KEEP_CHANGED_ROW
#define KEEP_CHANGED_ROW 1
#endif

/* rule KEEP_WHILE_IN_SYNC: It removes nothing if this replica is in sync, because its own copiers need its tombstones.
 * function: core/store/table/repair.(*syncSession).watermarksToMirror
 * mutant: gc: a replica in sync removes rows in a copy
 */
#ifndef KEEP_WHILE_IN_SYNC
#define KEEP_WHILE_IN_SYNC 1
#endif

/* rule KEEP_AT_OWN_WATERMARK: It removes nothing if the local watermark has reached that of the source.
 * function: core/store/table/replica.(*typedTable).mirrorDeletion
 * mutant: gc: a copier forgets its own watermark
 */
#ifndef KEEP_AT_OWN_WATERMARK
#define KEEP_AT_OWN_WATERMARK 1
#endif

/* rule PULL_AFTER_REMOVAL: After removing a row, it pulls the source's older state, which that row had masked.
 * function: core/store/table/repair.(*syncSession).mirrorDeletions
 * mutant: gc: what a deleted row hid stays away
 */
#ifndef PULL_AFTER_REMOVAL
#define PULL_AFTER_REMOVAL 1
#endif

/* rule ADOPT_CLOSED: A copy begins by adopting the source's closed timestamp.
 * function: core/store/table/repair.(*Repairer).adoptGCStates
 * mutant: gc: a lost store forgets closed timestamps
 */
#ifndef ADOPT_CLOSED
#define ADOPT_CLOSED 1
#endif

/* rule ADOPT_WATERMARK: A copy ends by adopting the source's watermark.
 * function: core/store/table/repair.(*Repairer).adoptGCStates
 * mutant: gc: a lost store forgets closed timestamps
 */
#ifndef ADOPT_WATERMARK
#define ADOPT_WATERMARK 1
#endif

/* rule REPEAT_COPY: A copy is repeated if the source's watermark has risen meanwhile.
 * function: core/store/table/repair.(*Repairer).takeOver
 * mutant: gc: a copy outlives a purge
 */
#ifndef REPEAT_COPY
#define REPEAT_COPY 1
#endif

/* rule REFUSE_OUTDATED_ROW: In a merge, a source with a lower watermark cannot supply a missing row at or below
 * the local one.
 * function: core/store/table/repair.(*syncSession).originOf
 * mutant: merge: an older store brings back purged rows
 */
#ifndef REFUSE_OUTDATED_ROW
#define REFUSE_OUTDATED_ROW 1
#endif

/* The object row and the version rows. */

/* rule ENSURE_VERSION_ROW: A replica that receives an object row stores its version row too.
 * function: core/store/object/model.(*Tables).ensureVersionRow
 * mutant: revert: an object row arrives alone
 */
#ifndef ENSURE_VERSION_ROW
#define ENSURE_VERSION_ROW 1
#endif

/* rule REBUILD_OBJECT_ROW: A job rebuilds an object row that has missed the write of the newest version.
 * function: core/store/object.(*versionRepairJob).restoreMissingObjectRow
 * mutant: versions: a null version gets no object row
 */
#ifndef REBUILD_OBJECT_ROW
#define REBUILD_OBJECT_ROW 1
#endif

/* rule OBJECT_ROW_BEFORE_EDIT: Before a version is deleted, its object row is brought to a write quorum.
 * function: core/store/object.versionEditor.prepareObjectRowForEdit
 * mutant: versions: a null version is edited without its object row
 */
#ifndef OBJECT_ROW_BEFORE_EDIT
#define OBJECT_ROW_BEFORE_EDIT 1
#endif

/* rule SUCCESSOR_FROM_QUORUM: A quorum names the version that becomes current after a deletion.
 * function: core/store/object.(*Store).newestVersion
 * mutant: versions: one replica names the successor
 */
#ifndef SUCCESSOR_FROM_QUORUM
#define SUCCESSOR_FROM_QUORUM 1
#endif

/* rule KEEP_PENDING_REMOVAL: A deletion that is still pending is not a tombstone, and is not purged.
 * function: core/store/object/model.ObjectRow.isTombstone
 * mutant: versions: a pending deletion is purged
 */
#ifndef KEEP_PENDING_REMOVAL
#define KEEP_PENDING_REMOVAL 1
#endif
