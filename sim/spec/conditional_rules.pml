/* The safety rules of conditional writes. Search the other files for a name to see where the rule applies. */

/* One successor. */

/* rule PROMISE: A replica accepts no ballot below its promise.
 * function: core/store/table/replica.(*paxosStep).admitsBallot
 * mutant: conditional: promises are not kept
 */
#ifndef PROMISE
#define PROMISE 1
#endif

/* rule PREPARE_ABOVE_PROMISE: A replica promises only a ballot above its promise.
 * function: core/store/table/replica.(*paxosStep).admitsBallot
 * mutant: conditional: promises are not kept
 */
#ifndef PREPARE_ABOVE_PROMISE
#define PREPARE_ABOVE_PROMISE 1
#endif

/* rule ACCEPT_PROMISES: Accepting a ballot also promises it, because the replica may have seen no Prepare.
 * function: core/store/table/replica.(*paxosStep).run
 * mutant: blind 4: an accept makes no promise
 */
#ifndef ACCEPT_PROMISES
#define ACCEPT_PROMISES 1
#endif

/* rule PROMISE_SURVIVES_MERGE: A merge deletes the acceptor only if the row has closed the promised ballot.
 * function: core/store/table/replica.(*typedTable[T]).pruneAcceptor
 * mutant: blind 3: a merge drops a promise without a proposal
 */
#ifndef PROMISE_SURVIVES_MERGE
#define PROMISE_SURVIVES_MERGE 1
#endif

/* rule FAST_NEEDS_ALL: A fast proposal is decided only if all replicas accept it.
 * function: core/store/table/internal/conditional.(*proposer).sendFastProposal
 * mutant: conditional: a quorum decides a fast proposal
 */
#ifndef FAST_NEEDS_ALL
#define FAST_NEEDS_ALL 1
#endif

/* rule FAST_ON_OWN_STATE: A replica accepts a fast proposal only as the successor of its own state.
 * function: core/store/table/replica.(*paxosStep).admitsBallot
 * mutant: conditional: a fast proposal follows any state
 */
#ifndef FAST_ON_OWN_STATE
#define FAST_ON_OWN_STATE 1
#endif

/* rule FAST_NEEDS_NO_ACCEPTOR: A replica accepts no fast proposal while another write is pending.
 * function: core/store/table/replica.(*paxosStep).admitsBallot
 * mutant: conditional: a fast proposal replaces a pending one
 */
#ifndef FAST_NEEDS_NO_ACCEPTOR
#define FAST_NEEDS_NO_ACCEPTOR 1
#endif

/* rule FAST_NEEDS_SYNC: A replica that is not in sync accepts no fast proposal.
 * function: core/store/table/replica.(*paxosStep).admitsBallot
 * mutant: migration: a syncing store votes
 */
#ifndef FAST_NEEDS_SYNC
#define FAST_NEEDS_SYNC 1
#endif

/* rule RECOVER_PROPOSAL: Prepare completes a proposal that may have been decided.
 * function: core/store/table/internal/conditional.(*client).recoverProposal
 * mutant: conditional: what is open is not finished
 */
#ifndef RECOVER_PROPOSAL
#define RECOVER_PROPOSAL 1
#endif

/* rule RECOVER_HIGHEST: Of several such proposals, it completes the one with the highest ballot.
 * function: core/store/table/internal/conditional.(*client).recoverProposal
 * mutant: blind: recovery takes the first proposal
 */
#ifndef RECOVER_HIGHEST
#define RECOVER_HIGHEST 1
#endif

/* rule RULE_OUT_FAST: Prepare does not complete a fast proposal that a replica lacks.
 * function: core/store/table/internal/conditional.rulesOutFastProposal
 * mutant: conditional: a fast proposal is never ruled out
 */
#ifndef RULE_OUT_FAST
#define RULE_OUT_FAST 1
#endif

/* rule ONE_VALUE_PER_BALLOT: A ballot that has completed a proposal carries no second one.
 * function: core/store/table/internal/conditional.(*proposer).trySlowPath
 * mutant: conditional: two values under one ballot
 */
#ifndef ONE_VALUE_PER_BALLOT
#define ONE_VALUE_PER_BALLOT 1
#endif

/* rule CLOSED_NOT_ACCEPTED: The row's closed ballot takes the place of the promise of its deleted acceptor.
 * function: core/store/table/replica.(*paxosStep).run
 * mutant: conditional: a closed ballot is accepted
 */
#ifndef CLOSED_NOT_ACCEPTED
#define CLOSED_NOT_ACCEPTED 1
#endif

/* rule CLOSED_NOT_RECOVERED: A proposal whose ballot the row has closed is no longer pending.
 * function: core/store/table/replica.PaxosState.HasResolved
 * mutant: conditional: a closed ballot is recovered
 */
#ifndef CLOSED_NOT_RECOVERED
#define CLOSED_NOT_RECOVERED 1
#endif

/* rule BALLOT_NEEDS_STATE: A replica that lacks the decided state, and is not sent its rows, does not close the ballot.
 * function: core/store/table/replica.(*paxosStep).applyDecision
 * mutant: blind 3: a replica that is behind records the ballot
 */
#ifndef BALLOT_NEEDS_STATE
#define BALLOT_NEEDS_STATE 1
#endif

/* Current basis. */

/* rule CONFIRM_REFUSAL: A condition that is false on the nearest replica is evaluated again on a quorum.
 * function: core/store/table/internal/conditional.(*proposer).readAndCheck
 * mutant: conditional: the nearest replica refuses
 */
#ifndef CONFIRM_REFUSAL
#define CONFIRM_REFUSAL 1
#endif

/* rule REPLICATE_STATE: After Prepare, the coordinator ensures that a write quorum holds the state.
 * function: core/store/table/internal/conditional.(*client).replicateState
 * mutant: conditional: the state stays on one replica
 */
#ifndef REPLICATE_STATE
#define REPLICATE_STATE 1
#endif

/* rule REPLICATE_BELOW_BALLOT: It does so under a lower ballot, which leaves its own open for the proposal.
 * function: core/store/table/internal/conditional.(*client).replicateState
 * mutant: blind: spreading the state closes the ballot
 */
#ifndef REPLICATE_BELOW_BALLOT
#define REPLICATE_BELOW_BALLOT 1
#endif

/* True outcome. */

/* rule FIND_OWN_PROPOSAL: A write that was overtaken looks for its own proposal before it evaluates the condition
 * again.
 * function: core/store/table/internal/conditional.(*proposer).checkProposalOutcome
 * mutant: conditional: its own proposal is forgotten
 */
#ifndef FIND_OWN_PROPOSAL
#define FIND_OWN_PROPOSAL 1
#endif

/* rule LIST_ANCESTORS: A head lists the writes before it.
 * function: core/store/table/replica.Head.Next
 * mutant: conditional: a state forgets its ancestors
 */
#ifndef LIST_ANCESTORS
#define LIST_ANCESTORS 1
#endif

/* rule OVERWRITTEN_IS_UNKNOWN: If a plain write has erased the evidence, the outcome is unknown.
 * function: core/store/table/internal/conditional.(*proposer).checkProposalOutcome
 * mutant: blind: an overwritten accept counts as undecided
 */
#ifndef OVERWRITTEN_IS_UNKNOWN
#define OVERWRITTEN_IS_UNKNOWN 1
#endif

/* rule REJECTED_IS_UNKNOWN: That holds even for a fast proposal that a replica has rejected.
 * function: core/store/table/internal/conditional.(*proposer).checkProposalOutcome
 * mutant: conditional: a rejected fast proposal is never recovered
 */
#ifndef REJECTED_IS_UNKNOWN
#define REJECTED_IS_UNKNOWN 1
#endif

/* rule SILENCE_IS_NO_REJECTION: A replica that does not answer a fast proposal may have accepted it.
 * function: core/store/table/internal/conditional.(*proposer).sendFastProposal
 * mutant: conditional: silence counts as a rejection
 */
#ifndef SILENCE_IS_NO_REJECTION
#define SILENCE_IS_NO_REJECTION 1
#endif

/* rule TIMEOUT_IS_UNKNOWN: A write that runs out of time with an outstanding proposal has an unknown outcome.
 * function: core/store/table/internal/conditional.(*proposer).timeoutError
 * mutant: revert: a refusal hides an unknown outcome
 */
#ifndef TIMEOUT_IS_UNKNOWN
#define TIMEOUT_IS_UNKNOWN 1
#endif

/* rule NEW_CHAIN_LISTS_OLD: A chain that starts at the purge mark still lists the writes since the mark.
 * function: core/store/table/replica.PaxosState.NextHead
 * mutant: conditional: a new chain forgets the old one
 */
#ifndef NEW_CHAIN_LISTS_OLD
#define NEW_CHAIN_LISTS_OLD 1
#endif

/* rule NEW_CHAIN_NAMES_DELETION: It succeeds a deletion since the mark only if it was built on that deletion.
 * function: core/store/table/replica.PaxosState.IsDirectSuccessor
 * mutant: conditional: a new chain follows any deletion
 */
#ifndef NEW_CHAIN_NAMES_DELETION
#define NEW_CHAIN_NAMES_DELETION 1
#endif

/* rule WITHDRAW_BEFORE_REFUSAL: A write that is refused after it has made a proposal first closes its ballot on a write
 * quorum.
 * function: core/store/table/internal/conditional.(*proposer).withdrawProposal
 * mutant: conditional: a refusal precedes the withdrawal
 */
#ifndef WITHDRAW_BEFORE_REFUSAL
#define WITHDRAW_BEFORE_REFUSAL 1
#endif

/* rule WITHDRAWAL_CHECKS_PROMISES: None of these replicas may have promised a higher ballot.
 * function: core/store/table/internal/conditional.(*proposer).withdrawProposal
 * mutant: conditional: a withdrawal ignores higher promises
 */
#ifndef WITHDRAWAL_CHECKS_PROMISES
#define WITHDRAWAL_CHECKS_PROMISES 1
#endif

/* rule ABANDON_NEEDS_PROOF: A fast proposal is abandoned only if no read quorum can have accepted it.
 * function: core/store/table/internal/conditional.fastVotes.mayBeDecided
 * mutant: conditional: a fast proposal is abandoned early
 */
#ifndef ABANDON_NEEDS_PROOF
#define ABANDON_NEEDS_PROOF 1
#endif

/* Visibility. */

/* rule READ_PROPOSALS: A read examines the pending proposals in its replies.
 * function: core/store/table/internal/conditional.(*client).completeRead
 * mutant: conditional: reads ignore open proposals
 */
#ifndef READ_PROPOSALS
#define READ_PROPOSALS 1
#endif

/* rule READ_RECOVERS_IN_DOUBT: It runs a recovery if a proposal may have been decided.
 * function: core/store/table/internal/conditional.(*client).findDecidedProposal
 * mutant: conditional: reads ignore open proposals
 */
#ifndef READ_RECOVERS_IN_DOUBT
#define READ_RECOVERS_IN_DOUBT 1
#endif

/* rule READ_NEEDS_BASE: It also does if a proposal does not follow the replies' state, since they may lack its base.
 * function: core/store/table/internal/conditional.(*client).findDecidedProposal
 * mutant: conditional: reads ignore open proposals
 */
#ifndef READ_NEEDS_BASE
#define READ_NEEDS_BASE 1
#endif

/* rule READ_SAME_BALLOT: Only acceptances of the same ballot and kind prove a decision.
 * function: core/store/table/internal/conditional.weighProposal
 * mutant: blind 3: a read adds up acceptances of different ballots
 */
#ifndef READ_SAME_BALLOT
#define READ_SAME_BALLOT 1
#endif

/* rule READ_FAST_NEEDS_ALL: Only all replicas prove that a fast proposal was decided.
 * function: core/store/table/internal/conditional.weighProposal
 * mutant: conditional: a quorum decides a fast proposal
 */
#ifndef READ_FAST_NEEDS_ALL
#define READ_FAST_NEEDS_ALL 1
#endif

/* Durability: lost stores. */

/* rule RESOLVE_BEFORE_COPY: A source resolves its pending write before it is copied.
 * function: core/store/table.(*Tables).TakeOver
 * mutant: conditional: a new store knows no open row
 */
#ifndef RESOLVE_BEFORE_COPY
#define RESOLVE_BEFORE_COPY 1
#endif

/* rule RESOLVE_PROMISES: That includes a promise without a proposal, which the lost store may have made too.
 * function: core/store/table.(*Tables).handleResolvePending
 * mutant: blind 4: a copy ignores a promise without a proposal
 */
#ifndef RESOLVE_PROMISES
#define RESOLVE_PROMISES 1
#endif

/* rule SYNCED_VOTES_ONLY: A store that is not in sync serves no reads, and its consent counts only as stored.
 * function: core/cluster/migration.Guard.isInSync
 * mutant: migration: a syncing store votes
 */
#ifndef SYNCED_VOTES_ONLY
#define SYNCED_VOTES_ONLY 1
#endif

/* rule ONLY_SYNCED_RULES_OUT: Only a replica that is in sync can rule out a fast proposal.
 * function: core/store/table/internal/conditional.rulesOutFastProposal
 * mutant: conditional: a new replica rules out a fast proposal
 */
#ifndef ONLY_SYNCED_RULES_OUT
#define ONLY_SYNCED_RULES_OUT 1
#endif

/* rule REPLACEMENT_WAITS: A replacement copies only after the requests that counted the lost store have ended.
 * function: core/service/rebalance.(*Migrator).syncWithLayout
 * mutant: migration: a replacement copies at once
 */
#ifndef REPLACEMENT_WAITS
#define REPLACEMENT_WAITS 1
#endif

/* Durability: layout changes. */

/* rule QUORUM_IN_EVERY_SET: Every phase needs a write quorum in each live set.
 * function: core/store/table/internal/conditional.(*client).awaitQuorum
 * mutant: conditional: one layout decides
 */
#ifndef QUORUM_IN_EVERY_SET
#define QUORUM_IN_EVERY_SET 1
#endif

/* rule NO_FAST_IN_MIGRATION: There are no fast proposals while two sets are live.
 * function: core/store/table/internal/conditional.(*proposer).tryFastPath
 * mutant: conditional: fast proposals during a migration
 */
#ifndef NO_FAST_IN_MIGRATION
#define NO_FAST_IN_MIGRATION 1
#endif

/* rule READ_PROOF_NEEDS_ONE_SET: While two sets are live, the read set alone cannot prove a decision.
 * function: core/store/table/internal/conditional.(*client).findDecidedProposal
 * mutant: conditional: one layout proves a decision
 */
#ifndef READ_PROOF_NEEDS_ONE_SET
#define READ_PROOF_NEEDS_ONE_SET 1
#endif

/* rule READ_PROOF_NEEDS_LAYOUT: Nor can a replica that knows a newer layout than the reader help to prove one.
 * function: core/store/table/internal/conditional.weighProposal
 * mutant: conditional: an outdated layout proves a decision
 */
#ifndef READ_PROOF_NEEDS_LAYOUT
#define READ_PROOF_NEEDS_LAYOUT 1
#endif

/* rule HOLDERS_NEED_LAYOUT: Such a replica does not count as holding the state either, so a monotonic read learns of
 * the layout.
 * function: core/store/table.(*FetchResult).tallyHolders
 * mutant: monotonic: an outdated layout needs no write-back
 */
#ifndef HOLDERS_NEED_LAYOUT
#define HOLDERS_NEED_LAYOUT 1
#endif

/* rule GAINING_IS_UNSYNCED: A node that is gaining the partition is not in sync until it has copied it.
 * function: core/store/table/internal/conditional.(*client).call
 * mutant: conditional: a new replica rules out a fast proposal
 */
#ifndef GAINING_IS_UNSYNCED
#define GAINING_IS_UNSYNCED 1
#endif

/* rule ONLY_READ_SET_RULES_OUT: Only a replica of the read set can rule out a fast proposal.
 * function: core/store/table/internal/conditional.(*client).recoverProposal
 * mutant: conditional: a former replica rules out a fast proposal
 */
#ifndef ONLY_READ_SET_RULES_OUT
#define ONLY_READ_SET_RULES_OUT 1
#endif

/* rule WRITE_FENCE: A replica that knows the new layout rejects every phase that was planned without it.
 * function: core/cluster/migration.AdmitWrite
 * mutant: blind 4: only prepare checks the write fence
 */
#ifndef WRITE_FENCE
#define WRITE_FENCE 1
#endif

/* rule SOURCE_HAS_FENCE: Only such a replica is a source for a copy.
 * function: core/cluster/migration.AdmitSyncSource
 * mutant: migration: fence after the copy
 */
#ifndef SOURCE_HAS_FENCE
#define SOURCE_HAS_FENCE 1
#endif

/* rule READ_FENCE: A replica with a read fence rejects requests whose read set is the old one.
 * function: core/cluster/migration.Guard.checkAnchor
 * mutant: migration: no read fence
 */
#ifndef READ_FENCE
#define READ_FENCE 1
#endif

/* No resurrection. */

/* rule FOLLOW_PURGE_MARK: The creation of a missing or deleted row follows the purge mark.
 * function: core/store/table/replica.PaxosState.NextHead
 * mutant: conditional: creations follow nothing
 */
#ifndef FOLLOW_PURGE_MARK
#define FOLLOW_PURGE_MARK 1
#endif

/* rule CLOSED_TIMESTAMP_REJECTS: A replica rejects every ballot up to its closed timestamp.
 * function: core/store/table/replica.(*paxosStep).run
 * mutant: blind 3: a purged row accepts old ballots
 */
#ifndef CLOSED_TIMESTAMP_REJECTS
#define CLOSED_TIMESTAMP_REJECTS 1
#endif

/* rule LATE_LEARN_REJECTED: That includes a Learn message, unless its proposal is pending there.
 * function: core/store/table/replica.(*paxosStep).run
 * mutant: conditional: a late decision is merged
 */
#ifndef LATE_LEARN_REJECTED
#define LATE_LEARN_REJECTED 1
#endif

/* rule UNSYNCED_REJECTS_OLD_BALLOTS: A store that is not in sync rejects every ballot that the others may have closed.
 * function: core/store/table/replica.(*paxosStep).run
 * mutant: conditional: a replacement accepts an old ballot
 */
#ifndef UNSYNCED_REJECTS_OLD_BALLOTS
#define UNSYNCED_REJECTS_OLD_BALLOTS 1
#endif

/* rule RESTORE_DELETES_ACCEPTORS: A restored store discards its acceptors when it gets its new identity.
 * function: core/store/table/replica.DeleteAllAcceptors
 * mutant: revert: a restored store keeps its acceptors
 */
#ifndef RESTORE_DELETES_ACCEPTORS
#define RESTORE_DELETES_ACCEPTORS 1
#endif

/* rule IGNORE_PURGED_PROPOSAL: Prepare ignores a proposal up to the purge mark on a replica that is not in sync.
 * function: core/store/table/internal/conditional.(*client).recoverProposal
 * mutant: conditional: a purged proposal is recovered
 */
#ifndef IGNORE_PURGED_PROPOSAL
#define IGNORE_PURGED_PROPOSAL 1
#endif

/* rule PREPARE_JOINS_SYNCED_ROWS: Prepare ignores the row of a replica that is not in sync.
 * function: core/store/table/internal/conditional.(*client).runPrepare
 * mutant: blind: prepare joins unsynced rows
 */
#ifndef PREPARE_JOINS_SYNCED_ROWS
#define PREPARE_JOINS_SYNCED_ROWS 1
#endif

/* rule COPY_REMOVES_PURGED_ROW: A copy removes an old row that the source has purged, even if it has recorded a ballot
 * since.
 * function: core/store/table/replica.(*Store).MirrorDeletions
 * mutant: blind 4: a ballot keeps a purged row alive
 */
#ifndef COPY_REMOVES_PURGED_ROW
#define COPY_REMOVES_PURGED_ROW 1
#endif

/* Stored writes. */

/* rule STORE_DECISION: A write quorum merges the rows of a write before it is acknowledged.
 * function: core/store/table/internal/conditional.(*Decision).Store
 * mutant: conditional: a write is acknowledged before it is stored
 */
#ifndef STORE_DECISION
#define STORE_DECISION 1
#endif

/* rule STORE_VERSION_ROW: A write quorum stores the version row before the request is acknowledged.
 * function: core/store/table/internal/conditional.(*Decision).StoreVersion
 * mutant: conditional: a version is acknowledged before it is stored
 */
#ifndef STORE_VERSION_ROW
#define STORE_VERSION_ROW 1
#endif

/* rule READ_STORES_PROPOSAL: A read that finds the proposal of a decided write first stores that on a write quorum.
 * function: core/store/table/internal/conditional.(*client).storeReadProposal
 * mutant: conditional: a read returns a version that is only proposed
 */
#ifndef READ_STORES_PROPOSAL
#define READ_STORES_PROPOSAL 1
#endif

/* rule ENSURE_VERSION_ROW: A replica that receives a versioned state without its version row creates that row.
 * function: core/store/object/model.(*Tables).ensureVersionRow
 * mutant: revert: an object row arrives alone
 */
#ifndef ENSURE_VERSION_ROW
#define ENSURE_VERSION_ROW 1
#endif

/* Barriers. */

/* rule PREPARE_VALIDATES: A replica promises no ballot to a write that it would refuse.
 * function: core/store/table/replica.(*paxosStep).validateProbe
 * mutant: conditional: prepare validates nothing
 */
#ifndef PREPARE_VALIDATES
#define PREPARE_VALIDATES 1
#endif

/* rule BARRIER_FINDS_PROMISES: A listing behind a barrier also recovers a promise without a proposal.
 * function: core/store/table.(*Tables).pendingRows
 * mutant: conditional: a barrier ignores promises
 */
#ifndef BARRIER_FINDS_PROMISES
#define BARRIER_FINDS_PROMISES 1
#endif

/* rule BARRIER_CLOSES_BALLOT: That recovery ends like a withdrawal.
 * function: core/store/table/internal/conditional.(*Coordinator).ResolveAndClose
 * mutant: conditional: a barrier leaves its ballot open
 */
#ifndef BARRIER_CLOSES_BALLOT
#define BARRIER_CLOSES_BALLOT 1
#endif

/* rule BARRIER_LISTS_TWICE: The listing is repeated, because another recovery can move a promise between its replies.
 * function: core/store/object.FinishConditionalWrites
 * mutant: conditional: a barrier lists once
 */
#ifndef BARRIER_LISTS_TWICE
#define BARRIER_LISTS_TWICE 1
#endif
